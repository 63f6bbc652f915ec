"""Renders `ovenbird graph` as SVG: one row per kind, from external networks down to workloads, sorted by name."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from html import escape

from ovenbird.cli.objects.graph_elements import Edge, Node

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
