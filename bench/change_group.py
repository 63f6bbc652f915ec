"""Benchmark: change one rule or one guest among thousands of ports in 200 security groups.

The time is measured until the guest's host has the new flow.

    ours   `POST /v1/apply`.
    peer   The same rows changed directly in NB, in one transaction, on the same cluster while Ovenbird is paused.

    .venv/bin/python -m bench.change_group [--sizes N,N...] [--rounds N] [--plot FILE]        (needs root)

One lab is grown to each size in turn. Prints JSON lines for each size; `--plot` draws all sizes as SVG.
"""

import argparse
import asyncio
import os
import socket
import statistics
import struct
import time
from collections import defaultdict
from collections.abc import Awaitable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from bench.growth_plot import growth_plot
from bench.line import Goal, print_line

from ovenbird.host.openflow.connection import Change, Connection
from ovenbird.model.cluster import Database
from ovenbird.ovsdb import Client, Transaction
from ovenbird.plan.objects.names import port_group
from ovenbird_lab.drill.run.lab_api import LabApi
from ovenbird_lab.lab.lab import Lab, remove
from ovenbird_lab.lab.readiness import wait_ready
from ovenbird_lab.lab.spec import sized

GROUPS, SIZES = 200, (1000, 2500, 5000, 10_000)
CENTRAL = ("c1", "c2", "c3")
HOST, GUEST = "n1", "g0-p0"
ATTACHED = 5
"""The host has guests on this many ports in each of this many groups."""
TURNS, WARM_UP = 2, 1
WAIT_S, REALISED_S = 60.0, 300.0
GOAL_RATIO = 1.5
ALL_TABLES = 0xFF
TCP_PORT = struct.Struct("!IH")
NXM_TCP_PORT = 0x00001402
"""NXM_OF_TCP_DST without a mask."""
RULE = "outport == @sg_g0 && ip4.src == 10.0.0.0/8 && tcp.dst == {port}"
GROUP = """
kind: SecurityGroup
name: g{group}
spec:
  in:
    - {{protocol: tcp, ports: [{port}], from: [10.0.0.0/8]}}
    - {{protocol: tcp, ports: [80, 443]}}
    - {{protocol: icmp}}
    - {{from_groups: [g{group}]}}
"""
NETWORK = "\n{{kind: Network, name: n{group}, spec: {{cidr: 10.{group}.0.0/16, security_groups: [g{group}]}}}}\n"
PORT = "\n{{kind: Port, name: g{group}-p{number}, spec: {{network: n{group}, address: {address}}}}}\n"


@dataclass(frozen=True)
class UniqueChange:
    """One change, with a TCP port and an address that no other change uses."""

    number: int

    @property
    def port(self) -> int:
        return 1000 + self.number

    @property
    def address(self) -> str:
        return f"10.0.{10 + self.number // 200}.{1 + self.number % 200}"


class FlowWatcher:
    """Detects when a flow appears on the host's integration bridge."""

    def __init__(self, bridge: Connection) -> None:
        self._bridge = bridge
        self._wanted = b""
        self._there = asyncio.Event()

    async def follow(self) -> None:
        self._bridge.monitor_table(ALL_TABLES)
        while True:
            changes, _ = await self._bridge.next_changes()
            if self._wanted and any(self._wanted in one.identity for one in changes if one.change is Change.PRESENT):
                self._there.set()

    async def timed(self, part_of_match: bytes, change: Awaitable[object]) -> float:
        """Return the milliseconds from the start of a change until the flow is installed."""
        self._wanted = part_of_match
        self._there.clear()
        began_s = time.perf_counter()
        changing = asyncio.ensure_future(change)
        async with asyncio.timeout(WAIT_S):
            await self._there.wait()
        took_ms = 1000 * (time.perf_counter() - began_s)
        await changing
        return took_ms


class OvenbirdChanges:
    """Makes the changes through Ovenbird's API."""

    def __init__(self, lab: Lab) -> None:
        self.api = LabApi(lab)

    async def rule(self, turn: UniqueChange) -> None:
        await asyncio.to_thread(self.apply, GROUP.format(group=0, port=turn.port))

    async def guest(self, turn: UniqueChange) -> None:
        await asyncio.to_thread(self.apply, PORT.format(group=0, number=0, address=turn.address))

    def apply(self, text: str) -> int:
        """Apply a manifest and return its revision."""
        return int(self.api.post("/v1/apply", {"documents": [{"file": "", "text": text}]}, timeout_s=120)["revision"])

    def realise(self, text: str) -> None:
        """Apply a manifest and wait until every chassis has realised it."""
        args = {"revision": self.apply(text), "timeout_s": REALISED_S}
        report = self.api.post("/v1/wait", args, timeout_s=REALISED_S + 30)
        if report["state"] != "done":
            raise RuntimeError(f"not realised within {REALISED_S:.0f} s: {report['detail']}")


class ManualChanges:
    """Makes the same changes directly in the NB rows."""

    def __init__(self, nb: Client, last: UniqueChange) -> None:
        self._nb = nb
        self._port = last.port

    async def rule(self, turn: UniqueChange) -> None:
        txn, group = Transaction(), port_group("g0")
        txn.select("ACL", where=[("match", "==", RULE.format(port=self._port))], columns=["external_ids"])
        (old,) = (await self._nb.transact(txn)).rows(0)
        txn, self._port = Transaction(), turn.port
        columns = {"direction": "to-lport", "priority": 1002, "action": "allow-related"}
        new = txn.insert("ACL", {**columns, "match": RULE.format(port=turn.port), "external_ids": old["external_ids"]})
        txn.mutate("Port_Group", "acls", "delete", {old.uuid}, uuid=group)
        txn.mutate("Port_Group", "acls", "insert", {new}, uuid=group)
        await self._nb.transact(txn)

    async def guest(self, turn: UniqueChange) -> None:
        txn, where = Transaction(), [("name", "==", GUEST)]
        txn.select("Logical_Switch_Port", where=where, columns=["addresses"])
        (there,) = (await self._nb.transact(txn)).rows(0)
        (addresses,) = there["addresses"]
        new, txn = frozenset({f"{addresses.split()[0]} {turn.address}"}), Transaction()
        txn.update("Logical_Switch_Port", {"addresses": new, "port_security": new}, where=where)
        await self._nb.transact(txn)


def manifest(before: int, ports: int) -> str:
    """Return the manifest that grows the network from `before` ports to `ports` ports."""
    texts = [] if before else [GROUP.format(group=group, port=22) for group in range(GROUPS)]
    texts += [] if before else [NETWORK.format(group=group) for group in range(GROUPS)]
    for number in range(before // GROUPS, ports // GROUPS):
        addresses = ((group, f"10.{group}.1.{number + 2}") for group in range(GROUPS))
        texts += [PORT.format(group=group, number=number, address=address) for group, address in addresses]
    return "---".join(texts)


def attach_guests(lab: Lab) -> None:
    """Attach guest interfaces to the host's integration bridge."""
    words = ["ovs-vsctl"]
    for group in range(ATTACHED):
        for number in range(ATTACHED):
            name = f"g{group}-p{number}"
            words += ["--", "add-port", "br-int", name, "--", "set", "Interface", name, "type=internal"]
            words.append(f"external_ids:iface-id={name}")
    lab.node(HOST).run(words, timeout_s=60).checked(subject=HOST)


@contextmanager
def lab() -> Iterator[Lab]:
    """Create a lab, wait until it is healthy, and remove it afterwards."""
    name = f"bench-{os.getpid()}"
    try:
        made = Lab.create(replace(sized(name, central=len(CENTRAL), gateways=1, computes=1), encrypted=False))
        wait_ready(made, timeout_s=120, progress=lambda _line: None)
        yield made
    finally:
        remove(name)


class Bench:
    """Measures one lab at increasing sizes."""

    def __init__(self, made: Lab, nb: Client, arrivals: FlowWatcher, rounds: int) -> None:
        self._ours = OvenbirdChanges(made)
        self._nb = nb
        self._arrivals = arrivals
        self._rounds = rounds
        self._turn = UniqueChange(0)

    async def measure(self, before: int, ports: int) -> dict[str, float]:
        """Grow the network to `ports` ports, measure both sides alternately, and return their medians."""
        await asyncio.to_thread(self._ours.realise, manifest(before, ports))
        times = defaultdict[str, list[float]](list)
        for _ in range(TURNS):
            await self._take_turn(self._ours, "", times)
            await asyncio.to_thread(self._ours.realise, GROUP.format(group=0, port=self._turn.port))
            await asyncio.to_thread(self._ours.api.post, "/v1/pause", {"reason": "measuring", "for_s": 600})
            await self._take_turn(ManualChanges(self._nb, self._turn), "_by_hand", times)
            await asyncio.to_thread(self._ours.api.delete, "/v1/pause")
            # Reconciliation now reverts the manual changes.
            await asyncio.to_thread(self._ours.realise, GROUP.format(group=0, port=22))
        return {name: statistics.median(some) for name, some in times.items()}

    async def _take_turn(
        self, side: OvenbirdChanges | ManualChanges, which: str, times: dict[str, list[float]]
    ) -> None:
        for number in range(WARM_UP + self._rounds):
            for what, change in (("rule", side.rule), ("guest", side.guest)):
                self._turn = turn = UniqueChange(self._turn.number + 1)
                seen = TCP_PORT.pack(NXM_TCP_PORT, turn.port) if what == "rule" else socket.inet_aton(turn.address)
                took_ms = await self._arrivals.timed(seen, change(turn))
                if number >= WARM_UP:
                    times[f"{what}{which}"].append(took_ms)


async def run(made: Lab, sizes: list[int], rounds: int, plot: Path | None) -> None:
    """Measure each size and print its result immediately."""
    found: dict[int, dict[str, float]] = {}
    members = [f"unix:{made.node(name).path('/run/ovn/ovnnb_db.sock')}" for name in CENTRAL]
    bridge = Connection(made.node(HOST).path("/run/openvswitch/br-int.mgmt"))
    async with Client(Database.NB.value, members) as nb, bridge, asyncio.TaskGroup() as group:
        arrivals = FlowWatcher(bridge)
        following = group.create_task(arrivals.follow())
        bench, before = Bench(made, nb, arrivals, rounds), 0
        for ports in sizes:
            found[ports] = await bench.measure(before, ports)
            print_lines(ports, found[ports])
            if plot:
                plot.write_text(growth_plot(found))
            before = ports
        following.cancel()


def print_lines(ports: int, figures: Mapping[str, float]) -> None:
    for what in ("rule", "guest"):
        ours, peer = figures[what], figures[f"{what}_by_hand"]
        line = {"name": f"change one {what} among {ports} ports in {GROUPS} groups, until its host has it"}
        line |= {"ours": round(ours), "peer": round(peer), "limit": None, "ratio": round(ours / peer, 2)}
        print_line({**line, "unit": "ms"}, Goal("ratio", "<=", GOAL_RATIO))


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument(
        "--sizes", default=",".join(map(str, SIZES)), help=f"numbers of ports, each a multiple of {GROUPS}"
    )
    parser.add_argument("--rounds", type=int, default=3, help=f"changes per side in each of the {TURNS} turns")
    parser.add_argument("--plot", type=Path, help="an SVG file to write")
    args = parser.parse_args()
    with lab() as made:
        attach_guests(made)
        asyncio.run(run(made, [int(size) for size in args.sizes.split(",")], args.rounds, args.plot))


if __name__ == "__main__":
    main()
