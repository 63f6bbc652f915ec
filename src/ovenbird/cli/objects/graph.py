"""`ovenbird graph`: draws the declared topology with each router's active gateway."""

import json
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass
from html import escape
from typing import Any

import click

from ovenbird.cli.shell.output import output_option
from ovenbird.cli.shell.servers import Servers
from ovenbird.client.client import path_to


@dataclass(frozen=True, slots=True)
class Node:
    """A box."""

    id: str
    """Kind/name."""
    kind: str
    lines: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Edge:
    """A line between two boxes."""

    source: str
    target: str
    label: str = ""


_LAYERS = ("ExternalNetwork", "Router", "Network", "Port")
_ROUND = {"ExternalNetwork": 0, "Router": 20, "Network": 0, "Port": 8}
"""Corner radius of each kind's box."""
_LETTER, _LINE, _GAP, _LAYER = 7.5, 16, 24, 130
"""Pixels."""
_STYLE = (
    "text{font:12px sans-serif;text-anchor:middle;fill:#111}rect{fill:#fff;stroke:#111}path{fill:none;stroke:#777}"
    ".on{paint-order:stroke;stroke:#fff;stroke-width:4px}"
)


def svg(nodes: Sequence[Node], edges: Sequence[Edge]) -> str:
    """Return the diagram as SVG."""
    layers = [[node for node in nodes if node.kind == kind] for kind in _LAYERS]
    widths = {node.id: 20 + _LETTER * max(map(len, node.lines)) for node in nodes}
    spans = [sum(widths[node.id] + _GAP for node in layer) for layer in layers]
    width, height = max((*spans, 100.0)) + _GAP, len(_LAYERS) * _LAYER
    places = dict[str, tuple[float, float]]()
    for row, (layer, span) in enumerate(zip(layers, spans, strict=True)):
        left = (width - span + _GAP) / 2
        for node in layer:
            places[node.id] = left + widths[node.id] / 2, row * _LAYER + _LAYER / 2
            left += widths[node.id] + _GAP
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width:.0f} {height}" width="{width:.0f}">',
        f"<style>{_STYLE}</style>",
        *(line for edge in edges for line in _line(edge, places)),
        *(line for node in nodes for line in _box(node, places[node.id], widths[node.id])),
    ]
    return "\n".join([*lines, "</svg>"])


def _line(edge: Edge, places: dict[str, tuple[float, float]]) -> Iterator[str]:
    (x1, y1), (x2, y2) = places[edge.source], places[edge.target]
    middle = (y1 + y2) / 2
    yield f'<path d="M{x1:.0f} {y1:.0f}C{x1:.0f} {middle:.0f} {x2:.0f} {middle:.0f} {x2:.0f} {y2:.0f}"/>'
    if edge.label:
        yield f'<text class="on" x="{(x1 + x2) / 2:.0f}" y="{middle:.0f}">{escape(edge.label)}</text>'


def _box(node: Node, place: tuple[float, float], width: float) -> Iterator[str]:
    x, y = place
    height = 12 + _LINE * len(node.lines)
    at = f'x="{x - width / 2:.0f}" y="{y - height / 2:.0f}" width="{width:.0f}" height="{height}"'
    yield f'<rect {at} rx="{_ROUND[node.kind]}"/>'
    for number, line in enumerate(node.lines):
        yield f'<text x="{x:.0f}" y="{y - height / 2 + 18 + _LINE * number:.0f}">{escape(line)}</text>'


FORMATS = ("mermaid", "svg", "dot", "json")
MAX_PORTS = 8
"""A network with more ports than this gets a single box with their count."""
_MERMAID = {"ExternalNetwork": '{{"%s"}}', "Router": '(("%s"))', "Network": '["%s"]', "Port": '("%s")'}
_BREAK = "\\n"
"""A line break in Graphviz syntax."""
_DOT = {"ExternalNetwork": "hexagon", "Router": "circle", "Network": "box", "Port": "ellipse"}


def _format_option(function: Any) -> Any:
    """Add the option -o with the diagram formats."""
    decorated: Any = output_option(function)
    option = decorated.__click_params__[-1]
    option.type, option.default = click.Choice(FORMATS), FORMATS[0]
    return decorated


@click.command(epilog="Example: ovenbird graph -o svg > network.svg")
@_format_option
@click.pass_obj
def graph(servers: Servers, output: str) -> None:
    """Draw the network topology as Mermaid, SVG or Graphviz.

    The diagram shows the declared objects, each router's active gateway and each workload's host. Many sites render
    Mermaid inside Markdown; SVG opens in a browser.
    """
    client = servers.client()
    objects = client.get(path_to("objects"))["objects"]
    routers = client.get(path_to("gateways"))["routers"]
    places = {each["port"]: each["node"] for each in client.get(path_to("attachments"))["attachments"]}
    nodes, edges = build_graph(objects, {each["name"]: each["active"] or "none" for each in routers}, places)
    draw = {"mermaid": mermaid, "svg": svg, "dot": dot, "json": as_json}[output]
    click.echo(draw(nodes, edges))


def build_graph(
    objects: Sequence[Mapping[str, Any]], active: Mapping[str, str], places: Mapping[str, str]
) -> tuple[list[Node], list[Edge]]:
    """Return the nodes and edges. `active` maps gateway ports to gateways, and `places` maps ports to hosts."""
    of_kind: dict[str, list[Mapping[str, Any]]] = defaultdict(list)
    for each in objects:
        of_kind[each["kind"]].append(each)
    nodes = [_node(each, each["spec"]["cidr"]) for each in of_kind["ExternalNetwork"]]
    edges: list[Edge] = []
    for each in of_kind["Router"]:
        nodes.append(_node(each))
        edges += _gateway_edges(each, active)
    for each in of_kind["Network"]:
        nodes.append(_node(each, each["spec"]["cidr"]))
        if router := each["spec"].get("router"):
            edges.append(Edge(f"Router/{router}", f"Network/{each['name']}"))
    ports: dict[str, list[Mapping[str, Any]]] = defaultdict(list)
    for each in of_kind["Port"]:
        ports[each["spec"]["network"]].append(each)
    boxes = dict[str, str]()
    for network, found in ports.items():
        for node, members in _ports(network, found, places):
            nodes.append(node)
            edges.append(Edge(f"Network/{network}", node.id))
            boxes |= dict.fromkeys(members, node.id)
    internal = {network["name"] for network in of_kind["Network"]}
    for each in (*of_kind["FloatingIP"], *of_kind["LoadBalancer"]):
        edges += _inbound_edges(each, boxes, internal)
    return nodes, list(dict.fromkeys(edges))


def _node(declared: Mapping[str, Any], *more: str) -> Node:
    return Node(f"{declared['kind']}/{declared['name']}", declared["kind"], (declared["name"], *more))


def _gateway_edges(router: Mapping[str, Any], active: Mapping[str, str]) -> Iterator[Edge]:
    """Yield a router's edges to its external networks, labeled with the active gateways."""
    name, spec = router["name"], router["spec"]
    for at, external in enumerate((spec["external"], *spec.get("further", ())) if spec.get("external") else ()):
        own = (f"{name}_{external['network']}",) if at else (name, *(f"{name}_{number}" for number in range(1, 6)))
        gateways = dict.fromkeys(active[each] for each in own if each in active)
        yield Edge(f"ExternalNetwork/{external['network']}", f"Router/{name}", ", ".join(gateways))


def _inbound_edges(declared: Mapping[str, Any], boxes: Mapping[str, str], internal: Collection[str]) -> Iterator[Edge]:
    """Yield the edges from a floating IP's or load balancer's network to its ports. `internal` has the Networks."""
    spec, address = declared["spec"], declared.get("assigned", {}).get("address", "")
    kind = "Network" if spec["network"] in internal else "ExternalNetwork"
    origin = f"{kind}/{spec['network']}"
    if declared["kind"] == "FloatingIP":
        yield Edge(origin, boxes[spec["port"]], address)
        return
    for listener in spec["ports"]:
        for target in listener["targets"]:
            yield Edge(origin, boxes[target["port"]], f"{address}:{listener['port']}")


def _ports(
    network: str, ports: Sequence[Mapping[str, Any]], places: Mapping[str, str]
) -> Iterator[tuple[Node, list[str]]]:
    """Yield the nodes for a network's ports, each with the ports that it represents."""
    if len(ports) > MAX_PORTS:
        yield Node(f"Port/*{network}", "Port", (f"{len(ports)} ports",)), [each["name"] for each in ports]
        return
    for each in ports:
        there = (f"on {places[each['name']]}",) if each["name"] in places else ()
        yield _node(each, each.get("assigned", {}).get("address", ""), *there), [each["name"]]


def mermaid(nodes: Sequence[Node], edges: Sequence[Edge]) -> str:
    """Return a Mermaid flowchart."""
    ids = {node.id: f"n{at}" for at, node in enumerate(nodes)}
    lines = ["flowchart TD"]
    lines += [f"  {ids[node.id]}{_MERMAID[node.kind] % '<br>'.join(node.lines)}" for node in nodes]
    for edge in edges:
        label = f'|"{edge.label}"|' if edge.label else ""
        lines.append(f"  {ids[edge.source]} ---{label} {ids[edge.target]}")
    return "\n".join(lines)


def dot(nodes: Sequence[Node], edges: Sequence[Edge]) -> str:
    """Return a Graphviz graph."""
    lines = ["graph network {"]
    lines += [f'  "{node.id}" [label="{_BREAK.join(node.lines)}", shape={_DOT[node.kind]}];' for node in nodes]
    lines += [f'  "{edge.source}" -- "{edge.target}" [label="{edge.label}"];' for edge in edges]
    return "\n".join([*lines, "}"])


def as_json(nodes: Sequence[Node], edges: Sequence[Edge]) -> str:
    """Return the nodes and edges as JSON."""
    return json.dumps({"nodes": [asdict(node) for node in nodes], "edges": [asdict(edge) for edge in edges]}, indent=2)
