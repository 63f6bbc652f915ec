"""Converting ovn-trace output to a path of declared objects. The samples are from OVN 23.03 and newer."""

from dataclasses import replace

import pytest
from tests.core.samples import BLUE, FIP1, PUBLIC, R1, VM1, VM2, declared
from tests.core.samples import WEB as BALANCER

from ovenbird.model.errors import UserError
from ovenbird.model.objects.kinds import ExternalNetwork, Key, Network, Port, Router, SecurityGroup
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.trace.endpoints import Endpoint, resolve_source, resolve_target
from ovenbird.plan.trace.flow import DropReason, Flow, Protocol, flow_of
from ovenbird.plan.trace.output import Step, parse_trace
from ovenbird.plan.trace.path import Bindings, TraceResult, bindings_of, packet_path

GROUP = declared(
    "web-servers",
    SecurityGroup.model_validate({"in": [{"protocol": "tcp", "ports": [80, "8000-8010"], "from_groups": ["ops"]}]}),
)
WEB = declared(
    "web", Port(network="blue", security_groups=("web-servers",)), address="192.168.1.20", mac="0a:00:00:00:00:20"
)
FAR = declared("far", Port(network="elsewhere"), address="192.168.1.12", mac="0a:00:00:00:00:30")
ELSEWHERE = declared("elsewhere", Network(cidr="192.168.1.0/24"))
VIEW = Inventory([PUBLIC, R1, BLUE, VM1, VM2, FIP1, GROUP, WEB, FAR, ELSEWHERE])

DROPPED_23_03 = """
ingress(dp="blue", inport="vm1")
--------------------------------
 0. ls_in_check_port_sec (northd.c:8432): 1, priority 50, uuid 4bdb38fc
    reg0[15] = check_in_port_sec();
    next;
25. ls_in_l2_lkup (northd.c:9122): eth.dst == 0a:00:00:00:00:20, priority 50, uuid 99fd6185
    outport = "web";
    output;

egress(dp="blue", inport="vm1", outport="web")
----------------------------------------------
 4. ls_out_acl (northd.c:6543): reg0[9] == 1 && (outport == @sg_web_servers && ip), priority 2001, uuid 2dcee94a
    drop;
"""
DROPPED_LATER = (
    DROPPED_23_03.partition(" 4. ls_out_acl")[0]
    + """
 4. ls_out_acl_eval (northd.c:7110): reg0[9] == 1 && (outport == @sg_web_servers && ip), priority 2001, uuid a5ef1b64
    reg8[17] = 1;
    next;
 5. ls_out_acl_action (northd.c:7281): reg8[17] == 1, priority 1000, uuid ad679ab9
    reg8[16] = 0;
    reg8[17] = 0;
"""
)
TO_WEB = Flow(
    inport="vm1", from_mac="", to_mac="", source="192.168.1.11", target="192.168.1.20", protocol=Protocol("tcp", 22)
)


@pytest.mark.parametrize("text", [DROPPED_23_03, DROPPED_LATER])
def test_acl_drop_names_the_group_and_its_rules(text: str) -> None:
    steps = parse_trace(text)
    assert bindings_of(steps) == {"vm1", "web"}
    path = packet_path(steps, TO_WEB, Bindings({"vm1": "n1", "web": "n2"}), VIEW)
    assert path.verdict is TraceResult.DROPPED
    assert path.why == DropReason(
        "security_group",
        "no rule of SecurityGroup/web-servers allows Port/web to receive tcp 22 from 192.168.1.11: the port may "
        "receive tcp 80, 8000-8010 with ops",
        "to allow it, add the rule {protocol: tcp, ports: [22]} to `in` of the group",
    )
    assert [(hop.name, hop.host) for hop in path.hops] == [("Port/vm1", "n1"), ("Network/blue", "n1")]


def test_hint_for_an_outbound_drop_names_a_group_that_already_restricts_outbound_traffic() -> None:
    """A first `out` rule in another group would cut off all other ports of that group."""
    closed = declared("closed", SecurityGroup.model_validate({"out": "none"}))
    sender = replace(VM1, spec=Port(network="blue", security_groups=("web-servers", "closed")))
    step = Step("blue", "vm1", "", "ls_in_acl", "inport == @sg_closed && ip", ("drop;",))
    why = packet_path([step], TO_WEB, Bindings({}), Inventory([BLUE, GROUP, closed, sender])).why
    assert why.hint == "to allow it, add the rule {protocol: tcp, ports: [22]} to `out` of SecurityGroup/closed"


@pytest.mark.parametrize(
    ("network", "leaving", "unresolved"), [("public", "no_target", "no_target"), ("other", None, "not_learnt")]
)
def test_load_balancer_is_not_blamed_for_a_packet_in_another_external_network(network, leaving, unresolved) -> None:
    other = declared("other", ExternalNetwork(physnet="ext", vlan=7, cidr="10.7.0.0/24"))
    view = Inventory([PUBLIC, other, R1, BLUE, VM1, VM2, BALANCER])
    flow = replace(TO_WEB, target=BALANCER.assigned.address, protocol=Protocol("tcp", BALANCER.spec.ports[0].port))
    output = f'/* output to "{network}_localnet", type "localnet" */'
    left = Step(network, "", f"{network}_localnet", "ls_out_apply_port_sec", "1", ("output;", output))
    asked = Step("r2", "r2_red", f"r2_{network}", "lr_in_arp_request", "eth.dst == 00:00:00:00:00:00", ("arp { };",))
    reasons = [packet_path([step], flow, Bindings({}), view).why for step in (left, asked)]
    assert [why and why.rule for why in reasons] == [leaving, unresolved]


def test_virtual_ip_without_a_holder_is_named_if_it_is_the_target_of_a_load_balancer() -> None:
    virtual = declared("vip", Port(network="blue", holders=("vm2",)), address="192.168.1.50")
    steps = [
        Step("blue", "vm1", "", "ls_in_lb", "ct.new", ("ct_lb_mark(backends=192.168.1.12:80,192.168.1.50:80);",)),
        Step("r1", "r1_blue", "r1_blue", "lr_in_arp_request", "eth.dst == 00:00:00:00:00:00", ("arp { };",)),
    ]
    view = Inventory([PUBLIC, R1, BLUE, VM1, VM2, virtual])
    why = packet_path(steps, replace(TO_WEB, target="192.168.1.80"), Bindings({}), view).why
    assert (why.rule, why.message) == ("not_attached", "no workload holds the virtual IP Port/vip")


def test_address_in_an_external_network_is_external_although_a_wider_prefix_is_routed_to_a_workload() -> None:
    spec = Router(external={"network": "public"}, routes=[{"to": "172.16.0.0/12", "via": VM1.assigned.address}])
    view = Inventory([PUBLIC, replace(R1, spec=spec), BLUE, VM1])
    assert [resolve_source(each, view).key for each in ("172.16.0.254", "172.17.0.9")] == [None, VM1.key]


def test_foreign_acl_is_not_attributed_to_a_group() -> None:
    text = DROPPED_23_03.replace("@sg_web_servers && ip", '"web" && tcp.dst == 22')
    why = packet_path(parse_trace(text), TO_WEB, Bindings({"vm1": "n1", "web": "n2"}), VIEW).why
    assert why is not None
    assert (why.rule, "tcp.dst == 22" in why.message) == ("foreign_acl", True)


def test_a_dead_host_drops_a_packet_before_a_later_rule_does() -> None:
    places = Bindings({"vm1": "n1", "web": "n2"}, away={"n1": "no heartbeat for 30 s"})
    path = packet_path(parse_trace(DROPPED_23_03), TO_WEB, places, VIEW)
    assert path.why is not None
    assert (path.why.rule, len(path.hops)) == ("host_dead", 1)


def test_empty_trace_is_not_reported_as_delivered() -> None:
    assert packet_path([], TO_WEB, Bindings({}), VIEW).verdict is TraceResult.DROPPED


def test_address_resolves_in_the_network_of_the_sender() -> None:
    """vm2 and far have the same address in unconnected networks."""
    vm1 = resolve_source("vm1", VIEW)
    assert resolve_target("192.168.1.12", vm1, VIEW) == Endpoint(Key("Port", "vm2"), "192.168.1.12")
    stop = flow_of(vm1, resolve_target("far", vm1, VIEW), Protocol(), VIEW)
    assert isinstance(stop, DropReason)
    assert stop.rule == "same_addresses"
    with pytest.raises(UserError, match="is used in 2 networks"):
        resolve_source("192.168.1.12", VIEW)


def test_external_source_reaches_a_port_by_its_floating_ip() -> None:
    target = resolve_target("vm1", resolve_source("8.8.8.8", VIEW), VIEW)
    flow = flow_of(Endpoint(None, "8.8.8.8"), target, Protocol("tcp", 80), VIEW)
    assert isinstance(flow, Flow)
    assert target == Endpoint(Key("FloatingIP", "fip1"), "172.16.0.101")
    assert flow.microflow(64) == (
        'inport == "public_localnet" && eth.src == 0a:e6:7f:d6:38:56 && eth.dst == 0a:00:00:00:00:21 && '
        "ip4.src == 8.8.8.8 && ip4.dst == 172.16.0.101 && ip.ttl == 64 && tcp && tcp.src == 40000 && tcp.dst == 80"
    )


@pytest.mark.parametrize(
    ("source", "target", "message"),
    [
        ("vm9", "vm1", "is named vm9"),
        ("192.168.1.99", "vm1", "no port of Network/blue has the address"),
        ("172.16.0.1", "vm1", "does not originate packets"),
        ("1.1.1.1", "8.8.8.8", "neither 1.1.1.1 nor 8.8.8.8"),
        ("vm1", "Network/blue", "cannot be used as this endpoint"),
    ],
)
def test_invalid_endpoints_are_rejected(source: str, target: str, message: str) -> None:
    with pytest.raises(UserError, match=message):
        resolve_target(target, resolve_source(source, VIEW), VIEW)
