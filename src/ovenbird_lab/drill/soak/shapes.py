"""The clusters that the soak test runs on. Each has a spare machine for clones and replacements. Pure."""

from collections.abc import Mapping

from ovenbird.model.cluster import Role
from ovenbird_lab.lab.spec import parse
from ovenbird_lab.lab.topology import ACTIVE_BACKUP, RAFT, LabSpec

SPARE = "spare"
THREE, SEVEN, PAIR, SITE = "three", "seven", "pair", "site"
_ALL = frozenset(Role)
SHAPES: Mapping[str, Mapping[str, frozenset[Role]]] = {
    THREE: dict.fromkeys(("h1", "h2", "h3"), _ALL),
    SEVEN: {
        **dict.fromkeys(("c1", "c2", "c3"), frozenset({Role.CENTRAL})),
        **dict.fromkeys(("g1", "g2"), frozenset({Role.GATEWAY})),
        **dict.fromkeys(("n1", "n2"), frozenset({Role.COMPUTE})),
    },
    PAIR: dict.fromkeys(("h1", "h2"), _ALL),
    SITE: dict.fromkeys(("h1", "h2", "h3"), _ALL),
}
"""Shape -> host -> roles."""
HOLD_DOWN = {"hold_down_s": 5, "longest_hold_down_s": 20}
"""Gateways fail far more often here than in real life, and the default hold-down would grow to ten minutes."""


def hosts_with(shape: str, *roles: Role) -> tuple[str, ...]:
    """Return the hosts that have any of the roles."""
    return tuple(name for name, own in SHAPES[shape].items() if own.intersection(roles))


def lab_spec(shape: str, name: str) -> LabSpec:
    """Return the lab of a shape. Raises `UserError` for an invalid name."""
    hosts = {**SHAPES[shape], SPARE: frozenset({Role.COMPUTE})}
    nodes = [{"name": host, "roles": sorted(role.value for role in roles)} for host, roles in hosts.items()]
    if shape == SITE:
        nodes = [{**node, "zone": f"rack{at % 3 + 1}", "bond": "ovs"} for at, node in enumerate(nodes)]
        return parse({"name": name, "nodes": nodes, "tunnel_network": "10.97.0.0/24", "gateways": HOLD_DOWN})
    databases = ACTIVE_BACKUP if shape == PAIR else RAFT
    return parse({"name": name, "nodes": nodes, "databases": databases, "gateways": HOLD_DOWN})
