"""Attached ports: port security, which interfaces may be attached, and how changes affect workloads."""

from dataclasses import replace
from ipaddress import ip_address, ip_network

import pytest
from tests.core.samples import BLUE, CONTEXT, PUBLIC, R1, VM1, VM2, declared

from ovenbird.model.cluster import Host, Role
from ovenbird.model.manifests.documents import Document
from ovenbird.model.objects.kinds import Declared, Network, Port, Route, Router
from ovenbird.plan.admission.workloads import PortLocation, manual_change_warnings, misplaced_ports
from ovenbird.plan.chassis.attaching import why_not_interface
from ovenbird.plan.northbound.compile import compile_object
from ovenbird.plan.northbound.dirty import dirty
from ovenbird.plan.objects.change import change_of
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.objects.port_settings import PortSettings, declared_settings
from ovenbird.plan.status.realised import ChassisFacts, Realised, SouthboundFacts, evaluate_realised

BLUE6 = declared("blue", Network(cidr="192.168.1.0/24", cidr6="fd00:1::/64", router="r1"))
VM1_6 = "fd00:1::800:ff:fe00:11"
HOST = Host(
    name="h1",
    address="10.0.0.1",
    roles=frozenset({Role.COMPUTE}),
    uplinks={"ext": "eth1"},
    underlay_interface="eth0",
)


def routed(*routes: tuple[str, str]) -> Declared:
    return replace(R1, spec=Router(routes=tuple(Route(to=to, via=via) for to, via in routes)))


def security(*objects: Declared, port: Declared = VM1) -> list[str]:
    """Return the addresses and prefixes that port security allows for a port."""
    row = next(row for row in compile_object(port.key, Inventory(objects), CONTEXT))
    (only,) = row.columns["port_security"]
    return str(only).split()[1:]


def test_next_hop_may_forward_exactly_the_routed_prefixes():
    router = routed(("10.20.0.0/16", "192.168.1.11"), ("10.30.0.0/16", "192.168.1.12"), ("2001:db8:7::/48", VM1_6))
    assert security(router, BLUE6, VM1) == ["192.168.1.11", VM1_6, "10.20.0.0/16", "2001:db8:7::/48"]
    assert security(R1, BLUE6, VM1) == ["192.168.1.11", VM1_6]


def test_default_route_does_not_allow_spoofing_neighbors():
    router = routed(("0.0.0.0/0", "192.168.1.11"), ("::/0", VM1_6))
    prefixes = [ip_network(text) for text in security(router, BLUE6, VM1)[2:]]

    def passes(address: str) -> bool:
        return any(ip_address(address) in prefix for prefix in prefixes)

    assert [passes(each) for each in ("8.8.8.8", "192.168.2.1", "2001:db8::1", "fd00:2::1")] == [True] * 4
    assert [passes(each) for each in ("192.168.1.1", "192.168.1.12", "fd00:1::1", "fe80::1")] == [False] * 4


def test_port_without_port_security_receives_unknown_destinations():
    row = next(row for row in compile_object(VM2.key, Inventory([R1, BLUE, VM2]), CONTEXT))
    assert row.columns["addresses"] == {"0a:00:00:00:00:12 192.168.1.12", "unknown"}
    assert row.columns["port_security"] == frozenset()


@pytest.mark.parametrize("via", ["192.168.1.11", VM1_6])
def test_changed_route_dirties_its_next_hop_ports(via: str):
    to = "2001:db8:7::/48" if ":" in via else "10.20.0.0/16"
    before, after = Inventory([R1, BLUE6, VM1, VM2]), Inventory([routed((to, via)), BLUE6, VM1, VM2])
    for old, new in ((before, after), (after, before)):
        assert VM1.key in dirty([R1.key], old, new)
        assert VM2.key not in dirty([R1.key], old, new)
    away = Inventory([routed((to, via)), declared("blue", BLUE6.spec.model_copy(update={"router": None})), VM1, VM2])
    assert VM1.key in dirty([BLUE6.key], after, away)


@pytest.mark.parametrize(
    ("name", "why"),
    [
        ("tap7", ""),
        ("veth1.100@if3", ""),
        ("eth0", "interface eth0 has the cluster address of h1"),
        ("eth1", "interface eth1 is h1's uplink to ext"),
        ("br-ext", "br-ext is one of Ovenbird's own bridges"),
        *((odd, f"{odd!r} is not a valid interface name") for odd in ("", "../eth0", "a b", "tap7\n", "-a", "x" * 16)),
        (None, "None is not a valid interface name"),
    ],
)
def test_which_interfaces_may_be_attached(name: object, why: str):
    assert why_not_interface(name, HOST) == why


def test_port_cannot_move_to_a_network_that_its_host_cannot_reach():
    racks = declared("racks", Network(cidr="192.168.9.0/24", physnet="racks", vlan=9))
    moved = replace(VM1, spec=Port(network="racks"))
    old, new = Inventory([PUBLIC, R1, BLUE, racks, VM1]), Inventory([PUBLIC, R1, BLUE, racks, moved])
    there, document = PortLocation(host=HOST, node="h1", interface=""), Document("Port", "vm1", moved.spec, line=3)
    (problem,) = misplaced_ports([change_of(VM1.key, VM1, moved)], [document], {"vm1": there}.get, new)
    assert problem.message.startswith("is attached to h1, where it would no longer work: h1 has no uplink to racks")
    assert not list(misplaced_ports([change_of(VM1.key, VM1, VM1)], [document], {"vm1": there}.get, old))


def test_changed_network_warns_about_machines_to_reconfigure():
    wider = declared("blue", Network(cidr="192.168.1.0/24", router="r1", gateway="192.168.1.254", mtu=1400))
    old, new = Inventory([R1, BLUE, VM1, VM2]), Inventory([R1, wider, VM1, VM2])
    where = {
        "vm1": PortLocation(host=HOST, node="h1", interface="tap7"),
        "vm2": PortLocation(host=HOST, node="h1", interface=""),
    }
    (warning,) = manual_change_warnings([change_of(BLUE.key, BLUE, wider)], where.get, old, new, 1500)
    assert (warning.kind, warning.name) == BLUE.key
    assert warning.message == (
        "the machine behind tap7 on h1 (Port/vm1) needs the gateway 192.168.1.254 (currently 192.168.1.1), the "
        "MTU 1400 (currently 1442)"
    )


def test_settings_round_trip_and_invalid_ones_are_none():
    settings = declared_settings("vm1", Inventory([R1, BLUE, VM1]), 1500)
    assert settings == PortSettings(
        network="blue", mac=VM1.assigned.mac, address="192.168.1.11/24", gateway="192.168.1.1", mtu=1442, prefix6=""
    )
    assert PortSettings.from_json(settings.to_json()) == settings
    for odd in (None, [], {}, {**settings.to_json(), "mtu": "x"}, {**settings.to_json(), "mac": 7}):
        assert PortSettings.from_json(odd) is None
    assert declared_settings("vm9", Inventory([R1, BLUE]), 1500) is None


def test_chassis_is_not_realised_while_a_workload_lags():
    def state(**known: object) -> Realised:
        facts = ChassisFacts(name="n1", registered=True, nb_cfg=5, workloads_behind=("vm1 lacks something",), **known)
        verdict = evaluate_realised(5, SouthboundFacts(sb_cfg=5, waiting_s=1), [facts])
        assert verdict.chassis[0].detail.startswith("vm1 lacks something")
        return verdict.state

    assert state(heartbeat_age_s=1.0) is Realised.LAGGING
    assert state() is Realised.LAGGING
    assert state(heartbeat_age_s=60.0) is Realised.DEAD
