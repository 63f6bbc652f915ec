"""Health rules for tunnels: which host is reported, and which faults are left to other rules."""

from dataclasses import replace

import pytest
from tests.core.status.health_support import bfd, healthy

from ovenbird.model.reports.facts import HostFacts
from ovenbird.model.reports.sections import TunnelFault, TunnelsReport
from ovenbird.plan.status.observation import Report, Snapshot
from ovenbird.plan.status.rules.tunnels import tunnel_rules

FINE = TunnelsReport(interface="eth0", interface_mtu=1500, answers=True)


def losing(*peers: str, path_mtu: int = 0) -> TunnelsReport:
    return replace(FINE, faults=tuple(TunnelFault(peer=peer, path_mtu=path_mtu) for peer in peers))


def cluster(**tunnels: TunnelsReport | None) -> Snapshot:
    """g1 and g2 have BFD sessions with each other and with n1; n2 has none."""
    reports = dict.fromkeys(("g1", "g2", "n1", "n2"), FINE) | tunnels
    return healthy(reports={host: Report(facts=HostFacts(tunnels=one), host_now_s=0) for host, one in reports.items()})


def with_n2(seen: Snapshot, **changes) -> Snapshot:
    return replace(seen, chassis=tuple(replace(one, **changes) if one.name == "n2" else one for one in seen.chassis))


def silent_n2(seen: Snapshot) -> Snapshot:
    reports = {host: one for host, one in seen.reports.items() if host != "n2"}
    return replace(with_n2(seen, heartbeat_age_s=60.0), reports=reports)


def bfd_down(seen: Snapshot, *pairs: set[str]) -> Snapshot:
    return replace(seen, bfd=tuple(bfd(one.host, one.peer, {one.host, one.peer} not in pairs) for one in seen.bfd))


UNMEASURED = replace(FINE, answers=False, unmeasured="ovs-vswitchd does not answer")
CASES = {
    "all pass": (cluster(), []),
    "one end reports": (cluster(n2=losing("n1")), [("tunnel.down", "n1-n2")]),
    "both ends report": (cluster(n1=losing("n2"), n2=losing("n1")), [("tunnel.down", "n1-n2")]),
    "pairs share a host": (cluster(n1=losing("n2"), g1=losing("n2"), g2=losing("n2")), [("tunnel.down", "n2")]),
    "separate pairs": (cluster(n1=losing("n2"), g1=losing("g2")), [("tunnel.down", "g1-g2"), ("tunnel.down", "n1-n2")]),
    "older peer": (cluster(n1=losing("n2"), n2=None), []),
    "peer has just restarted": (cluster(n1=losing("n2"), n2=replace(FINE, answers=False)), []),
    "peer has just lost power": (with_n2(cluster(n1=losing("n2")), heartbeat_age_s=11.0), []),
    "peer's agent does not report": (silent_n2(cluster(n1=losing("n2"))), []),
    "BFD reports it": (bfd_down(cluster(n1=losing("g1")), {"n1", "g1"}), []),
    "host is down": (bfd_down(cluster(n1=losing("n2"), n2=losing("n1")), {"n1", "g1"}, {"n1", "g2"}), []),
    "small path MTU": (cluster(n1=losing("n2", path_mtu=1400), n2=losing("n1")), [("tunnel.mtu", "n1-n2")]),
    "small path MTU blocks the agent's reports": (
        silent_n2(cluster(n1=losing("n2", path_mtu=1400))),
        [("tunnel.mtu", "n1-n2")],
    ),
    "small interface MTU": (
        cluster(n1=losing("n2", path_mtu=1400), n2=replace(FINE, interface_mtu=1400)),
        [("tunnel.nic_mtu", "n2")],
    ),
    "large or unknown interface": (cluster(n1=replace(FINE, interface_mtu=9000), n2=TunnelsReport()), []),
    "not probed": (cluster(n1=losing("n2"), n2=UNMEASURED), [("tunnel.unknown", "n2")]),
    "not probed, daemon dead": (with_n2(cluster(n2=UNMEASURED), dead_daemons=("ovs-vswitchd",)), []),
    "not probed, only chassis": (replace(cluster(n2=UNMEASURED), chassis=healthy().chassis[-1:]), []),
}


@pytest.mark.parametrize("case", CASES)
def test_rules(case: str) -> None:
    seen, expected = CASES[case]
    reasons = list(tunnel_rules(seen))
    assert [(reason.rule, reason.subject) for reason in reasons] == expected
    assert all(reason.is_unknown is (reason.rule == "tunnel.unknown") for reason in reasons)
