"""Compilation: the rows of each kind, and the OVN pitfalls that they must avoid."""

import uuid
from dataclasses import replace

import pytest
from tests.core.northbound.compile_support import only, rows_of
from tests.core.samples import BLUE, CONTEXT, FIP1, PUBLIC, R1, SAMPLE, VM1, VM2, WEB, declared

from ovenbird.model.objects.kinds import (
    BalancedPort,
    Declared,
    ExternalNetwork,
    Key,
    LoadBalancer,
    Network,
    Port,
    Route,
    Router,
    RouterExternal,
    Target,
)
from ovenbird.plan.northbound.compile import compile_object
from ovenbird.plan.northbound.view import WATCHED_COLUMNS, ActualRow
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.objects.rows import NAMESPACE, OWNER, PREFERRED_KEY, NbRow, Placement, row_uuid

COPP = ["Copp", "Meter", "Meter_Band"]


def tables(rows: list[NbRow]) -> list[str]:
    return [row.table for row in rows]


def test_row_uuid_is_uuid5():
    for identity in ("a", "Network/blue", "ü" * 40):
        assert row_uuid("NAT", identity) == str(uuid.uuid5(NAMESPACE, f"NAT:{identity}"))


def test_every_row_has_an_owner_tag_a_valid_parent_and_monitored_columns():
    inventory = Inventory(SAMPLE)
    rows = [row for item in SAMPLE for row in compile_object(item.key, inventory, CONTEXT)]
    assert len({row.uuid for row in rows}) == len(rows)
    by_uuid = {row.uuid: row for row in rows}
    for row in rows:
        assert ActualRow(row.table, row.uuid, row.columns).owner == row.owner
        tags = dict(row.columns.get("external_ids", {OWNER: str(row.owner)}))
        preferred = tags.pop(PREFERRED_KEY, None)
        assert preferred == ("gw1" if row.table == "HA_Chassis_Group" else None)
        assert tags == {OWNER: str(row.owner)}
        assert row.columns.keys() <= set(WATCHED_COLUMNS[row.table])
        if row.parent:
            assert by_uuid[row.parent.uuid].table == row.parent.table
            assert row.parent.column in WATCHED_COLUMNS[row.parent.table]
    names = [row.columns["name"] for row in rows if row.table.endswith("_Port")]
    assert len(set(names)) == len(names)


def test_external_network_with_and_without_vlan():
    rows = rows_of(PUBLIC, key=PUBLIC.key)
    localnet = only(rows, "Logical_Switch_Port", type="localnet")
    assert localnet.columns["options"] == {"network_name": "ext"}
    assert localnet.columns["addresses"] == {"unknown"}
    assert localnet.columns["tag"] is None
    tagged = declared("public", ExternalNetwork(physnet="ext", cidr="172.16.0.0/24", vlan=42))
    vlan = only(rows_of(tagged, key=tagged.key), "Logical_Switch_Port")
    assert (vlan.columns["tag"], vlan.columns["tag_request"]) == (42, 42)
    assert vlan.uuid == localnet.uuid


def test_network_without_router_has_dhcp_without_router_option():
    alone = declared("alone", Network(cidr="10.0.0.0/24"))
    rows = rows_of(alone, key=alone.key)
    assert tables(rows) == ["Logical_Switch", "DHCP_Options", "Logical_Switch_Port", "Port_Group", "ACL", "ACL"]
    options = rows[1].columns["options"]
    assert "router" not in options
    assert (options["server_id"], options["classless_static_route"]) == ("169.254.26.26", "{169.254.26.26/32,0.0.0.0}")
    assert options["mtu"] == "1442"


def test_network_without_dhcp_has_no_options_row_and_its_ports_refer_to_none():
    quiet = declared("blue", Network(cidr="192.168.1.0/24", dhcp=False))
    assert tables(rows_of(quiet, key=quiet.key)) == ["Logical_Switch"]
    assert only(rows_of(quiet, VM1, key=VM1.key), "Logical_Switch_Port").columns["dhcpv4_options"] is None


def test_network_on_router_has_ports_dhcp_and_snat():
    rows = rows_of(*SAMPLE, key=BLUE.key)
    port = only(rows, "Logical_Router_Port", name="r1_blue")
    assert port.columns["networks"] == {"192.168.1.1/24"}
    peer = only(rows, "Logical_Switch_Port")
    assert (peer.columns["type"], peer.columns["addresses"]) == ("router", {"router"})
    assert peer.columns["options"] == {"router-port": "r1_blue"}
    dhcp = only(rows, "DHCP_Options", cidr="192.168.1.0/24")
    assert dhcp.columns["options"]["router"] == "192.168.1.1"
    assert dhcp.columns["options"]["server_mac"] == port.columns["mac"]
    assert dhcp.columns["options"]["dns_server"] == "{10.9.9.9, 10.9.9.8}"
    snat = only(rows, "NAT", type="snat")
    assert (snat.columns["external_ip"], snat.columns["logical_ip"]) == ("172.16.0.1", "192.168.1.0/24")


@pytest.mark.parametrize("external", [None, RouterExternal(network="public", snat=False)])
def test_no_snat_unless_the_router_translates(external: RouterExternal | None):
    router = declared("r1", Router(external=external), address="172.16.0.1" if external else "")
    assert "NAT" not in tables(rows_of(PUBLIC, router, BLUE, key=BLUE.key))


def test_router_and_network_with_the_same_name_have_distinct_port_names():
    router = declared("blue", Router())
    network = declared("blue", Network(cidr="192.168.1.0/24", router="blue"))
    rows = rows_of(router, network, key=network.key)
    assert only(rows, "Logical_Router_Port").columns["name"] != only(rows, "Logical_Switch_Port").columns["name"]


def test_external_port_is_a_distributed_gateway_port():
    rows = rows_of(*SAMPLE, key=R1.key)
    group = only(rows, "HA_Chassis_Group", name="r1")
    members = [row for row in rows if row.table == "HA_Chassis"]
    assert [(row.columns["chassis_name"], row.columns["priority"]) for row in members] == [("gw1", 100), ("gw2", 90)]
    assert all(row.parent and row.parent.uuid == group.uuid for row in members)
    port = only(rows, "Logical_Router_Port", name="r1_public")
    assert port.columns["ha_chassis_group"] == group.uuid
    assert port.columns["networks"] == {"172.16.0.1/24"}
    assert port.columns["mac"] == "0a:00:00:00:00:01"
    peer = only(rows, "Logical_Switch_Port")
    assert peer.columns["options"] == {"router-port": "r1_public", "nat-addresses": "router"}
    route = only(rows, "Logical_Router_Static_Route")
    assert (route.columns["ip_prefix"], route.columns["nexthop"]) == ("0.0.0.0/0", "172.16.0.254")
    assert route.columns["output_port"] == "r1_public"
    router = only(rows, "Logical_Router")
    assert "chassis" not in router.columns["options"], "options:chassis makes ovn-northd skip the gateway port"


def test_no_gateway_port_without_gateways():
    rows = rows_of(*SAMPLE, key=R1.key, context=replace(CONTEXT, placement=Placement()))
    assert tables(rows) == ["Load_Balancer_Group", "Logical_Router", "Logical_Router_Policy", *COPP]


def test_declared_default_route_replaces_the_implied_one():
    spec = Router(external=RouterExternal(network="public"), routes=(Route(to="0.0.0.0/0", via="172.16.0.253"),))
    rows = rows_of(PUBLIC, declared("r1", spec, address="172.16.0.1"), key=R1.key)
    assert only(rows, "Logical_Router_Static_Route").columns["nexthop"] == "172.16.0.253"


def test_routes_with_different_next_hops_are_different_rows():
    routes = (Route(to="10.0.0.0/8", via="192.168.1.5"), Route(to="10.0.0.0/8", via="192.168.1.6"))
    rows = rows_of(declared("r1", Router(routes=routes)), key=R1.key)
    assert len({row.uuid for row in rows if row.table == "Logical_Router_Static_Route"}) == 2


@pytest.mark.parametrize(
    ("underlay", "external_mtu", "network_mtu", "advertised", "external_check", "internal_check"),
    [
        (1500, 1500, None, "1442", "1442", None),  # large inbound packets do not fit the tunnel
        (1558, 1500, None, "1500", None, None),  # the underlay is large enough, so no check is needed
        (
            9000,
            1500,
            None,
            "8942",
            "1500",
            None,
        ),  # jumbo underlay: large outbound packets do not fit the provider network
        (1500, 1400, None, "1442", "1400", None),
        (1500, 1500, 1400, "1400", "1442", "1400"),  # a small network needs its own check
        (1500, 1500, 9000, "1442", "1442", None),  # capped at the tunnel MTU
    ],
)
def test_mtu(*, underlay, external_mtu, network_mtu, advertised, external_check, internal_check):
    public = declared("public", ExternalNetwork(physnet="ext", cidr="172.16.0.0/24", mtu=external_mtu))
    blue = declared("blue", Network(cidr="192.168.1.0/24", router="r1", mtu=network_mtu))
    context = replace(CONTEXT, underlay_mtu=underlay)
    network = rows_of(public, R1, blue, key=blue.key, context=context)
    router = rows_of(public, R1, blue, key=R1.key, context=context)
    assert only(network, "DHCP_Options").columns["options"]["mtu"] == advertised
    assert only(router, "Logical_Router_Port").columns["options"].get("gateway_mtu") == external_check
    assert only(network, "Logical_Router_Port").columns["options"].get("gateway_mtu") == internal_check


def test_port_security_is_optional():
    first = only(rows_of(*SAMPLE, key=VM1.key), "Logical_Switch_Port", name="vm1")
    assert first.columns["addresses"] == first.columns["port_security"] == {"0a:00:00:00:00:11 192.168.1.11"}
    second = only(rows_of(*SAMPLE, key=VM2.key), "Logical_Switch_Port", name="vm2")
    assert second.columns["port_security"] == frozenset()


def test_duplicate_host_is_listed_once():
    for hosts, options in (
        (("h1", "h1"), {"requested-chassis": "h1"}),
        (("h1", "h2"), {"requested-chassis": "h1,h2", "activation-strategy": "rarp"}),
    ):
        port = replace(VM1, spec=VM1.spec.model_copy(update={"hosts": hosts}))
        inventory = Inventory([each for each in SAMPLE if each.key != VM1.key] + [port])
        (row,) = [row for row in compile_object(VM1.key, inventory, CONTEXT) if row.table == "Logical_Switch_Port"]
        assert row.columns["options"] == options


def test_load_balancer_is_in_a_group_shared_by_its_router_and_networks():
    row = only(rows_of(*SAMPLE, key=WEB.key), "Load_Balancer")
    assert row.columns["vips"] == {
        "172.16.0.150:80": "192.168.1.12:8080,192.168.1.12:8081",
        "172.16.0.150:443": "192.168.1.12:443",
    }
    assert (row.columns["protocol"], row.columns["options"], row.columns["selection_fields"]) == ("tcp", {}, set())
    group = only(rows_of(*SAMPLE, key=R1.key), "Load_Balancer_Group")
    assert row.parent
    assert row.parent.uuid == group.uuid
    shared = {"load_balancer_group": {group.uuid}}
    assert only(rows_of(*SAMPLE, key=R1.key), "Logical_Router").members == shared
    assert only(rows_of(*SAMPLE, key=BLUE.key), "Logical_Switch").members == shared


def test_udp_load_balancer_flushes_conntrack_and_affinity_selects_by_client():
    spec = WEB.spec.model_copy(update={"protocol": "udp", "affinity": "client"})
    row = only(rows_of(*SAMPLE[:-1], replace(WEB, spec=spec), key=WEB.key), "Load_Balancer")
    assert row.columns["protocol"] == "udp"
    assert row.columns["options"] == {"ct_flush": "true"}
    assert row.columns["selection_fields"] == {"ip_src", "ip_dst"}


def test_unreachable_targets_are_omitted():
    r2 = declared("r2", Router(external=RouterExternal(network="public")), address="172.16.0.2")
    green = declared("green", Network(cidr="192.168.1.0/24", router="r2"))
    there = declared("there", Port(network="green"), address="192.168.1.30")
    unassigned = declared("waiting", Port(network="blue"))
    targets = tuple(Target(port=name) for name in ("waiting", "vm1", "there", "nowhere"))
    web = replace(WEB, spec=LoadBalancer(network="public", ports=(BalancedPort(port=80, targets=targets),)))
    row = only(rows_of(*SAMPLE[:-1], r2, green, there, unassigned, web, key=web.key), "Load_Balancer")
    assert row.columns["vips"] == {"172.16.0.150:80": "192.168.1.11:80"}


@pytest.mark.parametrize("missing", [PUBLIC, R1, BLUE, VM1])
def test_missing_references_never_fail(missing: Declared):
    left = [item for item in SAMPLE if item is not missing]
    for item in SAMPLE:
        rows = rows_of(*left, key=item.key)
        assert bool(rows) == (item in left and (item.key, missing) not in DEPENDENTS), item.key


DEPENDENTS = {(FIP1.key, R1), (FIP1.key, BLUE), (FIP1.key, VM1), (Key("FloatingIP", "fip2"), R1)} | {
    (Key("FloatingIP", "fip2"), BLUE),
    (VM1.key, BLUE),
    (VM2.key, BLUE),
    (WEB.key, R1),
    (WEB.key, BLUE),
}


def test_object_without_an_address_has_no_rows():
    port = declared("vm9", Port(network="blue"))
    assert rows_of(BLUE, port, key=port.key) == []
