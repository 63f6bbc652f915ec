"""The reference model, `ovenbird trace` and real packets must agree on generated sites.

Each site is reached from the previous one by edits, and must have the same Northbound rows as when it is applied at
once. Its workloads must also outlast the generated `Events`. For a long run,
set OVENBIRD_SITES=100, and OVENBIRD_SEED for other sites.
"""

import contextlib
import random
from functools import partial
from typing import Any
from urllib.parse import urlencode

import pytest
from tests.lab.differential.bench import Bench
from tests.lab.differential.events import Events
from tests.lab.differential.generated_support import SEED, SITES, VARIED_SITES, bench, sites
from tests.lab.differential.probes import situations
from tests.lab.differential.reference import OUTSIDE, Outcome, Packet, Reference, within
from tests.lab.differential.regressions import ECMP_TO_ROUTER, REGRESSIONS
from tests.lab.differential.sites import EXTERNAL_PREFIXES, LAB_FILE, PINNED, SPOOFED, TWIN, DeclaredSite
from tests.lab.differential.wire import Seen, Wire
from tests.lab.labs import Topology
from tests.waiting import eventually_sync

from ovenbird.model.errors import OvenbirdError

__all__ = ["bench", "sites"]
pytestmark = [pytest.mark.lab, pytest.mark.topology(Topology.of(LAB_FILE))]

PACKETS_PER_SITUATION, TRACES_PER_SITE = 3, 30
TWINNED = {"192.168.1.11": "p1", "192.168.1.12": "p2"}
"""The addresses that have a second owner in the network `TWIN`."""
COPIES = 3
"""Connections per packet and round, because load balancers and ECMP choose for each connection."""
SETTLE_S = 5
"""Health checks and neighbor discovery take time, so packets and traces are repeated until they agree."""
AGREEING_ROUNDS = 2
"""One round is not enough: a packet that should be dropped can also be lost while a neighbor is resolved."""


@pytest.mark.parametrize(
    "number", [pytest.param(number, marks=[pytest.mark.ci] * (number == 0)) for number in range(SITES or VARIED_SITES)]
)
def test_site(bench: Bench, sites: list[DeclaredSite], number: int) -> None:
    if bench.declared != sites[number - 1].objects:
        bench.declare_at_once(sites[number - 1])
    if found := disagreements(bench, sites[number], random.Random(f"{SEED} {number}")):
        pytest.fail("\n".join((*found, str(sites[number]))), pytrace=False)


@pytest.mark.parametrize(("site", "packets"), REGRESSIONS.values(), ids=REGRESSIONS)
def test_regression(bench: Bench, site: DeclaredSite, packets: list[Packet]) -> None:
    bench.declare_at_once(site)
    model = Reference(site, bench.router_addresses(site))
    with bench.running(model) as wire:
        assert check_packets(bench, wire, model, packets) + check_traces(bench, model, packets) == []


def test_ipv6_trace_succeeds_when_only_one_gateway_knows_the_next_router(bench: Bench) -> None:
    site, packet = ECMP_TO_ROUTER
    bench.declare_at_once(site)
    model = Reference(site, bench.router_addresses(site))
    learn = f"""
        mac=$(ovn-nbctl get Logical_Router_Port r2_gw_public mac)
        datapath=$(ovn-sbctl get Port_Binding r1_2_gw_public datapath)
        ovn-sbctl -- --all destroy MAC_Binding -- create MAC_Binding logical_port=r1_2_gw_public \
            ip='"{packet.target}"' mac="$mac" datapath="$datapath" timestamp=$(date +%s000)"""
    with bench.running(model):
        for _ in range(20):  # ovn-trace chooses the gateway at random
            bench.central().run(["sh", "-ec", learn], timeout_s=30).checked()
            traced = trace(bench, packet)
            assert any(trace_agrees(traced, packet, each) for each in model.outcomes(packet)), traced


def disagreements(bench: Bench, site: DeclaredSite, dice: random.Random) -> list[str]:
    bench.declare_by_edits(site, dice)
    edited = bench.northbound(site)
    found = check_traffic(bench, site, dice)
    bench.declare_at_once(site)
    at_once = bench.northbound(site)
    return found + sorted(f"{'edits' if line in edited else 'at once'} only: {line}" for line in edited ^ at_once)


def check_traffic(bench: Bench, site: DeclaredSite, dice: random.Random) -> list[str]:
    model = Reference(site, bench.router_addresses(site))
    groups = [dice.sample(each, min(len(each), PACKETS_PER_SITUATION)) for each in situations(model).values()]
    with bench.running(model) as wire:
        packets = [packet for group in groups for packet in group]
        found = check_packets(bench, wire, model, packets)
        traceable = [
            first for first, *_ in groups if first.source != SPOOFED and not (first.query or first.source_port)
        ]
        sampled = dice.sample(traceable, min(len(traceable), TRACES_PER_SITE))
        found += check_traces(bench, model, [packet for packet in sampled if can_be_named(bench, model, packet)])
        return found or Events(bench, wire, model, packets, dice, partial(check_packets, bench, wire, model)).run()


def check_traces(bench: Bench, model: Reference, packets: list[Packet]) -> list[str]:
    wrong: dict[Packet, dict[str, Any]] = {packet: {} for packet in packets}

    def have_settled() -> bool:
        for packet in list(wrong):
            wrong[packet] = traced = trace(bench, packet)
            if any(trace_agrees(traced, packet, each) for each in model.outcomes(packet)):
                del wrong[packet]
        return not wrong

    with contextlib.suppress(AssertionError):
        eventually_sync(have_settled, within_s=SETTLE_S, every_s=0.5)
    return [f"trace: {packet}\n    model: {_text(model, packet)}\n    trace: {each}" for packet, each in wrong.items()]


def check_packets(bench: Bench, wire: Wire, model: Reference, packets: list[Packet]) -> list[str]:
    streaks = dict.fromkeys(packets, 0)
    wrong: dict[Packet, Seen] = {}

    def have_settled() -> bool:
        pending = [packet for packet, streak in streaks.items() if streak < AGREEING_ROUNDS]
        now = {each.packet: each for each in wire.exchange(pending * COPIES) if not packet_agrees(each, model)}
        streaks.update({packet: 0 if packet in now else streaks[packet] + 1 for packet in pending})
        if len(now) == len(pending):  # only the persistent losses are left
            streaks.update({p: AGREEING_ROUNDS for p in now if is_recirculation_limit(bench, wire, model, now[p])})
        wrong.update(now)
        return min(streaks.values(), default=AGREEING_ROUNDS) >= AGREEING_ROUNDS

    with contextlib.suppress(AssertionError):
        eventually_sync(have_settled, within_s=SETTLE_S)
    return [
        f"packet: {packet}\n    model: {_text(model, packet)}\n    real:  {seen.arrivals}, {seen.is_answered=}"
        for packet, seen in wrong.items()
        if streaks[packet] < AGREEING_ROUNDS
    ]


def is_recirculation_limit(bench: Bench, wire: Wire, model: Reference, seen: Seen) -> bool:
    """Whether a loss is the documented limit of the userspace datapath, by its own counter. Each one is printed."""
    features = {feature for each in model.outcomes(seen.packet) for feature in each.path}
    if seen.packet.sender == OUTSIDE or not any(within(seen.packet.target, each) for each in EXTERNAL_PREFIXES):
        return False
    modes = {spec["gateways"]["mode"] for spec in model.routers.values() if "gateways" in spec}
    ends = {seen.packet.sender, *(each.receiver for each in model.outcomes(seen.packet))} & model.site.guests.keys()
    is_long = modes & set(PINNED) or any(model.site.guests[name].host == "g1" for name in ends)
    if seen.is_answered or not is_long:
        return False
    before = bench.recirculation_drops()
    wire.exchange([seen.packet] * 4 * COPIES)
    if is_limit := bench.recirculation_drops() > before:
        print(f"recirculation limit: {seen.packet} {sorted(features)}")  # noqa: T201 - shown by `pytest -rP`
    return is_limit


def packet_agrees(seen: Seen, model: Reference) -> bool:
    return any(
        seen.arrivals == ({(each.receiver, each.source, each.target, each.port)} if each.source else set())
        and each.is_answered in (None, seen.is_answered)
        for each in model.outcomes(seen.packet)
    )


def can_be_named(bench: Bench, model: Reference, packet: Packet) -> bool:
    """From outside, `trace` refuses an address with two owners, and a port's name stands for its floating IP."""
    is_ambiguous = packet.sender == OUTSIDE and ("Network", TWIN) in bench.declared
    return not (is_ambiguous and any(each["port"] == TWINNED.get(packet.target) for each in model.floating_ips))


def trace(bench: Bench, packet: Packet) -> dict[str, Any]:
    ends = {"from": packet.source, "to": packet.target}
    if ("Network", TWIN) in bench.declared:
        ends["from"] = packet.sender if packet.source in TWINNED else packet.source
        if not packet.sender.startswith("t"):
            ends["to"] = TWINNED.get(packet.target, packet.target)
    query = {**ends, "protocol": packet.protocol, "port": packet.port}
    try:
        found = bench.api.get(f"/v1/trace?{urlencode(query)}", timeout_s=60)
    except OvenbirdError as error:
        return {"verdict": "error", "why": {"rule": f"{error.message} {error.evidence}"}, "hops": []}
    return {key: found[key] for key in ("verdict", "why", "hops")}


def trace_agrees(traced: dict[str, Any], packet: Packet, outcome: Outcome) -> bool:
    if outcome.reason:
        reasons = (outcome.reason, "not_attached") if outcome.is_unattached else (outcome.reason,)
        return traced["verdict"] == "dropped" and traced["why"]["rule"] in reasons
    if traced["verdict"] != ("leaves" if outcome.receiver == OUTSIDE else "arrives"):
        return False
    last = traced["hops"][-1]["object"]
    if outcome.receiver == "router":
        return last.startswith("Router/")
    sources = [note.split()[-1] for hop in traced["hops"] for note in hop["notes"] if note.startswith("sender becomes")]
    return [packet.source, *sources][-1] == outcome.source and outcome.receiver in (OUTSIDE, last.removeprefix("Port/"))


def _text(model: Reference, packet: Packet) -> str:
    return " or ".join(
        f"{each.reason or (each.receiver, each.source, each.target, each.port)}, {each.is_answered=} {each.path}"
        for each in model.outcomes(packet)
    )
