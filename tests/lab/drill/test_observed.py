"""A complete cluster under a drill's load and observers, with the NB leader and then the active gateway killed."""

import asyncio
import os
import re
import signal
import time
from dataclasses import dataclass, replace

import pytest
from tests.lab.labs import DEFAULT, await_healthy
from tests.waiting import eventually, eventually_sync

from ovenbird.client.client import Client
from ovenbird_lab.drill.catalogue.script import PEER_LOST
from ovenbird_lab.drill.judge.invariants import ALWAYS, check, unproven
from ovenbird_lab.drill.load import testbed as testbeds
from ovenbird_lab.drill.load.load import Load
from ovenbird_lab.drill.load.testbed import Testbed
from ovenbird_lab.drill.record.databases import commits
from ovenbird_lab.drill.record.record import (
    ARP_ANSWERED,
    DAEMON_CHANGED,
    ROLE_CHANGED,
    Event,
    Final,
    Meta,
    RunRecord,
    Window,
)
from ovenbird_lab.drill.run import switch_queues
from ovenbird_lab.drill.run.final import collect_final, residue
from ovenbird_lab.drill.watch import machine
from ovenbird_lab.drill.watch.observers import Observers
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node

pytestmark = [pytest.mark.lab, pytest.mark.quiet, pytest.mark.topology(DEFAULT)]

STREAMS = ("east-west", "east-west-udp", "east-west-routed-tcp", "snat", "snat-tcp", "distributed-from-outside")
ALONE_NS = 2_000_000_000
ANNOUNCED = ("ovsdb-server-nb: ", "ovs-vswitchd: ", *PEER_LOST)


@dataclass
class Setup:
    lab: Lab
    api: Client
    testbed: Testbed


@pytest.fixture
def setup(lab: Lab) -> Setup:
    """The healthy lab, with a testbed that has no writes of other tests."""
    await_healthy(lab)
    api = Client(lab.central_sockets())
    testbeds.delete_written_ports(api)
    return Setup(lab, api, testbeds.prepare(api, ["n1", "n2"], outside="172.16.0.254", physnet="ext"))


def of_kind(events: list[Event], kind: str, subject: str = "") -> list[Event]:
    return [event for event in events if event.kind == kind and event.subject.startswith(subject)]


def leader(events: list[Event], database: str) -> tuple[str, int]:
    led = [event for event in of_kind(events, ROLE_CHANGED, f"{database}@") if event.data["role"] == "leader"]
    return (str(led[-1].data["node"]), int(led[-1].data["term"])) if led else ("", 0)


def answers(events: list[Event], address: str) -> str:
    found = of_kind(events, ARP_ANSWERED, address)
    return str(found[-1].data["node"]) if found else ""


def answers_alone(events: list[Event], address: str) -> str:
    """Return the ARP responder for an address if it has been the only one for a while, otherwise ""."""
    found = of_kind(events, ARP_ANSWERED, address)
    return answers(events, address) if found and time.time_ns() - found[-1].at_ns > ALONE_NS else ""


async def run_failures(setup: Setup) -> RunRecord:
    """Under load, kill the NB leader and then the active gateway's ovs-vswitchd, and return the run record."""
    lab, address = setup.lab, setup.testbed.router_address
    started_ns = time.time_ns()
    streams = [stream for stream in testbeds.streams(setup.testbed) if stream.name in STREAMS]
    async with Observers(lab, setup.testbed) as observers:
        with Load(lab, streams, 6.0) as load:
            assert await asyncio.to_thread(load.wait_flowing, timeout_s=60) == ()
            load_started_ns = time.time_ns()
            await eventually(
                lambda: leader(observers.events, "nb")[0] and answers(observers.events, address), within_s=40
            )
            first, term = leader(observers.events, "nb")
            killed_ns = time.time_ns()
            assert lab.node(first).daemon("nb").signal(signal.SIGKILL)
            await eventually(lambda: leader(observers.events, "nb")[1] > term, within_s=60)
            # ovn-northd needs a few seconds to find the new leader. Until then, a returning gateway would reclaim its
            # router immediately.
            realised = {"revision": None, "timeout_s": 60}
            assert (await asyncio.to_thread(setup.api.post, "/v1/wait", realised, timeout_s=70))["state"] == "done"
            before = answers(observers.events, address)
            assert lab.node(before).daemon("vswitchd").signal(signal.SIGKILL)
            await eventually(lambda: answers(observers.events, address) not in ("", before), within_s=60)
            # During the failback, both gateways answer briefly.
            await eventually(lambda: answers_alone(observers.events, address) == before, within_s=40)
            await asyncio.to_thread(kill_probe, load, "n2", setup.testbed)
            ended_ns = time.time_ns()
            records, writes = await asyncio.to_thread(load.stop)
        final = await asyncio.to_thread(collect_final, lab, setup.api, setup.testbed)
        events = observers.events
    window = Window(fault="kill", targets=[first, before], injected_ns=killed_ns, healed_ns=ended_ns, verified=True)
    meta = Meta(
        drill="test",
        seed=1,
        lab=lab.name,
        baseline=False,
        started_ns=started_ns,
        load_started_ns=load_started_ns,
        ended_ns=ended_ns,
        windows=[window],
        announced=ANNOUNCED,
    )
    return RunRecord(meta=meta, timeline=events, streams=records, writes=writes, final=final)


def kill_probe(load: Load, node: str, testbed: Testbed) -> None:
    """Kill a workload's probe as a node failure would, and wait until the restarted probe is working."""
    place = next(place for place in load.pids() if place.node == node and place.workload == testbeds.DISTRIBUTED_PORT)
    pid = load.pids()[place]
    os.killpg(pid, signal.SIGKILL)
    eventually_sync(lambda: load.pids()[place] != pid, within_s=40)
    started_ns = time.time_ns()
    eventually_sync(
        lambda: any(at_ns > started_ns for _seq, at_ns in load.received("east-west-routed-tcp")), within_s=80
    )


def test_observers_record_a_leader_failure_and_a_gateway_failure(setup: Setup) -> None:
    record = asyncio.run(run_failures(setup))
    events = list(record.timeline)
    first, gateway = record.meta.windows[0].targets

    # Raft: the killed member disappears, another becomes leader in a later term, and the agent restarts the server.
    led = [event.data for event in of_kind(events, ROLE_CHANGED, "nb@") if event.data["role"] == "leader"]
    assert len({each["term"] for each in led}) == len({(each["node"], each["term"]) for each in led}) >= 2
    roles = [event.data["role"] for event in of_kind(events, ROLE_CHANGED, f"nb@{first}")]
    # On a busy machine it may also appear as unknown or candidate, or be re-elected before the end.
    assert roles[0] == "leader"
    assert "follower" in roles[1:]
    assert len([event for event in of_kind(events, DAEMON_CHANGED, f"{first}/ovnnb_db") if event.data["pid"]]) == 2

    # Gateways: the ARP responder fails over and back, each seen on its own switch port.
    moves = of_kind(events, ARP_ANSWERED, setup.testbed.router_address)
    assert {event.data["port"] for event in moves} == {"x-g1", "x-g2"}
    assert moves[-1].data["node"] == gateway == record.final.answers[setup.testbed.router_address]

    # Writes and reads: every acknowledged write is present and reached NB.
    acked = [write for write in record.writes if write.outcome == "acked"]
    assert len(acked) > 20
    assert record.final.objects is not None
    assert record.final.objects.keys() >= {write.object for write in acked}
    assert commits(record.writes, events).lost() == 0
    streams = {stream.name: stream for stream in record.streams}
    assert streams.keys() == {*STREAMS, "read"}
    assert len(streams["read"].received) > 20

    # Traffic: the killed probe's record is kept and its replacement continues; its connection was interrupted.
    generations = {seq // 10_000_000 for seq, _at in streams["east-west-routed-tcp"].sent}
    assert generations == {0}
    assert streams["east-west-routed-tcp"].breaks, "the other end of its connection was killed"
    assert streams["snat-tcp"].survived
    measured = (record.meta.load_started_ns, record.meta.ended_ns - 1_000_000_000)
    assert all(streams[name].delivered_ratio(*measured) > 0.95 for name in ("east-west", "east-west-udp"))

    assert unproven(record, ALWAYS) == ()
    assert check(record) == (), "\n".join(map(str, check(record)))


def queues(node: Node) -> list[int]:
    """Return the receive queue size of each packet socket of a node's switch, in bytes as the kernel counts them."""
    return [int(size) for size in re.findall(r"skmem:\(r\d+,rb(\d+)", node.run(machine.COMMAND).stdout)]


def test_switch_queues_are_enlarged(setup: Setup) -> None:
    enlarged = switch_queues.enlarge_queues(setup.lab)
    assert enlarged.keys() == {"g1", "g2", "n1", "n2"}
    for name, count in enlarged.items():
        large = [size for size in queues(setup.lab.node(name)) if size >= switch_queues.QUEUE_BYTES]
        assert len(large) == count >= 2, name


def test_lost_write_is_detected(setup: Setup) -> None:
    """Inject a bug: delete an acknowledged write from the desired state."""
    with Load(setup.lab, [], 20.0, reads_per_s=0) as load:
        eventually_sync(lambda: load.writer is not None and len(load.writer.writes()) >= 5, within_s=80)
        _records, writes = load.stop()
    victim = next(write for write in writes if write.outcome == "acked")
    setup.api.post("/v1/delete", {"objects": [{"kind": "Port", "name": victim.object}]})
    final = collect_final(setup.lab, setup.api, setup.testbed)
    meta = Meta(
        drill="test",
        seed=1,
        lab="",
        baseline=False,
        started_ns=0,
        load_started_ns=0,
        ended_ns=time.time_ns(),
        windows=[],
    )
    record = RunRecord(meta=meta, writes=writes, final=replace(final, members={}))
    found = [violation for violation in check(record) if violation.invariant == "no-lost-write"]
    assert [violation.what for violation in found] == [f"write {victim.number} was acknowledged but is lost"]


def test_nothing_is_left_behind(setup: Setup) -> None:
    assert any("drill-snat" in thing for thing in residue(setup.lab, setup.api, timeout_s=0))
    testbeds.tear_down(setup.api)
    assert residue(setup.lab, setup.api) == []
    testbeds.tear_down(setup.api)
    assert isinstance(collect_final(setup.lab, setup.api, setup.testbed), Final)
