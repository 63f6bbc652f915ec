"""Which load balancer targets are excluded because of their host's tunnels, and which rows that gives."""

from collections.abc import Collection, Iterable
from dataclasses import replace

import pytest
from tests.core.admission.admission_support import BASE, applied
from tests.core.nb_memory import NbMemory
from tests.core.samples import CONTEXT

from ovenbird.model.reports.facts import BfdReport, HostFacts
from ovenbird.model.reports.load_balancers import Listener, ServiceMonitor, TargetView
from ovenbird.model.reports.sections import TunnelsReport
from ovenbird.plan.northbound.diff import audit
from ovenbird.plan.northbound.load_balancers import excluded_in
from ovenbird.plan.workloads.target_paths import CONFIRM_S, Hosts, Paths, exclusions, observe

GATEWAYS, COMPUTES = ("g1", "g2"), ("n1", "n2")
HOLD_DOWN_S = 10.0


class TunnelMesh:
    """Hosts whose reports follow from the tunnels that are cut. Each has a target."""

    def __init__(self, gateways=GATEWAYS, computes=COMPUTES, *, has_bfd: bool = True) -> None:
        self.gateways, self.names, self.has_bfd = frozenset(gateways), (*gateways, *computes), has_bfd
        self.answering = frozenset(self.names)
        self.reports: dict[str, HostFacts] = {}
        self.paths, self.now_s = Paths(), 0.0

    def report(
        self, cuts: Collection[set[str]] = (), *, without: Collection[str] = (), probes: bool = False
    ) -> TunnelMesh:
        """Let all hosts report but those in `without`. With `probes`, the tunnel probes have noticed the cuts."""
        for name in set(self.names) - set(without):
            lost = tuple(peer for peer in self.names if {name, peer} in cuts)
            peers = [peer for peer in self.names if self.has_bfd and peer != name and self.gateways & {name, peer}]
            sessions = tuple(BfdReport(chassis=peer, state="down" if peer in lost else "up") for peer in peers)
            self.reports[name] = HostFacts(bfd=sessions, tunnels=TunnelsReport(silent=lost if probes else ()))
        return self.wait(0)

    def wait(self, duration_s: float) -> TunnelMesh:
        self.now_s += duration_s
        hosts = Hosts(
            reports=self.reports, gateways=self.gateways, answering=self.answering, with_targets=frozenset(self.names)
        )
        self.paths = observe(self.paths, hosts, self.now_s, HOLD_DOWN_S)
        return self

    def isolating(self, *hosts: str) -> list[set[str]]:
        return [{host, other} for host in hosts for other in self.names if other != host]

    def avoided(self, active: str = "g1") -> set[str]:
        return {host for origin, host in self.paths.last_broken_s if origin == active}


@pytest.mark.parametrize("host", ["n1", "g1"])
@pytest.mark.parametrize("is_off", [False, True])
def test_only_the_isolated_host_is_avoided(host: str, is_off: bool) -> None:
    site, active = TunnelMesh().report(), "g2"
    site.report(site.isolating(host), without=[host] if is_off else [])
    assert not site.wait(CONFIRM_S / 2).avoided(active), "a flap is not enough"
    assert site.wait(CONFIRM_S / 2).avoided(active) == {host}


@pytest.mark.parametrize("without", [[], ["g1"]], ids=["it has noticed", "it has not"])
def test_isolated_gateway_that_stays_active_is_no_witness_and_others_do_not_judge_for_it(without: list[str]) -> None:
    site = TunnelMesh().report()
    assert site.report(site.isolating("g1"), without=without).wait(CONFIRM_S).avoided("g1") == set()


def test_gateways_whose_rack_is_cut_off_exclude_nothing_at_the_start_or_the_end() -> None:
    site, active = TunnelMesh(computes=("n1", "n2", "n3")).report(), "g1"
    cuts = [{gateway, host} for host in ("n1", "n2", "n3") for gateway in GATEWAYS]
    for count, duration_s in ((2, 0.3), (4, 0.3), (6, 8), (4, 1.5), (2, 1.5), (0, 20)):
        assert not site.report(cuts[:count]).wait(duration_s).avoided(active)
    assert site.report(site.isolating("n1")).wait(CONFIRM_S).avoided(active) == {"n1"}


def test_host_returns_after_the_hold_down_which_an_outage_of_the_database_extends() -> None:
    site = TunnelMesh().report()
    site.report(site.isolating("n1")).wait(CONFIRM_S)
    site.reports = {}
    assert site.wait(2 * HOLD_DOWN_S).avoided() == {"n1"}
    assert site.report().wait(HOLD_DOWN_S - 1).avoided() == {"n1"}
    assert not site.paths.broken
    assert not site.wait(1).avoided()


def test_cut_to_one_gateway_counts_only_where_that_gateway_is_active() -> None:
    site = TunnelMesh().report().report([{"g1", "n1"}]).wait(CONFIRM_S)
    assert (site.avoided("g1"), site.avoided("g2")) == ({"n1"}, set())


def test_last_reports_from_a_rack_without_power_do_not_vouch_for_it() -> None:
    site = TunnelMesh().report()
    assert site.report(site.isolating("g2", "n2"), without=["g2", "n2"]).wait(CONFIRM_S).avoided() == {"g2", "n2"}


def test_survivor_of_two_hosts_is_believed() -> None:
    assert TunnelMesh(computes=()).report().report([{"g1", "g2"}], without=["g2"]).wait(CONFIRM_S).avoided() == {"g2"}


def test_missing_heartbeat_is_no_evidence() -> None:
    site = TunnelMesh().report()
    del site.reports["n1"], site.reports["g2"]
    assert not site.wait(60).paths.last_broken_s


def test_new_bfd_session_is_down_without_a_fault() -> None:
    site = TunnelMesh()
    assert not site.report(site.isolating("n1")).wait(60).paths.last_broken_s
    assert site.report(site.isolating("n1"), probes=True).avoided() == {"n1"}, "as a new controller learns of a fault"


def test_probes_decide_without_bfd_unless_the_host_cannot_answer_them() -> None:
    site = TunnelMesh(("g1",), ("n1", "n2", "n3"), has_bfd=False)
    assert site.report(site.isolating("n1"), probes=True).avoided() == {"n1"}
    site.answering -= {"n1"}
    assert not site.wait(HOLD_DOWN_S).avoided()


def test_bfd_that_is_up_outweighs_lost_probes() -> None:
    site = TunnelMesh().report()
    for name in GATEWAYS:
        site.reports[name] = replace(site.reports[name], tunnels=TunnelsReport(silent=("n1",)))
    assert not site.wait(60).paths.last_broken_s


def listener(ports: Iterable[str], offline: Collection[str]) -> Listener:
    def target(port: str) -> TargetView:
        monitor = ServiceMonitor(port=port, address=port, number=80, protocol="tcp", is_online=port not in offline)
        return TargetView(port=port, address=port, number=80, monitor=monitor)

    return Listener(socket="vip:80", targets=tuple(map(target, ports)))


@pytest.mark.parametrize(
    ("unreachable", "recovering", "offline", "expected"),
    [("a", "b", "", "ab"), ("abc", "", "", ""), ("ab", "", "c", ""), ("a", "b", "c", "a"), ("", "abc", "", "")],
)
def test_listener_keeps_its_last_target(unreachable: str, recovering: str, offline: str, expected: str) -> None:
    excluded = exclusions([listener("abc", offline)], unreachable=set(unreachable), recovering=set(recovering))
    assert excluded == {("vip:80", f"{port}:80") for port in expected}


BALANCER = """
{kind: Port, name: a, spec: {network: blue, address: 192.168.1.101}}
---
{kind: Port, name: b, spec: {network: blue, address: 192.168.1.102}}
---
kind: LoadBalancer
name: lb
spec:
  network: public
  address: 172.16.0.105
  health_check: {}
  ports: [{port: 80, targets: [{port: a}, {port: b}]}, {port: 81, targets: [{port: a}]}]
"""


def test_exclusion_is_stored_in_nb_and_leaves_nothing_behind() -> None:
    inventory, nb = applied(BASE, BALANCER), NbMemory()

    def rows() -> dict[str, tuple[list[str], list[str], bool]]:
        return {
            row["name"]: (sorted(row["vips"]), sorted(row["ip_port_mappings"]), bool(nb.index.holders(uuid)))
            for uuid, row in nb.rows["Load_Balancer"].items()
        }

    nb.execute(audit(inventory, CONTEXT, nb.index))
    before, excluded = rows(), frozenset({("172.16.0.105:80", "192.168.1.101:80")})
    nb.execute(audit(inventory, replace(CONTEXT, excluded={"lb": excluded}), nb.index))
    assert rows() == {
        "lb": (["172.16.0.105:80"], ["192.168.1.102"], True),
        "lb_172.16.0.105:81": (["172.16.0.105:81"], ["192.168.1.101"], True),
        "lb_excluded": (["172.16.0.105:80"], ["192.168.1.101"], False),
    }
    assert excluded_in(nb.index, "lb") == excluded
    nb.execute(audit(inventory, CONTEXT, nb.index))
    assert (rows(), excluded_in(nb.index, "lb")) == (before, frozenset())
