"""`plan` and `apply` name the established connections that a change breaks, and only those."""

import pytest

from ovenbird.model.manifests.documents import parse_documents
from ovenbird.plan.admission.admit import AdmissionContext, admit
from ovenbird.plan.capabilities import NB_SCHEMAS, Capabilities
from ovenbird.plan.objects.inventory import Inventory

SITE = """
{kind: ExternalNetwork, name: public, spec: {physnet: ext, cidr: 172.16.0.0/24, gateway: 172.16.0.254}}
---
{kind: ExternalNetwork, name: partner, spec: {physnet: ext, vlan: 7, cidr: 10.101.0.0/24, gateway: 10.101.0.1}}
---
{kind: Router, name: r2, spec: {external: {network: public, address: 172.16.0.2}}}
---
{kind: Network, name: blue, spec: {cidr: 192.168.1.0/24, router: r1}}
---
{kind: Network, name: green, spec: {cidr: 192.168.2.0/24, router: r1}}
---
{kind: Port, name: a, spec: {network: blue, address: 192.168.1.11}}
---
{kind: Port, name: b, spec: {network: blue, address: 192.168.1.12}}
"""


def router(more="", external=""):
    return (
        f"{{kind: Router, name: r1, spec: {{external: {{network: public, address: 172.16.0.1, {external}}}, {more}}}}}"
    )


def spread(gateways=""):
    return router(f"gateways: {{mode: active-active, {gateways}}}")


def floating_ip(more="", port="a"):
    return f"{{kind: FloatingIP, name: ip, spec: {{network: public, port: {port}, {more}}}}}"


def balancer(target, more="network: public", number=80):
    listener = f"{{port: 80, targets: [{{port: {target}, target_port: {number}}}]}}"
    return f"{{kind: LoadBalancer, name: lb, spec: {{{more}, ports: [{listener}]}}}}"


def routes(*hops, more=""):
    return router(f"routes: [{', '.join(f'{{to: 10.7.0.0/24, {hop}}}' for hop in hops)}], {more}")


def broken(before, change, release=""):
    inventory, around = Inventory(), AdmissionContext(capabilities=Capabilities(NB_SCHEMAS.get(release, "")))
    for text in ("\n---\n".join([SITE, *before]), change):
        documents = parse_documents(text, "test")
        admission = admit(
            inventory, documents, physnets=frozenset({"ext"}), underlay_mtu=1500, revision=1, around=around
        )
        for one in admission.changes:
            inventory.put(one.new)
    return [one.message.removeprefix("this change breaks ") for one in admission.warnings if "breaks" in one.message]


OUTGOING = "outgoing: [{address: 172.16.0.9, networks: [green]}]"
FURTHER = "further: [{network: partner}]"
UDP, INTERNAL = "network: public, protocol: udp", "network: green"
OF_A = "the outbound connections of Port/a"
WITH_NARROWER_ROUTE = router("routes: [{to: 10.7.0.0/24, via: 192.168.1.11}, {to: 10.7.0.0/25, via: 192.168.1.12}]")
ONLY_ROUTE_HAS_SNAT = router("routes: [{to: 10.7.0.0/24, via: 192.168.1.11, snat: true}]", "snat: false")
WITHOUT_SNAT = router("gateways: {mode: active-active, active: 2}", "snat: false")


@pytest.mark.parametrize(
    ("before", "change", "named"),
    [
        ([router()], spread(), "the connections through the router's NAT and load balancers"),
        ([spread()], spread("active: 3"), "most outbound connections through the router's SNAT"),
        ([router()], router(external="snat: false"), "the outbound connections of Network/blue, Network/green,"),
        ([router()], router().replace(".0.1", ".0.5"), "the outbound connections of Network/blue, Network/green,"),
        ([router(external=OUTGOING)], router(), "the outbound connections of Network/green,"),
        ([routes("via: 192.168.1.11")], routes("via: 192.168.1.11, snat: true"), "the outbound connections from 10.7"),
        ([routes("via: 192.168.1.11")], routes("via: 192.168.1.11", "via: 192.168.1.12"), "the connections to 10.7"),
        ([router(FURTHER)], routes("via: 10.101.0.1", more=FURTHER), "the connections to 10.7.0.0/24, which leave"),
        ([router()], "{kind: Network, name: green, spec: {cidr: 192.168.2.0/24, router: r2}}", "the connections of N"),
        ([router()], floating_ip("distributed: true"), OF_A),
        ([router()], floating_ip("stateless: true"), OF_A),
        ([router(external="snat: false")], floating_ip(), OF_A),
        ([spread()], floating_ip(), OF_A),
        (
            [router(), floating_ip()],
            floating_ip("distributed: true"),
            "the connections of Port/a through FloatingIP/ip",
        ),
        ([router(), floating_ip("stateless: true")], floating_ip(), "the connections of Port/a through FloatingIP/ip"),
        ([router(), floating_ip()], floating_ip(port="b"), "the connections of Port/a through FloatingIP/ip"),
        ([router(), balancer("a", UDP)], balancer("b", UDP), "the UDP flows to the removed targets Port/a"),
        ([router(external="snat: false"), balancer("a")], balancer("b"), "the connections from outside to the removed"),
        ([spread(), balancer("a")], balancer("b", number=81), "the connections from outside to the removed"),
        ([router(), balancer("a")], balancer("a", INTERNAL), "the connections through LoadBalancer/lb"),
        ([router(), balancer("a")], balancer("b", UDP), "the connections through LoadBalancer/lb"),
        ([routes("via: 192.168.1.11")], WITH_NARROWER_ROUTE, "the connections to 10.7.0.0/25 that change"),
        ([ONLY_ROUTE_HAS_SNAT], ONLY_ROUTE_HAS_SNAT.replace(".0.1,", ".0.5,"), "the outbound connections from 10.7"),
    ],
)
def test_change_that_breaks_connections_names_them(before, change, named):
    (message,) = broken(before, change)
    assert message.startswith(named)


@pytest.mark.parametrize(
    ("before", "change"),
    [
        ([router()], router("gateways: {mode: shared}")),
        ([router()], router(external=OUTGOING)),
        ([router()], routes("via: 192.168.1.11, snat: true")),
        ([router()], floating_ip()),
        ([spread()], balancer("a")),
        ([WITHOUT_SNAT], WITHOUT_SNAT.replace("active: 2", "active: 3")),
        ([spread(), balancer("a")], balancer("b")),
        ([router(), balancer("a")], balancer("b", number=81)),
        ([router(), balancer("a", INTERNAL)], balancer("b", INTERNAL)),
    ],
)
def test_change_that_keeps_connections_has_no_warning(before, change):
    assert broken(before, change) == []


def test_newer_ovn_keeps_a_removed_target_only_behind_a_gateway_router():
    assert len(broken([router(), balancer("a")], balancer("b"), "25.03")) == 1
    assert broken([router("gateways: {mode: gateway-router}"), balancer("a")], balancer("b"), "25.03") == []
