"""How an active-active router fails over, and how a stored one of the first form is converted."""

import pytest

from ovenbird.controller.store.migration import propose_conversion
from ovenbird.controller.store.records import object_row, read_object
from ovenbird.controller.store.state import DeclaredState
from ovenbird.model.errors import UserError
from ovenbird.model.manifests.documents import Document, parse_documents
from ovenbird.model.objects.kinds import Declared, Key
from ovenbird.plan.admission.admit import AdmissionContext, admit
from ovenbird.plan.gateways.ports import router_needs
from ovenbird.plan.northbound.compile import CompileContext, compile_object
from ovenbird.plan.objects.gateway_ports import gateway_ports_of
from ovenbird.plan.objects.inventory import Inventory

KEY = Key("Router", "r")
MANIFEST = """
{kind: ExternalNetwork, name: public, spec: {physnet: ext, cidr: 172.16.0.0/24, cidr6: "2001:db8::/64"}}
---
{kind: Router, name: r, spec: {external: {network: public, %s}, gateways: {%s}}}
"""


def admitted(base: Inventory, documents: list[Document]) -> tuple[Inventory, str]:
    """Return the resulting objects, and the warnings as one text."""
    around = AdmissionContext()
    admission = admit(base, documents, physnets=frozenset({"ext"}), underlay_mtu=1500, revision=1, around=around)
    objects = {declared.key: declared for declared in base} | {change.key: change.new for change in admission.changes}
    return Inventory(objects.values()), " ".join(warning.message for warning in admission.warnings)


def applied(base: Inventory, gateways: str, *, external: str = "") -> tuple[Inventory, str]:
    return admitted(base, parse_documents(MANIFEST % (external, gateways), "f.yaml"))


def router(inventory: Inventory) -> Declared:
    return inventory.get(KEY)


def is_moved_by_the_controller(inventory: Inventory) -> bool:
    (pinned,) = {need.pinned for need in router_needs(inventory)}
    return pinned


@pytest.mark.parametrize("before", ["", "mode: active-standby", "mode: gateway-router"])
def test_router_that_becomes_active_active_fails_over_by_bfd(before: str) -> None:
    base = applied(Inventory(), before)[0] if before else Inventory()
    inventory, warnings = applied(base, "mode: active-active")
    broken = "this change breaks the connections through the router's NAT and load balancers"
    assert (is_moved_by_the_controller(inventory), warnings) == (False, broken if before else "")
    assert [port.binding for port in gateway_ports_of(router(inventory))] == ["cr-r_1_gw_public", "cr-r_2_gw_public"]
    assert read_object(object_row(router(inventory))) == router(inventory)


def test_stored_router_of_the_first_form_is_read_and_converted_with_its_addresses() -> None:
    inventory, _ = applied(Inventory(), "mode: active-active, failover: bfd")
    row = object_row(router(inventory))
    row |= {"spec": row["spec"].replace("bfd", "controller"), "assigned": row["assigned"].replace("true", "false")}
    state = DeclaredState()
    state.inventory = Inventory([*(each for each in inventory if each.key != KEY), read_object(row)])
    assert is_moved_by_the_controller(state.inventory)
    (change,) = propose_conversion(state).outcome.changes
    assert change.new.assigned == router(inventory).assigned
    with pytest.raises(UserError):
        applied(Inventory(), "mode: active-active, failover: controller")


def test_failover_is_refused_in_other_modes() -> None:
    with pytest.raises(UserError) as caught:
        applied(Inventory(), "mode: gateway-router, failover: bfd")
    assert 'failover applies only to mode "active-active"' in caught.value.problems[0].message


@pytest.mark.parametrize(
    ("gateways", "external", "families"),
    [
        ("", "", {"ip4"}),
        ("", "snat6: true", {"ip4", "ip6"}),
        ("", "snat: false", set()),
    ],
)
def test_policies_replace_the_hash_only_where_the_gateway_decides_the_address(
    gateways: str, external: str, families: set[str]
) -> None:
    inventory, _ = applied(Inventory(), f"mode: active-active, {gateways}", external=external)
    rows = compile_object(KEY, inventory, CompileContext())
    policies = [row for row in rows if row.table == "Logical_Router_Policy" and row.columns["action"] != "drop"]
    assert {row.columns["match"].split(" && ")[1] for row in policies} == families
