"""At generated sites, the flows of a prepared takeover are exactly those that ovn-controller then installs."""

import re
from datetime import UTC, datetime

import pytest
from tests.lab.differential.bench import Bench
from tests.lab.differential.generated_support import SITES, VARIED_SITES, bench, sites
from tests.lab.differential.reference import Reference
from tests.lab.differential.sites import LAB_FILE, DeclaredSite
from tests.lab.gateways.takeover_support import Flow, computing, copies, events, flows, has_nothing_of_ours
from tests.lab.labs import Topology, await_healthy
from tests.waiting import eventually_sync

from ovenbird.host.gateways.takeover.standby import POLL_S, PREPARED
from ovenbird_lab.lab.faults import Partition, Stop, heal

LEARNED = range(66, 256)
"""The tables of MAC bindings and other state that traffic changes."""
SETTINGS = "gateways: {hold_down_s: 1, longest_hold_down_s: 1}"
__all__ = ["bench", "sites"]
pytestmark = [pytest.mark.lab, pytest.mark.topology(Topology.of(LAB_FILE + SETTINGS))]


@pytest.mark.parametrize("number", range(SITES or VARIED_SITES))
def test_committed_flows_equal_those_of_ovn_controller(bench: Bench, sites: list[DeclaredSite], number: int) -> None:
    await_healthy(bench.lab)
    bench.declare_at_once(sites[number])
    with bench.running(Reference(sites[number], bench.router_addresses(sites[number]))):
        try:
            compare(bench)
        finally:
            heal(bench.lab)


def redirect_ports(bench: Bench) -> set[str]:
    """Return the gateway ports that carry traffic, and that need no flow to be removed."""
    # A standby keeps its flows for the errors of the tunnel to the active gateway.
    matches = (row["match"] for row in bench.sb("Logical_Flow", "match") if "flags.tunnel_rx == 1" not in row["match"])
    negated = " ".join(re.findall(r"!is_chassis_resident\S*", " ".join(matches)))
    ports = (
        f'"{row["logical_port"]}"' for row in bench.sb("Port_Binding", "logical_port", where=["type=chassisredirect"])
    )
    return {port for port in ports if port not in negated and "__watch" not in port}


def compare(bench: Bench) -> None:
    bench.realised()
    gateways, ports = [bench.lab.node(name) for name in ("g1", "g2")], redirect_ports(bench)
    if not ports:
        pytest.skip("the site has no gateway port that can be prepared")

    def reports() -> list[dict]:
        return [events(gateway, PREPARED)[-1] for gateway in gateways]

    def is_prepared() -> bool:
        assert sum(each["ports"] for each in reports()) == len(ports), str(reports())
        last = max(frozen, *(datetime.fromisoformat(each["at"]) for each in reports()))
        return (datetime.now(UTC) - last).total_seconds() > 2 * POLL_S

    for daemon in ("agent", "northd"):  # from now on, nothing but BFD changes the flows
        Stop(lab=bench.lab, node="c1", daemon=daemon).inject()
    frozen = datetime.now(UTC)
    eventually_sync(is_prepared, within_s=10, every_s=1)
    standbys = [gateway for gateway, report in zip(gateways, reports(), strict=True) if report["ports"]]
    before = [flows(standby) for standby in standbys]
    with computing(gateways[0]), computing(gateways[1]):
        Partition(lab=bench.lab, nodes=("g1",), peers=("g2",)).inject()
        committed = [eventually_sync(lambda node=node: copies(node), within_s=3) for node in standbys]
    # All that differs must be in the bundles, unless it belongs to a port that is left to ovn-controller.
    rows = [*bench.sb("Logical_Flow", "_uuid", "match"), *bench.sb("Port_Binding", "_uuid", "logical_port")]
    texts = {int(row["_uuid"][:8], 16): row.get("match") or f'"{row["logical_port"]}"' for row in rows}
    others = {text for text in texts.values() if text.startswith('"cr-')} - ports
    others |= {name.replace('"cr-', '"') for name in others} | {"flags.tunnel_rx == 1"}
    left = {cookie for cookie, text in texts.items() if any(name in text for name in others)}
    for standby, had, ours in zip(standbys, before, committed, strict=True):
        eventually_sync(lambda node=standby: has_nothing_of_ours(node), within_s=5)
        has = flows(standby)
        added = {flow for flow in has.keys() - had.keys() if has[flow] not in left and flow.table not in LEARNED}
        removed = {flow for flow in had.keys() - has.keys() if had[flow] not in left and flow.table not in LEARNED}
        assert sorted(ours - had.keys() ^ (added | set(map(hiding, removed)))) == []


def hiding(flow: Flow) -> Flow:
    """Return the flow that has the effect of deleting one that sends to a tunnel."""
    priority, _, match = flow.match.removeprefix("priority=").partition(",")
    return Flow(flow.table, f"priority={int(priority) + 1},{match}", f"resubmit(,{flow.table + 1})")
