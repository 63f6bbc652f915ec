"""Who gets responses from OVN's DNS responder, and what its exemption from security groups lets through."""

import re
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
from tests.lab.cluster.datagrams import AAAA, PTR, Datagram, echoing, query, responders
from tests.lab.cluster.site import OUTSIDE, RunningCluster, own_address6
from tests.lab.cluster.workloads.security_groups_support import attach
from tests.lab.workloads.internal_load_balancers_support import capabilities_of
from tests.waiting import eventually_sync

from ovenbird.model.errors import UserError
from ovenbird.model.manifests.documents import parse_documents
from ovenbird_lab.lab.node import Node, Workload

pytestmark = pytest.mark.lab

WHERE = {"ns": "n1", "shut": "n2", "member": "n2", "neighbor": "n2"}
NS, SHUT, NS_FLOATING, SHUT_FLOATING, BALANCED = "10.53.1.11", "10.53.1.12", *(f"172.16.0.{n}" for n in (153, 154, 155))
DECLARED = f"""
{{kind: SecurityGroup, name: dns-server, spec: {{in: [{{protocol: udp, ports: [53]}}]}}}}
---
{{kind: SecurityGroup, name: ssh-only, spec: {{in: [{{protocol: tcp, ports: [22]}}]}}}}
---
kind: Network
name: zone
spec: {{cidr: 10.53.1.0/24, cidr6: "fd00:53:1::/64", router: r2, domain: zone.example, dns: [{OUTSIDE}]}}
---
{{kind: Network, name: beside, spec: {{cidr: 10.53.2.0/24, cidr6: "fd00:53:2::/64", router: r2}}}}
---
{{kind: Port, name: ns, spec: {{network: zone, address: {NS}, security_groups: [dns-server]}}}}
---
{{kind: Port, name: shut, spec: {{network: zone, address: {SHUT}, security_groups: [ssh-only]}}}}
---
{{kind: Port, name: member, spec: {{network: zone}}}}
---
{{kind: Port, name: shared, spec: {{network: zone, holders: [member]}}}}
---
{{kind: Port, name: neighbor, spec: {{network: beside}}}}
---
{{kind: FloatingIP, name: ns, spec: {{network: public, port: ns, address: {NS_FLOATING}}}}}
---
{{kind: FloatingIP, name: shut, spec: {{network: public, port: shut, address: {SHUT_FLOATING}, distributed: true}}}}
---
kind: LoadBalancer
name: ns
spec:
  network: public
  address: {BALANCED}
  protocol: udp
  ports: [{{port: 5300, targets: [{{port: ns, target_port: 53}}]}}]
"""
INTERNAL, PUBLIC = query("member.zone.example"), query("www.example.org")


@pytest.fixture(scope="module")
def zone(whole: RunningCluster) -> Iterator[RunningCluster]:
    """A network with a domain. Its workloads "ns" and "shut" and the outside have servers on port 53."""
    with ExitStack() as stack:
        whole.apply(DECLARED if has_groups(whole) else re.sub(r", security_groups: \[.*?\]", "", DECLARED))
        stack.callback(whole.delete, *(document.key for document in parse_documents(DECLARED, "test")))
        for port in WHERE:
            stack.callback(whole.api.delete, f"/v1/attachments/{port}")
        attach(whole, WHERE)
        filtered = {"shut": (53, 161, 5353)} if has_groups(whole) else {}
        for name, ports in {"ns": (53,), "outside": (53,), **filtered}.items():
            stack.enter_context(echoing(place(whole, name), *ports))
        for name in WHERE:
            address6(whole, name)
        yield whole


def has_groups(site: RunningCluster) -> bool:
    """Whether this OVN can have security groups in a network with a domain."""
    return capabilities_of(site.central()).marks_dns_responses


def place(site: RunningCluster, name: str) -> Node | Workload:
    return site.outside if name == "outside" else site.lab.node(WHERE[name]).workload(name)


def address6(site: RunningCluster, name: str) -> str:
    return own_address6(site.lab.node(WHERE[name]).workload(name))


def findings(site: RunningCluster) -> set[str]:
    return {each["rule"] for each in site.api.get("/v1/check")["findings"] if each["subject"] == "Network/zone"}


def expect(site: RunningCluster, cases: Mapping[str, Mapping[Datagram, str]]) -> None:
    """Wait until each datagram of each sender gets its reply from the given responder."""

    def holds(name: str) -> bool:
        got = responders(place(site, name), {repr(one): one for one in cases[name]})
        assert got == {repr(one): responder for one, responder in cases[name].items()}, name
        return True

    with ThreadPoolExecutor() as pool:
        eventually_sync(lambda: all(list(pool.map(holds, cases))), within_s=15)


@pytest.mark.ci
def test_other_networks_reach_a_dns_server_but_get_no_internal_names(zone: RunningCluster) -> None:
    def asking(server: tuple[str, int], shut: str) -> dict[Datagram, str]:
        names = (INTERNAL, query(NS, PTR), query("ns.zone.example", AAAA))
        hidden = {Datagram(*target, name): "nobody" for target in (server, (shut, 53)) for name in names}
        return hidden | {Datagram(*server, PUBLIC): "server", Datagram(shut, 53, PUBLIC): "nobody"}

    expect(
        zone,
        {
            "member": {Datagram(NS, 53, INTERNAL): "ovn"},
            "outside": asking((NS_FLOATING, 53), SHUT_FLOATING) | asking((BALANCED, 5300), SHUT_FLOATING),
            "neighbor": asking((NS, 53), SHUT)
            | asking((address6(zone, "ns"), 53), address6(zone, "shut"))
            | asking((BALANCED, 5300), SHUT_FLOATING),
        },
    )


@pytest.mark.ci
def test_networks_of_one_router_share_their_names_and_no_others(zone: RunningCluster) -> None:
    beside = "{{kind: Network, name: beside, spec: {{cidr: 10.53.2.0/24, cidr6: 'fd00:53:2::/64', router: {}}}}}"
    named = f", domain: beside.example, dns: [{OUTSIDE}]"
    theirs = INTERNAL, query(NS, PTR), query("ns.zone.example", AAAA)
    neighbor = query("neighbor.beside.example")

    def answered_by(responder: str) -> dict[str, dict[Datagram, str]]:
        cases = {"neighbor": theirs, "member": (neighbor,)}
        return {who: {Datagram(OUTSIDE, 53, name): responder for name in names} for who, names in cases.items()}

    try:
        zone.apply(beside.format(f"r2{named}"))
        expect(zone, answered_by("ovn") | {"outside": {Datagram(NS_FLOATING, 53, neighbor): "nobody"}})
        zone.apply(beside.format(f"r3{named}"))
        expect(zone, answered_by("server"))
    finally:
        zone.apply(beside.format("r2"))


def test_workloads_with_groups_get_responses_from_ovn_and_from_servers(zone: RunningCluster) -> None:
    names = (INTERNAL, query("Member.ZONE.example"), query("shared.zone.example"), query("ns.zone.example", AAAA))
    servers = (OUTSIDE, NS, address6(zone, "ns"))
    cases = {Datagram(server, 53, name): "ovn" for server in servers for name in names}
    cases |= {Datagram(server, 53, PUBLIC): "server" for server in servers}
    cases[Datagram(BALANCED, 5300, PUBLIC)] = "server"
    cases[Datagram(OUTSIDE, 53, query("ns.zone.example", edns=True))] = (
        "server" if "dns.edns" in findings(zone) else "ovn"
    )
    expect(zone, {"shut": cases})


def test_source_port_53_passes_no_group(zone: RunningCluster) -> None:
    if not has_groups(zone):
        with pytest.raises(UserError) as refused:
            zone.apply(DECLARED)
        assert "from port 53" in refused.value.problems[0].message
        return
    targets = ((address, port) for address in (SHUT, address6(zone, "shut")) for port in (53, 161, 5353))
    probes = {Datagram(*target, PUBLIC, source_port=53): "nobody" for target in targets}
    expect(zone, {"member": probes, "neighbor": probes})
