"""`ovenbird graph`: a router's edge is labeled with its active gateway, and many ports collapse into one box."""

from typing import Any
from xml.etree import ElementTree

from ovenbird.cli.objects.graph import MAX_PORTS, Edge, build_graph, dot, mermaid, svg


def declared(kind: str, name: str, address: str = "", **spec: Any) -> dict[str, Any]:
    return {"kind": kind, "name": name, "spec": spec, "assigned": {"address": address} if address else {}}


OBJECTS = [
    declared("ExternalNetwork", "public", cidr="172.16.0.0/24"),
    declared("ExternalNetwork", "dmz", cidr="172.17.0.0/24"),
    declared("Router", "r1", external={"network": "public"}, further=[{"network": "dmz"}]),
    declared("Router", "spread", external={"network": "public"}),
    declared("Router", "inside"),
    declared("Network", "blue", cidr="192.168.1.0/24", router="r1"),
    declared("Network", "many", cidr="192.168.2.0/24"),
    declared("Port", "vm1", "192.168.1.11", network="blue"),
    *(declared("Port", f"p{number}", network="many") for number in range(MAX_PORTS + 1)),
    declared("FloatingIP", "web", "172.16.0.101", network="public", port="vm1"),
    declared("LoadBalancer", "lb", "172.16.0.9", network="public", ports=[{"port": 80, "targets": [{"port": "p3"}]}]),
]
ACTIVE_GATEWAYS = {"r1": "g1", "r1_dmz": "g2", "spread_1": "g1", "spread_2": "g2"}


def test_graph_shows_active_gateways_floating_ips_and_load_balancers() -> None:
    nodes, edges = build_graph(OBJECTS, ACTIVE_GATEWAYS, {"vm1": "n1"})
    assert edges == [
        Edge("ExternalNetwork/public", "Router/r1", "g1"),
        Edge("ExternalNetwork/dmz", "Router/r1", "g2"),
        Edge("ExternalNetwork/public", "Router/spread", "g1, g2"),
        Edge("Router/r1", "Network/blue"),
        Edge("Network/blue", "Port/vm1"),
        Edge("Network/many", "Port/*many"),
        Edge("ExternalNetwork/public", "Port/vm1", "172.16.0.101"),
        Edge("ExternalNetwork/public", "Port/*many", "172.16.0.9:80"),
    ]
    assert [node.lines for node in nodes if node.kind == "Port"] == [("vm1", "192.168.1.11", "on n1"), ("9 ports",)]
    assert '  n0 ---|"g1"| n2' in mermaid(nodes, edges).splitlines()
    assert r'  "Port/vm1" [label="vm1\n192.168.1.11\non n1", shape=ellipse];' in dot(nodes, edges).splitlines()


def test_empty_state_gives_an_empty_graph() -> None:
    assert mermaid(*build_graph([], {}, {})) == "flowchart TD"


def test_svg_has_every_box_and_label() -> None:
    drawing = ElementTree.fromstring(svg(*build_graph(OBJECTS, ACTIVE_GATEWAYS, {"vm1": "n1"})))
    texts = {each.text for each in drawing.iter("{http://www.w3.org/2000/svg}text")}
    assert texts >= {"public", "dmz", "r1", "spread", "inside", "blue", "on n1", "9 ports", "g1, g2", "172.16.0.9:80"}
    assert ElementTree.fromstring(svg([], [])) is not None
