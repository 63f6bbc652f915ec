"""Static routes: the translation of their prefixes, what is refused or warned about, and routes of gateway routers."""

import json
from dataclasses import replace
from typing import Any

import pytest
from tests.core.admission.admission_support import applied, ask, refused, the

from ovenbird.api.diagnosis.check import object_findings
from ovenbird.controller.store.records import object_row
from ovenbird.model.manifests.documents import Document
from ovenbird.model.objects.kinds import Key, Router
from ovenbird.plan.admission.admit import admit
from ovenbird.plan.admission.review.concerns import Site
from ovenbird.plan.northbound.compile import CompileContext, compile_object
from ovenbird.plan.northbound.dirty import dirty
from ovenbird.plan.objects import names
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.objects.rows import NbRow, Placement

BASE = """\
- kind: ExternalNetwork
  name: public
  spec: {physnet: ext, cidr: 172.16.0.0/24, gateway: 172.16.0.254, cidr6: "2001:db8::/64"}
- {kind: ExternalNetwork, name: partner, spec: {physnet: dmz, cidr: 172.17.0.0/24}}
- {kind: Router, name: r1}
- {kind: Network, name: blue, spec: {cidr: 192.168.1.0/24, cidr6: "fd00:1::/64", router: r1}}
- {kind: Network, name: green, spec: {cidr: 192.168.2.0/24, router: r1}}
"""
R1, BEHIND, BEHIND6 = Key("Router", "r1"), "10.67.0.0/24", "fd67::/48"
OWN, OWN6, ON_PARTNER, OF_BLUE = "172.16.0.1", "2001:db8::1", "172.17.0.1", "172.16.0.9"
IN_BLUE, IN_GREEN, IN_BLUE6, OUTSIDE = "192.168.1.11", "192.168.2.12", "fd00:1::11", "172.16.0.50"
PUBLIC = {"network": "public", "address": OWN, "address6": OWN6}
PARTNER = {"network": "partner", "address": ON_PARTNER}
CHOSEN = {**PUBLIC, "outgoing": [{"address": OF_BLUE, "networks": ["blue"]}]}
PLAIN = {**PUBLIC, "snat": False}
PLACEMENT = Placement(routers=dict.fromkeys(("r1", "r1_1", "r1_2", "r1_partner"), (("g1", 100),)))


def route(to: str = BEHIND, via: str = IN_BLUE, *, snat: bool | None = True) -> dict[str, Any]:
    return {"to": to, "via": via, "snat": snat}


def router(*routes: dict[str, Any], external: Any = PUBLIC, mode: str = "active-standby") -> str:
    spec = {"external": external, "gateways": {"mode": mode}, "routes": routes}
    return json.dumps({"kind": "Router", "name": "r1", "spec": spec})


def rows(text: str, table: str, placement: Placement = PLACEMENT) -> list[NbRow]:
    found = compile_object(R1, applied(BASE, text), CompileContext(placement=placement))
    assert len({row.uuid for row in found}) == len(found)
    return [row for row in found if row.table == table]


def stored(text: str) -> Inventory:
    """Return an inventory with a router that was not admitted by this version."""
    inventory = applied(BASE, router(mode=json.loads(text)["spec"]["gateways"]["mode"]))
    inventory.put(replace(the(inventory, *R1), spec=Router.model_validate(json.loads(text)["spec"])))
    return inventory


def checked(inventory: Inventory) -> list[tuple[str, str]]:
    return [(each.rule, each.subject) for each in object_findings(Site(view=inventory))]


@pytest.mark.parametrize(
    ("text", "addresses"),
    [
        (router(route(snat=None)), []),
        (router(route(snat=False)), []),
        (router(route()), [OWN]),
        (router(route(), mode="shared"), [OWN]),
        (router(route(), mode="gateway-router"), [OWN]),
        (router(route(), mode="active-active"), [OWN, "172.16.0.2"]),
        (router(route(), route(via=IN_GREEN)), [OWN]),
        (router(route(), external=CHOSEN), [OF_BLUE]),
        (router(route(via=IN_GREEN), external=CHOSEN), [OWN]),
        (router(route(), external=[PUBLIC, PARTNER]), [OWN, ON_PARTNER]),
        (router(route(), external=[PUBLIC, {**PARTNER, "snat": False}]), [OWN]),
        (router(route(), external=PLAIN), [OWN]),
        (router(route("192.168.0.0/16")), [OWN]),
        (router(route(BEHIND6, IN_BLUE6), external={**CHOSEN, "snat6": True}), [OWN6]),
        (router(route(BEHIND6, IN_BLUE6), external=[PUBLIC, PARTNER]), [OWN6]),
    ],
)
def test_prefix_is_translated_like_the_network_of_its_next_hop(text: str, addresses: list[str]) -> None:
    assert [row.columns["external_ip"] for row in rows(text, "NAT")] == addresses


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (router(route(), external=None), "no external network"),
        (router(route(BEHIND6, IN_BLUE6), external=PARTNER), "no external network of the router has IPv6"),
        (router(route(via=OUTSIDE)), "is in ExternalNetwork/public"),
        (router(route("0.0.0.0/0"), external=PARTNER), "contains ExternalNetwork/partner"),
        (router(route("192.168.2.128/25")), "part of Network/green"),
        (router(route("192.168.0.0/16"), external=PLAIN), "contains Network/blue"),
        (router(route(), route("10.67.0.0/25", OUTSIDE, snat=None)), "routed to ExternalNetwork/public"),
        (router(route(), route("10.67.0.0/25", snat=False)), "would be translated too"),
        (router(route(), route(via=IN_GREEN, snat=None)), "would be translated too"),
        (router(route(), route(via=IN_GREEN), external=CHOSEN), "different outgoing addresses"),
        (router(route("192.168.2.0/24", OUTSIDE, snat=None), mode="gateway-router"), "conflicts with"),
    ],
)
def test_route_that_cannot_work_is_refused(text: str, words: str) -> None:
    (problem,) = refused(applied(BASE), text)
    assert words in problem.message


def test_network_that_a_translated_prefix_would_capture_is_refused() -> None:
    text = "{kind: Network, name: new, spec: {cidr: 10.67.0.0/25, router: r1}}"
    (problem,) = refused(applied(BASE, router(route(), external=PLAIN)), text)
    assert (problem.name, "Router/r1: 10.67.0.0/24 cannot be translated" in problem.message) == ("new", True)


@pytest.mark.parametrize(
    ("text", "rule"),
    [
        (router(route(snat=None)), "route.untranslated"),
        (router(route(snat=None), route(via=IN_GREEN, snat=None)), "route.untranslated"),
        (router(route(BEHIND6, IN_BLUE6, snat=None), external={**PUBLIC, "snat6": True}), "route.untranslated"),
        (router(route("192.168.2.0/24", snat=None)), "route.shadowed"),
        (router(route("192.168.2.8/32", snat=False)), "field.ignored"),
        (router(route("192.168.2.8/32", snat=None)), ""),
        (router(route(BEHIND6, IN_BLUE6, snat=None)), ""),
        (router(route(snat=None), external=PLAIN), ""),
        (router(route(snat=None), external=None), ""),
        (router(route(via=OUTSIDE, snat=None)), ""),
        (router(route(snat=False)), ""),
        (router(route()), ""),
    ],
)
def test_apply_and_check_warn_alike(text: str, rule: str) -> None:
    found = object_findings(Site(view=applied(BASE, text)))
    assert [each.rule for each in found] == ([rule] if rule else [])
    assert [each.message for each in ask(applied(BASE), text).warnings] == [each.message for each in found]


def test_stored_route_that_would_be_refused_blocks_nothing_and_is_reported() -> None:
    shadowed = route("192.168.2.0/24", OUTSIDE, snat=None)
    inventory = stored(router(shadowed, mode="gateway-router"))
    assert checked(inventory) == [("route.shadowed", "Router/r1")]
    assert not ask(inventory, "{kind: Network, name: new, spec: {cidr: 10.1.0.0/24, router: r1}}").warnings
    assert len(ask(inventory, router(route(), shadowed, mode="gateway-router")).warnings) == 1


def test_backup_with_a_route_that_would_be_refused_is_restored() -> None:
    was = the(stored(router(route("192.168.2.0/24", OUTSIDE, snat=None), mode="gateway-router")), *R1)
    document = Document(was.kind, was.name, was.spec, was=was)
    assert admit(applied(BASE), [document], physnets=frozenset(), underlay_mtu=1500, revision=2).warnings


def test_route_without_snat_is_stored_as_before() -> None:
    spec = object_row(the(applied(BASE, router(route(snat=None))), *R1))["spec"]
    assert json.loads(spec)["routes"] == [{"to": BEHIND, "via": IN_BLUE}]


def test_router_is_recompiled_when_the_next_hop_is_in_another_network() -> None:
    swapped = """\
- {kind: Network, name: blue, spec: {cidr: 192.168.2.0/24, router: r1}}
- {kind: Network, name: green, spec: {cidr: 192.168.1.0/24, router: r1}}
"""
    text = router(route(), external=CHOSEN)
    assert R1 in dirty([Key("Network", "blue")], applied(BASE, text), applied(BASE, text, swapped))


def next_hops(text: str, parent: str, placement: Placement = PLACEMENT) -> set[str]:
    found = rows(text, "Logical_Router_Static_Route", placement)
    return {row.columns["nexthop"] for row in found if row.columns["ip_prefix"] == BEHIND and row.parent.uuid == parent}


@pytest.mark.parametrize(
    ("mode", "external", "owner"),
    [("active-standby", None, "r1"), ("gateway-router", PUBLIC, "r1"), ("active-active", PUBLIC, "r1_1")],
)
def test_dead_workload_is_withdrawn_in_every_mode(mode: str, external: Any, owner: str) -> None:
    text = router(route(snat=False), route(via=IN_GREEN, snat=False), mode=mode, external=external)
    dead = replace(PLACEMENT, unreachable_hops={owner: frozenset((IN_BLUE,))})
    assert next_hops(text, names.logical_router("r1")) == {IN_BLUE, IN_GREEN}
    assert next_hops(text, names.logical_router("r1"), dead) == {IN_GREEN}


def test_next_hops_on_both_sides_of_a_gateway_router_do_not_loop() -> None:
    text = router(route(snat=False), route(via=OUTSIDE, snat=False), mode="gateway-router")
    assert next_hops(text, names.logical_router("r1")) == {IN_BLUE, "169.254.64.2"}
    assert next_hops(text, names.edge_router("r1")) == {OUTSIDE}


def test_external_part_of_an_internal_route_stays_pinned_to_its_gateway_router() -> None:
    text = router(route("10.0.0.0/8", snat=False), route(via=OUTSIDE, snat=False), mode="active-active")
    (policy,) = [row for row in rows(text, "Logical_Router_Policy") if row.columns["action"] == "allow"]
    assert policy.columns["match"] == f"ip4.dst == 10.0.0.0/8 && ip4.dst != {{{BEHIND}}}"
