"""Which gateway ports the controller finds, declared and foreign, and which next hops are probed for them."""

from dataclasses import replace

import pytest
from tests.core.gateways.control_room import PUBLIC, ControlRoom, declared_router, foreign_port, gateway_list
from tests.core.samples import declared

from ovenbird.model.cluster import ChassisNames, Host
from ovenbird.model.objects.kinds import Network, Route, Router, RouterExternal
from ovenbird.plan.gateways.foreign import lists
from ovenbird.plan.gateways.foreign.lists import ForeignPort, GatewayList, Member
from ovenbird.plan.gateways.foreign.states import probed_next_hops
from ovenbird.plan.gateways.health.loss import Path, paths
from ovenbird.plan.gateways.ports import DeclaredPort, read_ports
from ovenbird.plan.gateways.requirements import Requirements, RouterNeed
from ovenbird.plan.gateways.routes.next_hops import Hop, hops_to_probe, requirements_of
from ovenbird.plan.gateways.values import Failback
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.objects.rows import OWNER

IPV4, IPV6, VIA_7 = "next hop of public", "next hop of public by IPv6", "route via 192.0.2.7 in public"
DUAL = PUBLIC.spec.model_copy(update={"cidr6": "2001:db8::/64", "gateway6": "2001:db8::fe"})


def test_gateways_probe_the_upstream_routers_and_the_next_hops_of_routers_in_the_network():
    networks = {
        "public": {"cidr": "192.0.2.0/24", "gateway": "192.0.2.254", "cidr6": "2001:db8::/64", "gateway6": "fe80::1"},
        "second": {"cidr": "198.51.100.0/24", "vlan": 7, "mtu": 9000},
    }
    vias = "192.0.2.7", "2001:db8::7", "198.51.100.7", "10.0.0.7", "fd00::7", "malformed"
    routers = [
        {
            "external": {"network": "public"},
            "further": [{"network": "second"}],
            "routes": [{"via": via} for via in vias],
        },
        {"external": None, "routes": [{"via": "192.0.2.8"}, {}]},
    ]
    upstream = Hop(network="public", cidr="192.0.2.0/24", address="192.0.2.254", vlan=0, is_upstream=True, mtu=1500)
    assert hops_to_probe(networks, routers) == {
        IPV4: upstream,
        IPV6: replace(upstream, address="fe80::1"),
        VIA_7: replace(upstream, address="192.0.2.7", is_upstream=False),
        "route via 2001:db8::7 in public": replace(upstream, address="2001:db8::7", is_upstream=False),
        "route via 198.51.100.7 in second": Hop(
            network="second", cidr="198.51.100.0/24", address="198.51.100.7", vlan=7, is_upstream=False, mtu=9000
        ),
    }


@pytest.mark.parametrize(
    ("first_network", "to", "next_hops", "routes"),
    [
        ("public", "10.0.0.0/8", {IPV4, IPV6}, {VIA_7}),
        ("public", "0.0.0.0/0", {VIA_7, IPV6}, set()),
        ("another", "0.0.0.0/0", {VIA_7, IPV4, IPV6}, set()),
    ],
)
def test_declared_default_route_replaces_the_upstream_router_of_the_first_network(first_network, to, next_hops, routes):
    router = Router(external=RouterExternal(network=first_network), routes=(Route(to=to, via="192.0.2.7"),))
    expected = Requirements(physnets={"ext", "racks"}, next_hops=next_hops, routes=routes)
    assert requirements_of(router, "public", DUAL, frozenset({"racks"})) == expected


@pytest.mark.parametrize(
    ("networks", "next_hops"),
    [(("192.0.2.9/24", "2001:db8::9/64"), {IPV4, IPV6}), (("2001:db8::9/64",), {IPV6}), (("10.0.0.9/24",), set())],
)
def test_foreign_router_needs_the_upstream_routers_of_the_declared_network_that_it_is_in(networks, next_hops):
    elsewhere = declared("elsewhere", DUAL.model_copy(update={"physnet": "other"}))
    port = foreign_port("r", gateway_list("list", ["g1"]), networks=networks)
    assert probed_next_hops(port, Inventory([elsewhere, declared("public", DUAL)])) == next_hops


def test_gateway_port_has_the_settings_of_its_router():
    internal = declared("internal", Router())
    orphan = declared("orphan", Router(external=RouterExternal(network="deleted")), mac="mac")
    router = declared_router("r", mode="gateway-router", count=2, zones=("east",), failback_delay_s=5)
    rack = declared("rack", Network(cidr="10.0.7.0/24", router="r", physnet="ext", vlan=7))
    overlay = declared("overlay", Network(cidr="10.0.8.0/24", router="r"))
    inventory = Inventory([PUBLIC, internal, orphan, router, rack, overlay])
    requirements = Requirements(physnets=frozenset({"ext"}), next_hops=frozenset({IPV4}))
    need = RouterNeed(
        name="r", physnet="ext", count=2, zones={"east"}, inward={"ext"}, pinned=True, requirements=requirements
    )
    assert read_ports(inventory, {}, manages_foreign=False).declared == {
        "r": DeclaredPort(need=need, mode="gateway-router", failback=Failback.DELAYED, delay_s=5, vlans={"ext:7"})
    }


def test_ports_that_share_an_order_are_judged_by_one_path():
    routes = (Route(to="10.0.0.0/8", via="192.0.2.7"),)
    rack = declared("rack", Network(cidr="10.0.7.0/24", router="a", physnet="ext", vlan=7))
    shared = declared_router("a", routes, mode="shared"), declared_router("b", mode="shared")
    room = ControlRoom(*shared, rack, foreign=[foreign_port("f", gateway_list("list", ["g2"]))])
    need = Requirements(physnets={"ext"}, next_hops={IPV4})
    both = Path(
        need=replace(need, routes={VIA_7}),
        gateways={"g1", "g2"},
        senders={"n1"},
        vlans={"ext:7"},
        macs={"mac of a", "mac of b"},
    )
    foreign = Path(need=need, gateways={"g2"}, senders={"n1"}, macs={"mac of f"})
    assert paths(room.snapshot()) == {"a": both, "b": both, "f": foreign}


NAMES = ChassisNames([Host(name="g1", address="", roles=frozenset(), chassis="id-1")])


def row(name, **columns):
    return {"name": name, "external_ids": {}, "options": {}, **columns}


def router_port(name, **columns):
    addressing = {"mac": "FA:16:3E:00:00:01", "networks": {"2001:db8::9/64", "192.0.2.9/24"}}
    return row(name, **{"gateway_chassis": {"m1", "m2", "unread"}, "ha_chassis_group": None, **addressing, **columns})


def read(routers, ports, taken=()):
    tables = {
        "Logical_Router": dict(enumerate(routers)),
        "Logical_Router_Port": {port["name"]: port for port in ports},
        "Gateway_Chassis": {
            "m1": row("", chassis_name="ovenbird-vacant-id-1", priority=1, external_ids={"ovenbird-priority": "9:1"}),
            "m2": row("", chassis_name="g2", priority=2),
        },
        "HA_Chassis_Group": {"group": row("incus-net1", ha_chassis={"h1"})},
        "HA_Chassis": {"h1": row("", chassis_name="id-1", priority=5)},
    }
    physnets = {f"cr-{port['name']}": "ext" for port in ports if port["name"] != "overlay"}
    return lists.foreign_ports(tables, physnets, NAMES, taken)


def test_neutrons_router_is_read_with_all_names_that_a_user_may_know():
    router = row("neutron-1234", ports={"lrp", "unread"}, external_ids={"neutron:router_name": "edge"})
    (port,) = read([router], [router_port("lrp")]).values()
    members = (
        Member(
            table="Gateway_Chassis", uuid="m1", host="g1", chassis_name="ovenbird-vacant-id-1", priority=1, mark="9:1"
        ),
        Member(table="Gateway_Chassis", uuid="m2", host="g2", chassis_name="g2", priority=2),
    )
    assert port == ForeignPort(
        name="neutron-1234",
        router="neutron-1234",
        label="edge",
        port="lrp",
        mac="fa:16:3e:00:00:01",
        networks=("192.0.2.9/24", "2001:db8::9/64"),
        physnet="ext",
        gateways=GatewayList(
            uuid="lrp", table="Logical_Router_Port", column="gateway_chassis", sb_name="lrp", members=members
        ),
    )
    assert (port.gateways.order, port.gateways.owner_order, port.is_edited) == (("g2",), ("g1", "g2"), True)
    assert all(map(port.is_named, ["neutron-1234", "1234", "edge", "lrp"]))
    assert not any(map(replace(port, label="").is_named, ["", "edge"]))


def test_port_is_named_after_its_router_only_if_that_is_unambiguous():
    routers = [
        row("two", ports={"a", "b"}),
        row("declared", ports={"c"}),
        row("", ports={"d"}),
        row("one", ports={"e"}),
    ]
    ports = [*(router_port(name, ha_chassis_group="group") for name in "ac"), *map(router_port, "bde")]
    read_back = read(routers, ports, taken=["declared"])
    assert [(name, port.label, port.gateways.sb_name, port.is_shared) for name, port in read_back.items()] == [
        ("/d", "", "d", False),
        ("declared/c", "", "incus-net1", True),
        ("one", "", "e", False),
        ("two/a", "", "incus-net1", True),
        ("two/b", "", "b", False),
    ]


@pytest.mark.parametrize(
    ("router", "port"),
    [
        pytest.param({"external_ids": {OWNER: "Router/r"}}, router_port("lrp"), id="declared"),
        pytest.param({"options": {"chassis": "g1"}}, router_port("lrp"), id="a gateway router"),
        pytest.param({}, router_port("lrp", external_ids={OWNER: "Router/r"}), id="Ovenbird's list"),
        pytest.param({}, router_port("lrp", gateway_chassis=set()), id="no list"),
        pytest.param({}, router_port("overlay"), id="on no physical network"),
    ],
)
def test_other_ports_are_not_foreign_gateway_ports(router, port):
    assert read([row("r", ports={port["name"]}, **router)], [port]) == {}
