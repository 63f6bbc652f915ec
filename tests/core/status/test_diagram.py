"""The network diagram: nodes keep their position during failures, and failures are marked."""

from dataclasses import replace

from tests.core.samples import SAMPLE, declared
from tests.core.status.conditions_support import measured, n1_down, running
from tests.core.status.health_support import DEAD_G1, bfd, router, with_bfd

from ovenbird.model.cluster import Host, Role
from ovenbird.model.objects.kinds import Network
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.status.assessment import evaluate_health
from ovenbird.plan.status.observation import GatewayHealthView, Snapshot
from ovenbird.plan.status.views.conditions import BAD, DRAINED, HEALTHY, UNKNOWN, WARNING, Conditions
from ovenbird.plan.status.views.diagram import MAX_NODES, Diagram, Link, draw
from ovenbird.plan.workloads.inventory import Kind, State

GATEWAYS = tuple(
    Host(name=name, address=f"10.0.0.{n}", roles=frozenset({Role.GATEWAY}), uplinks={"ext": "eth1"})
    for n, name in enumerate(("g1", "g2"), 11)
)


def drawn(snapshot: Snapshot, *more) -> Diagram:
    inventory = Inventory()
    for each in (*SAMPLE, *more):
        inventory.put(each)
    return draw(Conditions(snapshot, evaluate_health(snapshot)), GATEWAYS, inventory)


def states(picture: Diagram) -> dict[str, str]:
    return {node.id: node.state for layer in picture.layers for node in layer.nodes}


def test_nodes_are_in_their_layers_and_the_active_gateway_is_marked():
    picture = drawn(measured())
    assert {node.id for layer in picture.layers for node in layer.nodes} == {
        *("outside public", "gateway g1", "gateway g2", "router r1", "network blue", "workloads blue n1")
    }
    assert set(states(picture).values()) == {HEALTHY}
    assert {each for each in picture.links if "router r1" in (each.one, each.other)} == {
        Link("gateway g1", "router r1", "carries"),
        Link("gateway g2", "router r1", "stands by"),
        Link("router r1", "network blue", "joins"),
    }


def test_layout_does_not_change_on_failure():
    before, after = drawn(measured()), drawn(measured(bfd=with_bfd(**DEAD_G1).bfd))
    assert list(states(before)) == list(states(after))
    assert states(after)["gateway g1"] == BAD
    assert Link("outside public", "gateway g1", "broken") in after.links


def test_drained_and_unhealthy_gateways_and_unknown_workloads_are_marked():
    assert states(drawn(measured(drained=frozenset({"g2"}))))["gateway g2"] == DRAINED
    unhealthy = measured(fitness=(GatewayHealthView(name="g1", physnet="ext", bad=("uplink: no carrier",)),))
    assert states(drawn(unhealthy))["gateway g1"] == WARNING
    assert Link("outside public", "gateway g1", "broken") in drawn(unhealthy).links
    assert states(drawn(measured(running=running(state=State.PENDING))))["workloads blue n1"] == WARNING
    assert states(drawn(n1_down(measured())))["workloads blue n1"] == UNKNOWN


def test_foreign_ports_are_drawn():
    theirs = measured(running=running(port="theirs", kind=Kind.FOREIGN))
    assert [node.name for node in drawn(theirs).layers[4].nodes] == ["vm2", "theirs"]


def test_nothing_is_healthy_without_evidence():
    blind = measured(reports={}, routers=None, problems=None)
    blind = replace(blind, running=replace(blind.running, unreadable="no quorum"))
    assert set(states(drawn(blind)).values()) == {UNKNOWN}


def test_broken_tunnel_between_live_gateways_is_drawn():
    ends = (bfd("g1", "g2", up=False), bfd("g2", "g1", up=False), bfd("g1", "n1"), bfd("n1", "g1"), bfd("n1", "g2"))
    assert Link("gateway g1", "gateway g2", "broken") in drawn(measured(bfd=ends)).links


def test_large_layer_is_truncated():
    many = [declared(f"net{number:03}", Network(cidr=f"10.0.{number}.0/24")) for number in range(100)]
    layer = drawn(measured(), *many).layers[3]
    assert (len(layer.nodes), layer.more) == (MAX_NODES, 101 - MAX_NODES)
    routers = measured(routers=(router(),))
    assert drawn(routers).layers[2].more == 0
