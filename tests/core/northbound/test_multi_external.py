"""Routers with several external networks: the addresses and rows of each gateway port, and invalid configurations."""

from typing import Any

import pytest
import yaml
from tests.core.admission.admission_support import applied, ask, document, refused, the
from tests.core.model.documents_support import VALIDATOR
from tests.core.northbound.multi_external_support import BEHIND, FLOATING, NETWORKS, PLACED, TWO, rows

from ovenbird.model.errors import UserError
from ovenbird.model.manifests.documents import parse_documents
from ovenbird.model.objects.kinds import Key
from ovenbird.plan.admission.admit import AdmissionContext, admit
from ovenbird.plan.gateways.ports import router_needs
from ovenbird.plan.northbound.compile import compile_object
from ovenbird.plan.objects.gateway_ports import gateway_ports_of
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.objects.rows import NbRow

ONE = "{kind: Router, name: r1, spec: {external: {network: public}}}"


def addresses(inventory: Inventory, name: str = "r1") -> dict[str, str]:
    return {port.network: port.address for port in gateway_ports_of(the(inventory, "Router", name))}


def columns(found: list[NbRow], *names: str) -> set[tuple[Any, ...]]:
    return {tuple(row.columns[name] for name in names) for row in found}


def test_each_gateway_port_gets_and_keeps_an_address_in_its_network():
    inventory = applied(NETWORKS, TWO)
    assert addresses(inventory) == {"public": "172.16.0.100", "partner": "10.9.0.10"}
    requested = TWO.replace("{network: partner}", "{network: partner, address: 10.9.0.7}")
    assert addresses(applied(NETWORKS, requested))["partner"] == "10.9.0.7"
    # A second router takes the next addresses. Reordering the networks keeps each address with its network.
    swapped = "{kind: Router, name: r1, spec: {external: {network: partner}, further: [{network: public}]}}"
    assert addresses(applied(NETWORKS, TWO, TWO.replace("r1", "r2"), swapped)) == addresses(inventory)
    assert addresses(applied(NETWORKS, TWO, ONE)) == {"public": "172.16.0.100"}


def test_second_gateway_port_changes_no_row_of_the_first():
    one, two = (
        applied(NETWORKS, ONE, BEHIND, FLOATING.split("---", maxsplit=1)[0]),
        applied(NETWORKS, ONE, BEHIND, FLOATING.split("---", maxsplit=1)[0], TWO),
    )
    for kind, name in (("Router", "r1"), ("Network", "blue"), ("FloatingIP", "f1")):
        before = {row.uuid: row for row in compile_object(Key(kind, name), one, PLACED)}
        after = {row.uuid: row for row in compile_object(Key(kind, name), two, PLACED)}
        assert before.items() <= after.items()
    assert len(rows(two, "Router", "r1", "Logical_Router_Port")) == 2


def test_each_gateway_port_has_its_own_gateways_and_the_first_has_the_default_route():
    inventory = applied(NETWORKS, TWO, BEHIND)
    needs = {need.name: need.physnet for need in router_needs(inventory)}
    assert needs == {"r1": "ext", "r1_partner": "dmz"}
    assert columns(rows(inventory, "Router", "r1", "HA_Chassis_Group"), "name") == {("r1",), ("r1_partner",)}
    ports = rows(inventory, "Router", "r1", "Logical_Router_Port")
    assert columns(ports, "name", "networks") == {
        ("r1_public", frozenset({"172.16.0.100/24"})),
        ("r1_partner", frozenset({"10.9.0.10/24"})),
    }
    assert len({row.columns["ha_chassis_group"] for row in ports}) == 2
    assert len({row.columns["mac"] for row in ports}) == 2
    assert columns(rows(inventory, "Router", "r1", "Logical_Router_Static_Route"), "ip_prefix", "nexthop") == {
        ("0.0.0.0/0", "172.16.0.254")
    }
    assert columns(rows(inventory, "Network", "blue", "NAT"), "external_ip", "logical_ip") == {
        ("172.16.0.100", "192.168.1.0/24"),
        ("10.9.0.10", "192.168.1.0/24"),
    }


def test_default_route_uses_the_first_network_with_an_upstream_router():
    inventory = applied(NETWORKS.replace("gateway: 172.16.0.254,\n", ""), TWO)
    assert columns(rows(inventory, "Router", "r1", "Logical_Router_Static_Route"), "nexthop") == {("10.9.0.254",)}


REFUSED = [
    ("no such network", TWO.replace("partner", "nowhere"), "ExternalNetwork/nowhere does not exist"),
    ("the same network twice", TWO.replace("partner", "public"), "ExternalNetwork/public is given twice"),
    ("further without external", TWO.replace("external: {network: public}, ", ""), "further requires external"),
    (
        "gateway routers",
        TWO.replace("further:", "gateways: {mode: active-active}, further:"),
        'further cannot be combined with mode "active-active"',
    ),
    (
        "an address outside",
        TWO.replace("{network: partner}", "{network: partner, address: 10.1.1.1}"),
        "10.1.1.1 is outside ExternalNetwork/partner",
    ),
    (
        "an address that is taken",
        TWO.replace("{network: partner}", "{network: partner, address: 10.9.0.254}"),
        "10.9.0.254 is the gateway address of ExternalNetwork/partner",
    ),
]


@pytest.mark.parametrize(("text", "message"), [each[1:] for each in REFUSED], ids=[each[0] for each in REFUSED])
def test_invalid_configuration_is_rejected_with_the_reason(text: str, message: str):
    with pytest.raises(UserError) as caught:
        ask(applied(NETWORKS), text)
    assert message in caught.value.problems[0].message


def test_exhausted_additional_network_is_named():
    inventory = applied(NETWORKS, TWO.replace("partner", "tiny"))
    (problem,) = refused(inventory, TWO.replace("r1", "r2").replace("partner", "tiny"))
    assert "ExternalNetwork/tiny has no free address" in problem.message


BALANCER = document("LoadBalancer", "lb", "network: public", "ports: [{port: 80, targets: [{port: vm1}]}]")


def test_load_balancer_with_several_external_networks_is_rejected_in_either_order():
    (problem,) = refused(applied(NETWORKS, TWO, BEHIND), BALANCER)
    assert "Router/r1 has 2 external networks, and OVN does not support load balancers" in problem.message
    (problem,) = refused(applied(NETWORKS, ONE, BEHIND, BALANCER), TWO)
    assert "LoadBalancer/lb: Router/r1 has 2 external networks" in problem.message


@pytest.mark.parametrize(
    ("gateways", "message"),
    [
        ({"ext": 2, "dmz": 0}, "no gateway has an uplink to dmz, so Router/r1 cannot reach ExternalNetwork/partner"),
        ({"ext": 1, "dmz": 2}, "only one gateway has an uplink to ext, so Router/r1 cannot fail over"),
    ],
)
def test_gateway_port_without_a_gateway_or_standby_gives_a_warning(gateways: dict[str, int], message: str):
    admission = admit(
        applied(NETWORKS),
        parse_documents(TWO, "f.yaml"),
        physnets=frozenset({"ext", "dmz"}),
        underlay_mtu=1500,
        revision=9,
        around=AdmissionContext(gateways=gateways),
    )
    assert [warning.message for warning in admission.warnings] == [message]


def test_external_list_is_shorthand_for_external_and_further():
    short = "{kind: Router, name: r1, spec: {external: [{network: public}, {network: partner, snat: false}]}}"
    long = TWO.replace("{network: partner}", "{network: partner, snat: false}")
    assert parse_documents(short)[0].spec == parse_documents(long)[0].spec
    one = ONE.replace("{network: public}", "[{network: public}]")
    assert parse_documents(one)[0].spec == parse_documents(ONE)[0].spec
    for text in (short, long, one, ONE):
        VALIDATOR.validate(yaml.safe_load(text))
    listed = "kind: Router\nname: r1\nspec:\n  external:\n  - network: public\n  - network: nowhere\n    snat: 3\n"
    with pytest.raises(UserError) as caught:
        parse_documents(listed)
    assert [(problem.line, problem.message) for problem in caught.value.problems] == [
        (7, "'further[0].snat' must be true or false, not 3")
    ]
    (missing,) = refused(applied(NETWORKS), listed.replace("    snat: 3\n", ""))
    assert (missing.line, missing.message) == (6, "ExternalNetwork/nowhere does not exist")
    with pytest.raises(UserError):
        parse_documents(TWO.replace("external: {network: public}", "external: [{network: public}]"))


def test_external_network_in_use_cannot_be_removed_from_a_router():
    (problem,) = refused(applied(NETWORKS, TWO, BEHIND, FLOATING), ONE)
    assert (
        "FloatingIP/f2: Port/vm2 is behind Router/r1, which is connected to 'public', not to 'partner'"
        in problem.message
    )
    routed = TWO.replace("further:", "routes: [{to: 10.50.0.0/16, via: 10.9.0.254}], further:")
    inventory = applied(NETWORKS, routed)
    assert ("10.50.0.0/16", "10.9.0.254") in columns(
        rows(inventory, "Router", "r1", "Logical_Router_Static_Route"), "ip_prefix", "nexthop"
    )
    without = routed.replace(", further: [{network: partner}]", "")
    (problem,) = refused(inventory, without)
    assert "next hop 10.9.0.254 is unreachable" in problem.message
