"""A valid host report, and variants of it with an invalid value in one field."""

import json
from collections.abc import Iterator, Sequence
from typing import Any

from hypothesis import strategies as st

MAC = "0a:00:00:00:00:01"
NOW_S = 1_700_000_000
FACTS: dict[str, Any] = {
    "versions": {"ovenbird": "1", "ovn": "23.03.1", "ovs": "3.1.0"},
    "databases": {"nb": {"status": "cluster member", "role": "leader", "term": 3, "leader": "self", "servers": 3}},
    "northd": "active",
    "controller": "connected",
    "bfd": [{"chassis": "g2", "state": "up"}, {"chassis": "h1", "state": "down"}],
    "datapath": "netdev",
    "southbound": {"path": "copy", "relay": "connected", "works_alone": True, "why": ""},
    "daemons": {"ovs-vswitchd": {"pid": 7, "alive": True}, "ovn-controller": {"pid": 8, "alive": True}},
    "bgp": [{"neighbor": "192.0.2.254", "state": "up", "default_route": True}],
    "held": False,
    "certificate": {
        "host": "h1",
        "addresses": ["10.0.0.1"],
        "issuer": "Ovenbird cluster blue",
        "serial": "ab",
        "begins_s": NOW_S - 86400,
        "ends_s": NOW_S + 300 * 86400,
        "trusted": ["0123456789abcdef"],
        "signed_by": "0123456789abcdef",
        "signs": True,
        "trouble": "",
    },
    "reads_schema": "1.7.0",
    "acting": {
        "epoch": 3,
        "problems": [{"object": "Port/vm1", "code": "name_taken", "detail": "taken"}],
        "unfit": {"g2": {"ext": "uplink: eth1 has no carrier"}},
    },
    "access": {"access": "apart", "unreached": ["10.0.0.1:6645"], "trouble": ""},
    "fitness": {
        "host": {"ovn-controller": {"state": "ok", "evidence": "", "since_s": 5.5}},
        "physnets": {"ext": {"uplink": {"state": "bad", "evidence": "eth1: no carrier", "since_s": 7}}},
        "next_hops": {"public": MAC},
    },
    "outside": {
        "claims": {
            MAC: {
                "address": "172.16.0.1",
                "next_hop": "172.16.0.254",
                "taken_ms": 1000 * NOW_S,
                "state": "silent",
                "answered_ms": 8,
                "lost": {"g2": 30},
            }
        },
        "released": {MAC: 1000 * NOW_S},
    },
    "flow_counts": {"id": "1", "counts": {"in 1": [3, 250]}, "trouble": ""},
    "workload_hops": {"vm1": {"state": "ok", "evidence": "192.168.1.11", "since_s": 5.5}},
    "strain": {"waited_ms": 75, "flaps": [{"peer": "h1", "at_s": NOW_S, "waited_ms": 300, "stolen_ms": 0}]},
}

ODD = st.recursive(
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats()
    | st.sampled_from([2**70, -1, 1e308, -1e-308, "\ud800", "\x1b[2J", "a\nb", "nan"])
    | st.text(),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(), inner, max_size=3),
    max_leaves=6,
)
TOO_DEEP = "[" * 100_000


def json_paths(inside: Any = FACTS, path: tuple[str | int, ...] = ()) -> Iterator[tuple[str | int, ...]]:
    """Yield the path of every object, list and value in the report."""
    pairs: Any = inside.items() if isinstance(inside, dict) else enumerate(inside) if isinstance(inside, list) else ()
    for key, value in pairs:
        yield (*path, key)
        yield from json_paths(value, (*path, key))


def with_odd(path: Sequence[str | int], odd: Any) -> str:
    """Return the report as JSON with an arbitrary value at one path."""
    facts = json.loads(json.dumps(FACTS))
    inside = facts
    for key in path[:-1]:
        inside = inside[key]
    inside[path[-1]] = odd
    return json.dumps(facts)


ODD_TEXTS = st.builds(with_odd, st.sampled_from(list(json_paths())), ODD) | ODD.map(json.dumps) | st.text()
"""Arbitrary contents of the `facts` column."""
USUAL_ODDITIES = ("x", None, -1, 2**70, {"x": "x"})
