"""Planned moves and failback under traffic, as a workload experiences them."""

import asyncio
import contextlib
import os
import re
import signal
import subprocess
import time
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from typing import Any

import pytest
from tests.lab.blocking import blocked_port
from tests.lab.cluster.gateways.failover_support import outages_ms, passed, traffic
from tests.lab.cluster.site import CENTRALS, FULL, R1, Capture, RunningCluster, seconds_of
from tests.measuring import not_measured
from tests.waiting import complete_lines, eventually, eventually_sync

from ovenbird.controller.events import GATEWAY_UNFIT
from ovenbird.host.gateways.announcing.bridge_rules import LIFETIME_S, STEERED
from ovenbird.host.gateways.probes.checks import HEALTH_CHANGED
from ovenbird.model.cluster import Database
from ovenbird.ovsdb import Client, Replica, Transaction
from ovenbird.plan.gateway_host.forwarding.planned_move import SUPPRESS_S
from ovenbird.plan.gateways.health.checks import LOCAL_REPAIR_S
from ovenbird.plan.gateways.requirements import OVN_CONTROLLER
from ovenbird.plan.objects.rows import row_uuid
from ovenbird_lab.lab.faults import Kill, PowerOff
from ovenbird_lab.lab.node import Node, start_agent

pytestmark = [pytest.mark.lab, pytest.mark.topology(FULL)]

PLANNED_LIMIT_MS = 250.0
"""A planned move takes about 20 ms, or up to 100 ms on a busy machine. A failover by BFD takes at least 600 ms."""
FLOWS_S = 0.3
"""New flows take effect within this time, even on a slow machine and for packets with cached datapath flows."""


@pytest.fixture
def site(breakable: RunningCluster) -> Iterator[RunningCluster]:
    """The cluster. Every router is moved back to its preferred gateway after the test."""
    before = {router["name"]: router["home"] for router in gateways(breakable)["routers"]}
    yield breakable
    declared_with(breakable, "r1", "failback_delay_s: 5")
    for node in ("g1", "g2"):
        breakable.cli("gateway", "undrain", node)
    for router, preferred in before.items():
        done = breakable.cli("gateway", "move", router, "--to", preferred, "--wait", "--force")
        assert done.status == 0, done.err


def gateways(site: RunningCluster) -> dict[str, list[dict[str, str]]]:
    return site.api.get("/v1/gateways")  # type: ignore[return-value]


def active_on(site: RunningCluster, node: str) -> list[str]:
    return next(list(one["carries"]) for one in gateways(site)["gateways"] if one["name"] == node)


def wait_healthy(site: RunningCluster, *names: str) -> None:
    def are() -> bool:
        return {one["name"] for one in gateways(site)["gateways"] if one["good"]} >= set(names)

    eventually_sync(are, within_s=30)


def declared_with(site: RunningCluster, router: str, failback: str) -> None:
    spec = site.api.get(f"/v1/objects/Router/{router}")["spec"]
    external = ", ".join(f"{key}: {value}" for key, value in spec["external"].items() if key != "snat")
    site.apply(f"kind: Router\nname: {router}\nspec: {{external: {{{external}}}, gateways: {{{failback}}}}}\n")


def gap_of(site: RunningCluster, *words: str) -> tuple[float, float]:
    """Run a command under traffic, and return the largest gap of any stream before it and during it."""
    with traffic(site) as load:
        assert load.wait_flowing(timeout_s=60) == ()
        quiet_ns = time.time_ns()
        passed(load, quiet_ns)
        start_ns = time.time_ns()
        done = site.cli(*words)
        assert done.status == 0, done.err
        passed(load, time.time_ns())
        end_ns = time.time_ns()
        records, _ = load.stop()
    noise = max(outages_ms(records, quiet_ns, start_ns).values())
    return noise, max(outages_ms(records, start_ns, end_ns).values())


@pytest.mark.quiet
def test_drain_and_move_back_cause_no_outage_beyond_the_noise(site: RunningCluster) -> None:
    wait_healthy(site, "g1", "g2")
    declared_with(site, "r1", "failback: manual")
    node = site.active("r1")
    other = site.standby("r1")
    expected = {
        one["router"]: one["to"] for one in site.cli("gateway", "drain", node, "--dry-run", "-o", "json").json["moves"]
    }
    assert expected.items() >= {"r1": other}.items()
    assert active_on(site, node), "a dry run moves nothing"
    noise_ms, gap_ms = gap_of(site, "gateway", "drain", node, "--wait")
    assert active_on(site, node) == []
    assert {name: site.active(name) for name in expected} == expected
    refused = site.cli("gateway", "drain", other)
    assert (refused.status, f"{other} cannot be drained" in refused.err) == (3, True)
    assert site.cli("gateway", "undrain", node).status == 0
    back_noise_ms, back_ms = gap_of(site, "gateway", "move", "r1", "--to", node, "--wait")
    print("drain", noise_ms, gap_ms, "move", back_noise_ms, back_ms)  # noqa: T201 - `pytest -rP` shows it
    # Subtract the gaps that the machine itself causes.
    assert max(gap_ms - noise_ms, back_ms - back_noise_ms) < PLANNED_LIMIT_MS
    causes = [one["cause"] for one in site.cli("gateway", "history", "--router", "r1", "-o", "json").json["changes"]]
    assert causes[:2] == ["move", "drain"]
    if max(noise_ms, back_noise_ms) > PLANNED_LIMIT_MS:
        not_measured(f"packets were delayed by {max(noise_ms, back_noise_ms):.0f} ms without a move")


def test_undrain_with_manual_failback_moves_nothing_until_a_rebalance(site: RunningCluster) -> None:
    wait_healthy(site, "g1", "g2")
    try:
        for router in ("r1", "r2", "r3", "tenant"):
            declared_with(site, router, "failback: manual")
        node = site.active("r1")
        assert site.cli("gateway", "drain", node, "--wait").status == 0
        shown = site.cli("gateway", "undrain", node, "-o", "json").json
        assert shown == {"moves": [], "later": []}
        # Longer than any failback delay of this cluster's routers.
        deadline_s = time.monotonic() + 8
        while time.monotonic() < deadline_s:
            assert active_on(site, node) == []
            time.sleep(0.5)
        moves = site.cli("gateway", "rebalance", "--wait", "-o", "json").json["moves"]
        assert len(moves) == 2
        assert {move["to"] for move in moves} == {node}
        assert len(active_on(site, "g1")) == len(active_on(site, "g2")) == 2
        assert site.cli("gateway", "rebalance", "-o", "json").json["moves"] == []
    finally:
        for router in ("r1", "r2", "r3", "tenant"):
            declared_with(site, router, "failback_delay_s: 5")


@pytest.mark.quiet
def test_killed_gateway_does_not_preempt_and_its_failback_causes_no_outage(site: RunningCluster) -> None:
    wait_healthy(site, "g1", "g2")
    active, standby = site.active("r1"), site.standby("r1")
    with traffic(site) as load:
        assert load.wait_flowing(timeout_s=60) == ()
        Kill(lab=site.lab, node=active, daemon="vswitchd").inject()
        eventually_sync(lambda: site.active("r1") == standby, within_s=15)
        moved_s = time.monotonic()
        eventually_sync(lambda: site.active("r1") == active, within_s=60)
        away_s = time.monotonic() - moved_s
        passed(load, time.time_ns())
        end_ns = time.time_ns()
        records, _ = load.stop()
    back = next(one for one in history(site) if (one["to"], one["cause"]) == (active, "failback"))
    gap_ms = max(outages_ms(records, back["at_ms"] * 1_000_000 - 3_000_000_000, end_ns).values())
    print("away_s", away_s, "return", gap_ms)  # noqa: T201
    assert away_s >= 4.0, "the failback delay is 5 s"
    assert gap_ms < PLANNED_LIMIT_MS
    eventually_sync(lambda: all(one["outside"] == "answered" for one in history(site)[:2]), within_s=30)
    eventually_sync(lambda: history(site)[0]["outage_ms"] is not None, within_s=15)
    planned, lost = history(site)[:2]
    # The agent reports the dead switch, and the peers report BFD down. Whichever comes first becomes the cause.
    assert planned["cause"] == "failback"
    assert lost["cause"] in ("failover", "unfit")
    print("history", planned, lost)  # noqa: T201
    assert lost["outage_ms"] > lost["detected_ms"], "the outage also includes the claim and the upstream router's reply"
    assert lost["cause"] == "unfit" or lost["detected_ms"] >= 600, "BFD detection time"
    assert (planned["detected_ms"], planned["outage_ms"] < lost["outage_ms"]) == (None, True)
    shown = site.cli("gateway", "history", "--router", "r1", "--last", "2", "-o", "wide").out
    assert f"~{lost['outage_ms']} ms" in shown and "responded after" in shown


def test_each_router_fails_back_according_to_its_own_policy(site: RunningCluster) -> None:
    wait_healthy(site, "g1", "g2")
    preferred, other = site.active("r1"), site.standby("r1")
    policies = {"r1": "failback: preempt", "r2": "failback: manual", "r3": "failback_delay_s: 5"}
    for router, failback in policies.items():
        declared_with(site, router, failback)
        assert site.cli("gateway", "move", router, "--to", preferred, "--wait").status == 0
    try:
        fault_ms = time.time_ns() // 1_000_000
        fault = PowerOff(lab=site.lab, node=preferred)
        fault.inject()

        def moves(router: str) -> list[tuple[str, str]]:
            changes = reversed(history(site, router))
            return [(one["to"], one["cause"]) for one in changes if one["at_ms"] >= fault_ms]

        def first(router: str) -> str:
            return next(one["order"][0] for one in gateways(site)["routers"] if one["name"] == router)

        for router in policies:
            eventually_sync(lambda router=router: other in dict(moves(router)), within_s=15)
        for router in ("r2", "r3"):
            eventually_sync(lambda router=router: first(router) == other, within_s=15)
        assert first("r1") == preferred, "with preempt, the order is not changed"
        fault.heal()
        for router in ("r1", "r3"):
            eventually_sync(lambda router=router: site.active(router) == preferred, within_s=60)
            eventually_sync(lambda router=router: moves(router)[-1][0] == preferred, within_s=10)
        # While OVN preempts, the two gateways may briefly claim the router in turn.
        causes = [cause for _, cause in moves("r1")]
        assert (set(causes), causes[0], causes[-1]) == ({"failover", "preempted"}, "failover", "preempted")
        assert [cause for _, cause in moves("r3")] == ["failover", "failback"]
        returned_ms = {router: history(site, router)[0]["at_ms"] for router in ("r1", "r3")}
        assert returned_ms["r1"] < returned_ms["r3"], "preemption is immediate, while delayed failback waits"
        assert [to for to, _ in moves("r2")] == [other]
        assert site.active("r2") == other
    finally:
        for router in ("r2", "r3"):
            declared_with(site, router, "failback_delay_s: 5")


@contextlib.contextmanager
def without_sb(site: RunningCluster, node: Node) -> Iterator[None]:
    with contextlib.ExitStack() as stack:
        for central in map(site.lab.node, CENTRALS):
            stack.enter_context(blocked_port(central, Database.SB.client_port, source=node, resets=True))
        yield


def test_gateway_that_starts_ovn_controller_late_has_not_failed(site: RunningCluster) -> None:
    wait_healthy(site, "g1", "g2")
    node = site.lab.node(site.standby("r1"))

    def failures() -> int:
        return sum(site.lab.node(name).logs()["agent"].read_text().count(GATEWAY_UNFIT) for name in CENTRALS)

    def has_waited() -> bool:
        lines = (line for line in complete_lines(node.logs()["agent"])[known:] if HEALTH_CHANGED in line)
        if not checked_s and any(OVN_CONTROLLER in line for line in lines):
            checked_s.append(time.monotonic())
        return any(time.monotonic() - at_s > 3 * LOCAL_REPAIR_S for at_s in checked_s)

    site.lab.power_off(node.name)
    before, known, checked_s = failures(), len(complete_lines(node.logs()["agent"])), []
    with without_sb(site, node):  # the agent starts ovn-controller when SB responds
        site.lab.power_on(node.name)
        eventually_sync(has_waited, within_s=30, every_s=0.3)
    wait_healthy(site, node.name)
    assert failures() == before


def history(site: RunningCluster, router: str = "r1") -> list[dict[str, Any]]:
    return site.api.get("/v1/gateways/history", query={"router": router})["changes"]  # type: ignore[no-any-return]


@dataclass(frozen=True)
class Request:
    """A controller's pause request to a host."""

    client: Client
    replica: Replica
    uuid: str

    async def suppress(self, mac: str) -> None:
        """Ask the host to stop announcing a router, and wait for its acknowledgment."""
        rows = self.replica.table("Handover")
        txn = Transaction("a controller that dies right after")
        txn.update("Handover", {"silence": {mac}}, uuid=self.uuid)
        await self.client.transact(txn, timeout_s=30)
        await self.replica.wait_until(lambda _: self.uuid not in rows or rows[self.uuid]["silent"], timeout_s=30)


@contextlib.asynccontextmanager
async def requests(site: RunningCluster) -> AsyncIterator[tuple[Client, Replica]]:
    """Yield a client of the Ovenbird database's leader, and a replica of the pause requests."""
    remotes = [f"unix:{site.lab.node(name).path('/run/ovenbird/db.sock')}" for name in CENTRALS]
    async with (
        Client(Database.OVENBIRD.value, remotes, leader_only=True) as client,
        Replica(client, {"Handover": None}) as replica,
    ):
        await replica.ready(timeout_s=30)
        yield client, replica


@contextlib.asynccontextmanager
async def paused(site: RunningCluster, node: Node) -> AsyncIterator[Request]:
    """Pause a host as a controller would, and never resume it."""
    async with requests(site) as (client, replica):
        rows = replica.table("Handover")
        # The controller deletes foreign requests whenever it finishes one of its own moves, so retry then.
        first = time.time_ns()
        for request in range(first, first + 10):
            uuid = row_uuid("Handover", f"{node.name} {request}")
            txn = Transaction("a controller that dies right after")
            txn.insert("Handover", {"gateway": node.name, "request": request, "held": False}, uuid=uuid)
            await client.transact(txn, timeout_s=30)
            await replica.wait_until(lambda _: uuid not in rows or rows[uuid]["held"], timeout_s=30)  # noqa: B023
            if uuid in rows:
                break
        try:
            assert uuid in rows
            yield Request(client, replica, uuid)
        finally:
            txn = Transaction("remove the pause request")
            txn.delete("Handover", uuid=uuid)
            await client.transact(txn, timeout_s=30)


async def wait_resumed(node: Node) -> None:
    # Check the log, because ovn-controller may already have resumed by the time its status is queried.
    log = node.path("/var/log/ovn/ovn-controller.log")

    def has_resumed() -> bool:
        output = log.read_text()
        return 0 <= output.rfind("execution pause") < output.rfind("execution resume") < output.rfind("force recompute")

    await eventually(has_resumed, within_s=30)
    # The active controller may have paused it again for a move of its own.
    status = ["ovn-appctl", "-t", "ovn-controller", "debug/status"]
    await eventually(lambda: node.run(status, timeout_s=10).stdout.strip() == "running", within_s=30)


@pytest.mark.parametrize("role", ["gateway", "compute"])
async def test_paused_host_resumes_automatically(site: RunningCluster, role: str) -> None:
    node = site.lab.node(site.active("r1") if role == "gateway" else "n1")
    async with paused(site, node):
        if role == "gateway":
            # For a few seconds, inbound traffic for its routers is steered to OVN regardless of MAC learning.
            output = node.run(["ovs-ofctl", "dump-flows", "br-ext", f"cookie={STEERED}/-1"], timeout_s=10).checked()
            mac = site.api.get("/v1/objects/Router/r1")["assigned"]["mac"]
            assert f"dl_dst={mac} actions=output:" in output.stdout, output.stdout
        await wait_resumed(node)


def steered_for_s(site: RunningCluster, mac: str) -> float:
    """Return the age in seconds of the oldest steering flow for this MAC address, or 0.0 if there is none."""
    show = ["ovs-ofctl", "dump-flows", "br-ext", f"cookie={STEERED}/-1,dl_dst={mac}"]
    output = "".join(site.lab.node(node).run(show, timeout_s=10).checked().stdout for node in ("g1", "g2"))
    return max(map(float, re.findall(r"duration=([0-9.]+)s", output)), default=0.0)


def test_steering_stops_when_the_router_is_deleted(site: RunningCluster) -> None:
    """A new router with the same name gets the same MAC address, but its network may get a different patch port."""
    wait_healthy(site, "g1", "g2")
    site.apply("{kind: Router, name: brief, spec: {external: {network: public}}}")
    eventually_sync(lambda: site.active("brief"), within_s=30)
    mac = site.api.get("/v1/objects/Router/brief")["assigned"]["mac"]
    moved = site.cli("gateway", "move", "brief", "--to", site.standby("brief"), "--wait")
    assert moved.status == 0, moved.err
    longest_s = before_s = steered_for_s(site, mac)
    site.delete(("Router", "brief"))
    deadline_s = time.monotonic() + 30
    while steered_s := steered_for_s(site, mac):
        longest_s = steered_s
        assert time.monotonic() < deadline_s
    if before_s > LIFETIME_S / 2:
        not_measured(f"the flows were already {before_s} s old, so they may simply have expired")
    assert before_s > 0
    assert longest_s < LIFETIME_S - 1


@contextlib.contextmanager
def upstream_traffic(site: RunningCluster) -> Iterator[None]:
    """Continuously ping r1 and broadcast ARP requests for it from the upstream host."""
    to = site.outside.run(["ip", "-o", "route", "get", R1], timeout_s=10).checked().stdout.split()
    interface = to[to.index("dev") + 1]
    commands = (["ping", "-n", "-i", "0.02", R1], ["arping", "-b", "-I", interface, R1])
    running = [site.outside.popen(command, stdout=subprocess.DEVNULL, start_new_session=True) for command in commands]
    try:
        yield
    finally:
        for process in running:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait(timeout=10)


async def test_suppressed_gateway_attracts_no_traffic_and_announces_again_if_it_keeps_the_router(
    site: RunningCluster,
) -> None:
    """It still forwards, but sends no ARP and hides the router's MAC address until the suppression ends."""
    node = site.lab.node(site.active("r1"))
    mac = site.api.get("/v1/objects/Router/r1")["assigned"]["mac"]
    announced = f"^[0-9.]+ {mac} > ff:ff:ff:ff:ff:ff.* who-has {R1} tell {R1}"
    out = ("-Q", "out", f"ether src {mac} or src host {R1}")

    async def is_announced(capture: Capture, after_s: float) -> None:
        await eventually(
            lambda: [line for line in capture.matching(announced) if seconds_of(line) > after_s], within_s=30
        )

    with upstream_traffic(site), site.capture(node.name, "eth1", *out) as seen:
        async with paused(site, node) as request:
            until_s = time.time() + 0.75 * SUPPRESS_S
            await request.suppress(mac)
            suppressed_s = time.time() + FLOWS_S
        await wait_resumed(node)
        # It keeps the router, so it overrides whatever another gateway may have announced in the meantime.
        await is_announced(seen, until_s)
        if until_s - suppressed_s < 0.25 * SUPPRESS_S:
            not_measured("the suppression was almost over when the host confirmed it")
        during = [line for line in seen.lines if suppressed_s < seconds_of(line) < until_s]
    assert any("ICMP echo reply" in line for line in during), "it forwards"
    assert [line for line in during if mac in line.split(", ethertype")[0] or "ARP" in line] == []


async def test_paused_host_resumes_even_if_its_agent_is_killed(site: RunningCluster) -> None:
    node = site.lab.node("n2")
    async with paused(site, node):
        agent = node.daemon("agent")
        agent.signal(signal.SIGKILL)
        assert agent.wait_gone(timeout_s=30)
        try:
            await wait_resumed(node)
        finally:
            start_agent(node)


@pytest.mark.ci
async def test_hosts_resume_and_the_next_controller_finishes_the_move_when_the_controller_dies(
    site: RunningCluster,
) -> None:
    before, after = site.active("r1"), site.standby("r1")
    mac = site.api.get("/v1/objects/Router/r1")["assigned"]["mac"]
    controller = site.lab.node(str(site.status()["controller"]["leader"]))
    async with requests(site) as (_client, replica):
        rows = replica.table("Handover")
        old = set(rows)
        move = asyncio.create_task(asyncio.to_thread(site.cli, "gateway", "move", "r1", "--to", after))
        await replica.wait_until(
            lambda _: any(rows[uuid]["gateway"] == before for uuid in rows.keys() - old), timeout_s=30
        )
        waiting = {str(rows[uuid]["gateway"]) for uuid in rows.keys() - old}
        agent = controller.daemon("agent")
        agent.signal(signal.SIGKILL)
        assert agent.wait_gone(timeout_s=30)
        try:
            assert before in waiting
            for name in sorted(waiting):
                await wait_resumed(site.lab.node(name))
            await move
            await eventually(lambda: site.active("r1") == after, within_s=60)
        finally:
            start_agent(controller)
    with upstream_traffic(site), site.capture(after, "eth1", "-Q", "out", f"icmp and ether src {mac}") as answers:
        await eventually(lambda: answers.lines, within_s=30)

        async def is_silent() -> bool:
            with site.capture(before, "eth1", "-Q", "out", f"ether src {mac}") as more:
                so_far = len(answers.lines)
                await eventually(lambda: len(answers.lines) > so_far + 50, within_s=30)
            return not more.lines

        await eventually(is_silent, within_s=1)  # the old gateway's flows are removed some time after it resumes
