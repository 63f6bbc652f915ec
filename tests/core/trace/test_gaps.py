"""Where ovn-trace stops early, the trace continues with the packet that OVN really sends."""

from dataclasses import replace

import pytest
from tests.core.samples import BLUE, FIP1, PUBLIC, VM1, VM2, declared

from ovenbird.model.objects.kinds import FloatingIP, Network, Port, Router
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.trace.endpoints import resolve_source, resolve_target
from ovenbird.plan.trace.flow import Protocol, flow_of
from ovenbird.plan.trace.gaps import Gaps
from ovenbird.plan.trace.output import Step
from ovenbird.plan.trace.path import Bindings, packet_path

OTHER = [
    declared("r2", Router(external={"network": "public"}), address="172.16.0.2", mac="0a:00:00:00:02:01"),
    declared("red", Network(cidr="192.168.9.0/24", router="r2")),
    declared("db", Port(network="red"), address="192.168.9.9", mac="0a:00:00:00:09:09"),
    declared("db", FloatingIP(network="public", port="db"), address="172.16.0.199", mac="0a:00:00:00:09:10"),
]
ROUTED = Step("r1", "r1_blue", "", "lr_in_ip_routing", "ip4.dst == 172.16.0.0/24", ('outport = "r1_public";',))
UNRESOLVED = replace(ROUTED, table="lr_in_arp_request", match="eth.dst == 00:00:00:00:00:00", actions=("arp { };",))


def gaps(source: str, target: str, *, mode: str = "active-standby", **external) -> Gaps:
    spec = Router(external={"network": "public", **external}, gateways={"mode": mode})
    router = declared("r1", spec, address="172.16.0.1", mac="0a:00:00:00:00:01")
    view = Inventory([PUBLIC, router, BLUE, VM1, VM2, FIP1, *OTHER])
    sender = resolve_source(source, view)
    receiver = resolve_target(target, sender, view)
    return Gaps(source=sender, target=receiver, flow=flow_of(sender, receiver, Protocol("tcp", 80), view), view=view)


@pytest.mark.parametrize(
    ("sender", "external", "source"),
    [
        ("vm2", {}, "172.16.0.1"),
        ("vm1", {}, FIP1.assigned.address),
        ("vm2", {"snat": False}, VM2.assigned.address),
        ("vm2", {"outgoing": [{"address": "172.16.0.7", "networks": ["blue"]}]}, "172.16.0.7"),
        ("vm2", {"outgoing": [{"address": "172.16.0.8", "ports": ["vm2"]}]}, "172.16.0.8"),
    ],
)
def test_unresolved_router_of_this_cluster_receives_the_translated_packet(sender, external, source) -> None:
    (onward,) = gaps(sender, "172.16.0.199", **external).continuations([ROUTED, UNRESOLVED])
    assert (onward.flow.inport, onward.flow.to_mac) == ("public_localnet", "0a:00:00:00:02:01")
    assert (onward.flow.source, onward.flow.target) == (source, "172.16.0.199")


def test_unresolved_upstream_router_ends_the_trace() -> None:
    assert not gaps("vm2", "172.16.0.254").continuations([ROUTED, UNRESOLVED])


def test_gateway_router_translates_a_floating_ip_and_only_internal_senders() -> None:
    def onward(sender: str, inport: str) -> tuple[str, str, str]:
        stopped = Step("r1_gw", inport, "", "lr_in_unsnat", "ip", ("ct_snat;",))
        (found,) = gaps(sender, FIP1.assigned.address, mode="gateway-router").continuations([stopped])
        return found.flow.inport, found.flow.source, found.flow.target

    assert onward("8.8.8.8", "r1_gw_public") == ("r1__transit", "8.8.8.8", VM1.assigned.address)
    assert onward("vm2", "r1_gw__transit") == ("r1__transit", "172.16.0.1", VM1.assigned.address)


def test_expired_ttl_is_a_routing_loop() -> None:
    found = gaps("vm2", "8.8.8.8")
    expired = replace(ROUTED, table="lr_in_ip_input", match="ip4 && ip.ttl == {0, 1}", actions=("icmp4 { };",))
    assert packet_path([ROUTED, expired], found.flow, Bindings({}), found.view).why.rule == "loop"


def test_loop_through_a_gateway_router_ends_although_each_continuation_has_a_new_ttl() -> None:
    found = gaps("vm2", "8.8.8.8", mode="gateway-router")
    out = replace(ROUTED, actions=("ip.ttl--;", 'outport = "r1__transit";'))
    back = Step("r1_gw", "r1_gw__transit", "", out.table, "ip", ("ip.ttl--;", 'outport = "r1_gw__transit";'))
    turn = (out, back, replace(back, table=UNRESOLVED.table, actions=UNRESOLVED.actions))
    steps = turn
    for _ in range(5):
        if onward := found.continuations(steps):
            steps = (*onward[0].steps, *turn)
    assert not onward
    assert packet_path(steps, found.flow, Bindings({}), found.view).why.rule == "loop"
