"""Health rules for the gateways' reports about external addresses."""

from dataclasses import replace

from ovenbird.model.cluster import Host, Role
from ovenbird.model.reports.address_conflicts import AddressConflict, AddressesReport, Unchecked
from ovenbird.model.reports.facts import CheckResult, GatewayHealthReport, HostFacts, State, read_facts
from ovenbird.plan.status.observation import Report, Snapshot
from ovenbird.plan.status.reason import UNKNOWN_GRACE_S, Reason
from ovenbird.plan.status.rules.address_conflicts import address_rules

NOW_S, MAC = 1000.0, "0a:00:00:00:00:01"
TWICE = AddressConflict(address="172.16.0.1", localnet="l", physnet="ext", port="r1_public", mac=MAC, other_mac=MAC)
HOSTS = tuple(
    Host(name=name, address="", roles=frozenset((Role.GATEWAY,)), uplinks={"ext": "eth1"}) for name in ("g1", "g2")
)


def reasons_for(**facts: HostFacts) -> list[Reason]:
    reports = {name: Report(facts=read_facts(each.to_text()), host_now_s=NOW_S) for name, each in facts.items()}
    return list(address_rules(Snapshot(cluster="c", observer="c1", at_s=NOW_S, hosts=HOSTS, reports=reports)))


def with_conflicts(*conflicts: AddressConflict) -> HostFacts:
    return HostFacts(addresses=AddressesReport(conflicts=conflicts))


def test_older_agent_and_report_without_conflicts_are_healthy() -> None:
    assert reasons_for(g1=HostFacts(), g2=with_conflicts()) == []
    assert read_facts(with_conflicts().to_text()).addresses is not None


def test_two_active_gateways_for_one_router_are_one_reason_naming_both() -> None:
    facts = with_conflicts(TWICE, replace(TWICE, address="172.16.0.102"))
    (both,) = reasons_for(g1=facts, g2=facts)
    assert (both.rule, both.subject) == ("address.duplicate_gateway", "r1_public")
    assert ("g1" in both.message, "g2" in both.message) == (True, True)
    (silent,) = reasons_for(g1=facts)
    assert "g2" in silent.hint


def test_gateway_that_does_not_probe_is_unknown_unless_a_fault_explains_it() -> None:
    def unchecked(for_s: float) -> HostFacts:
        return HostFacts(addresses=AddressesReport(unchecked={"ext": Unchecked(why="no", since_s=NOW_S - for_s)}))

    assert reasons_for(g1=unchecked(UNKNOWN_GRACE_S - 1)) == []
    (reason,) = reasons_for(g1=unchecked(UNKNOWN_GRACE_S + 1))
    assert (reason.rule, reason.subject, reason.is_unknown) == ("address.unchecked", "g1", True)
    broken = GatewayHealthReport(physnets={"ext": {"uplink": CheckResult(State.BAD)}})
    assert reasons_for(g1=replace(unchecked(60), fitness=broken)) == []


def test_conflict_with_a_host_of_the_cluster_does_not_advise_removing_its_address() -> None:
    hosts = (HOSTS[0], replace(HOSTS[1], tunnel_address=TWICE.address))
    report = Report(facts=with_conflicts(replace(TWICE, other_mac="02:00:00:00:00:02")), host_now_s=NOW_S)
    (reason,) = address_rules(Snapshot(cluster="c", observer="c1", at_s=NOW_S, hosts=hosts, reports={"g1": report}))
    assert ("belongs to the host g2" in reason.hint, "remove" in reason.hint) == (True, False)
