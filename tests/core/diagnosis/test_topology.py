"""Topology checks: each rule finds its case, and unknown state produces no finding."""

import shlex
from dataclasses import replace

import pytest
from tests.core.admission.admission_support import applied
from tests.core.status.health_support import FORMER, listed

from ovenbird.model.cluster import Access, Bgp, Cluster, Host, Neighbor, Role
from ovenbird.model.reports.facts import AccessReport, CertificateReport
from ovenbird.plan.diagnosis.topology import ChassisView, GatewayPort, Severity, SwitchView, Topology, findings

DECLARED = applied("""\
kind: ExternalNetwork
name: public
spec: {physnet: ext, cidr: 172.16.0.0/24, gateway: 172.16.0.254}
---
{kind: Router, name: r1, spec: {external: {network: public}}}
---
{kind: Network, name: blue, spec: {cidr: 192.168.1.0/24, router: r1}}
---
{kind: Port, name: vm1, spec: {network: blue}}
---
{kind: FloatingIP, name: f1, spec: {network: public, port: vm1, distributed: true}}
""")


def host(name: str, *roles: Role, uplink: bool = True) -> Host:
    uplinks = {"ext": "eth1"} if uplink else {}
    return Host(name=name, address=f"10.0.0.{len(name)}", roles=frozenset(roles), uplinks=uplinks)


def cluster(centrals: int = 3, gateways: int = 2, *, compute_uplink: bool = True) -> Cluster:
    hosts = [host(f"c{at}", Role.CENTRAL, uplink=False) for at in range(centrals)]
    hosts += [host(f"g{at}", Role.GATEWAY) for at in range(1, gateways + 1)]
    return Cluster(name="t", hosts=(*hosts, host("n1", Role.COMPUTE, uplink=compute_uplink)))


def chassis_view(name: str, *encapsulations: str, **mappings: str) -> ChassisView:
    return ChassisView(name=name, mappings=mappings, encapsulations=frozenset(encapsulations or ("geneve",)))


CHASSIS = {name: chassis_view(name, ext="br-ext") for name in ("g1", "g2", "n1")}
PORT = GatewayPort(name="r1_public", router="r1", listed=("g1", "g2"), physnets=frozenset({"ext"}), has_group=True)
SAFE = Topology(
    cluster=cluster(),
    inventory=DECLARED,
    chassis=CHASSIS,
    ports=(PORT,),
    switches=(SwitchView(name="public", physnets=("ext",)),),
    places={"vm1": "n1"},
    next_hops={"public": {"g1": "aa:aa", "g2": "aa:aa"}},
)


def rules(topology: Topology) -> list[str]:
    return [finding.rule for finding in findings(topology)]


def test_safe_or_unknown_cluster_has_no_findings():
    assert rules(SAFE) == []
    assert rules(Topology(cluster=cluster(), inventory=DECLARED)) == []


def certified(*signing: str) -> dict[str, CertificateReport]:
    """Return the central hosts' certificates; the named hosts have the CA key."""
    return {
        name: CertificateReport(host=name, serial="ab", ends_s=10**9, signs=name in signing)
        for name in ("c0", "c1", "c2")
    }


def test_ca_key_on_two_hosts_or_unknown_is_no_finding():
    assert rules(replace(SAFE, certificates=certified("c1", "c2"))) == []
    assert rules(replace(SAFE, certificates={"c1": certified("c1")["c1"]})) == []


WITH_PASSWORD = Bgp(asn=1, physnets=(), neighbors=(Neighbor(address="10.1.0.1", asn=2, password="x"),))
CASES = {
    "database.single": replace(SAFE, cluster=cluster(centrals=1)),
    "database.even": replace(SAFE, cluster=cluster(centrals=2)),
    "database.dead_member": replace(SAFE, databases=listed(FORMER).databases),
    "gateway.none": replace(SAFE, cluster=cluster(gateways=0), ports=()),
    "gateway.single": replace(SAFE, cluster=cluster(gateways=1)),
    "gateway.drained": replace(SAFE, drained=frozenset({"g2"})),
    "gateway.unprobed": replace(
        SAFE,
        inventory=applied(
            "{kind: ExternalNetwork, name: public, spec: {physnet: ext, cidr: 172.16.0.0/24}}",
            "{kind: Router, name: r1, spec: {external: {network: public}}}",
        ),
    ),
    "gateway.unknown_chassis": replace(SAFE, ports=(replace(PORT, listed=("g1", "g9")),)),
    "gateway.unmapped": replace(SAFE, chassis={**CHASSIS, "g2": chassis_view("g2")}),
    "gateway.encapsulation": replace(SAFE, chassis={**CHASSIS, "g2": chassis_view("g2", "vxlan", ext="br-ext")}),
    "gateway.not_one_l2": replace(SAFE, next_hops={"public": {"g1": "aa:aa", "g2": "bb:bb"}}),
    "floating_ip.no_uplink": replace(SAFE, cluster=cluster(compute_uplink=False)),
    "network.unfit_host": replace(
        SAFE,
        inventory=applied(
            "{kind: Network, name: red, spec: {cidr: 192.168.7.0/24, physnet: ext, vlan: 7}}",
            "{kind: Port, name: vm1, spec: {network: red}}",
        ),
        cluster=cluster(compute_uplink=False),
    ),
    "loop.two_localnets": replace(SAFE, switches=(SwitchView(name="joined", physnets=("dmz", "ext")),)),
    "loop.one_bridge": replace(SAFE, chassis={**CHASSIS, "n1": chassis_view("n1", ext="br-ext", dmz="br-ext")}),
    "obsolete.redirect_chassis": replace(
        SAFE, ports=(GatewayPort(name="old", router="theirs", redirect_chassis="g1"),)
    ),
    "obsolete.both_forms": replace(SAFE, ports=(replace(PORT, has_gateway_chassis=True),)),
    "obsolete.pinned": replace(SAFE, ports=(replace(PORT, pinned_to="g1"),)),
    "certificate.ended": replace(
        SAFE, certificates={"n1": CertificateReport(host="n1", serial="ab", ends_s=9)}, at_s=10
    ),
    "authority.single": replace(SAFE, certificates=certified("c1")),
    "encryption.unfinished": replace(SAFE, cluster=replace(SAFE.cluster, unencrypted=("c1",))),
    "access.bgp_password": replace(
        SAFE,
        cluster=replace(
            SAFE.cluster,
            declared=True,
            hosts=(replace(SAFE.cluster.hosts[0], bgp=WITH_PASSWORD), *SAFE.cluster.hosts[1:]),
        ),
    ),
    "access.shared": replace(SAFE, access={"c1": AccessReport(access=Access.SHARED), "c2": None}),
    "access.other_address": replace(
        SAFE,
        cluster=replace(SAFE.cluster, access=Access.BY_ROLE),
        access={"c1": AccessReport(access=Access.BY_ROLE, unreached=("c2 from 10.0.0.1",))},
    ),
    "access.open_port": replace(SAFE, access={"c1": AccessReport(access=Access.BY_ROLE, trouble="no nft")}),
}
WARNINGS = {
    "access.bgp_password",
    "access.shared",
    "authority.single",
    "database.single",
    "gateway.unprobed",
    "gateway.not_one_l2",
}


@pytest.mark.parametrize("rule", CASES)
def test_each_rule_finds_its_case_and_nothing_else(rule: str):
    (finding,) = findings(CASES[rule])
    assert finding.rule == rule
    assert finding.severity is (Severity.WARNING if rule in WARNINGS else Severity.UNSAFE)
    assert finding.message
    assert finding.hint


def test_failed_query_produces_no_finding():
    unknown_chassis = CASES["gateway.unknown_chassis"]
    assert rules(replace(unknown_chassis, chassis=None)) == []
    assert rules(replace(CASES["floating_ip.no_uplink"], places=None)) == []


def test_placeholder_for_a_dead_gateway_is_not_an_unknown_chassis():
    assert rules(replace(SAFE, ports=(replace(PORT, listed=("g1", "ovenbird-vacant")),))) == []


def test_four_central_hosts_are_a_warning_and_unsafe_findings_come_first():
    found = findings(replace(CASES["gateway.single"], cluster=cluster(centrals=4, gateways=1)))
    assert [(one.rule, one.severity) for one in found] == [
        ("gateway.single", Severity.UNSAFE),
        ("database.even", Severity.WARNING),
    ]


def test_commands_in_hints_are_shell_quoted():
    port = GatewayPort(name="old; reboot", router="theirs", redirect_chassis="$(id)")
    (finding,) = findings(replace(SAFE, ports=(port,)))
    assert shlex.split(finding.repair.command)[3:7] == ["ovn-nbctl", "lrp-set-gateway-chassis", "old; reboot", "$(id)"]
    both = replace(PORT, name="a b", has_gateway_chassis=True)
    (finding,) = findings(replace(SAFE, ports=(both,)))
    assert shlex.split(finding.repair.command)[4:] == ["clear", "Logical_Router_Port", "a b", "gateway_chassis"]
