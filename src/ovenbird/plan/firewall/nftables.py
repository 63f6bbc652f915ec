"""Parses `nft --json list table inet firewalld`; see libnftables-json(5)."""

import json
from collections.abc import Iterator, Mapping
from typing import Any

from ovenbird.plan.firewall.ruleset import INPUT, OUTPUT, Action, Match, Rule, Ruleset, Value, addresses

_KEYS = {
    "iifname": "interface",
    "oifname": "interface",
    "nfproto": "family",
    "l4proto": "protocol",
    "state": "state",
    "status": "status",
}
_FAMILIES = {"ip": "ipv4", "ip6": "ipv6"}
_VERDICTS = {action.value: action for action in Action} | {"reject": Action.DROP}


def parse_nftables(text: str) -> Ruleset:
    """Return firewalld's filter chains, named as its iptables backend names them."""
    objects = json.loads(text)["nftables"]
    sets = {f"@{one['set']['name']}": one["set"].get("elem", []) for one in objects if "set" in one}
    chains: dict[str, list[Rule]] = {INPUT: [], OUTPUT: []}
    for rule in (one["rule"] for one in objects if "rule" in one):
        if rule["chain"].startswith("filter_"):
            chains.setdefault(rule["chain"].removeprefix("filter_"), []).extend(_rule(rule["expr"], sets))
    return Ruleset({name: tuple(rules) for name, rules in chains.items()})


def _rule(statements: list[dict[str, Any]], sets: Mapping[str, Any]) -> Iterator[Rule]:
    """Yield the rule, if it has a verdict."""
    matches: list[Match] = []
    for kind, body in (item for statement in statements for item in statement.items()):
        if kind in _VERDICTS:
            target = body["target"].removeprefix("filter_") if kind in ("jump", "goto") else ""
            yield Rule(tuple(matches), _VERDICTS[kind], target)
        elif kind == "vmap":  # a verdict that is not understood
            yield Rule((*matches, Match(kind)), Action.ACCEPT)
        elif kind not in ("log", "counter"):
            try:
                matches += _matches(body, sets) if kind == "match" else [Match(kind)]
            except KeyError, TypeError, ValueError:
                matches.append(Match("unknown"))


def _matches(match: Mapping[str, Any], sets: Mapping[str, Any]) -> list[Match]:
    """Return a comparison with the protocol that it implies. Raises an error if it is not understood."""
    left, is_negated = match["left"], {"==": False, "in": False, "!=": True}[match["op"]]
    if "payload" not in left:
        field = _KEYS[(left["meta"] if "meta" in left else left["ct"])["key"]]
        return [Match(field, tuple(_values(field, match["right"], sets)), is_negated)]
    header, field = left["payload"]["protocol"], left["payload"]["field"]
    if header == "ether":  # a zone's source may be a MAC address
        return [Match(header)]
    implied = Match("family", (_FAMILIES[header],)) if header in _FAMILIES else Match("protocol", (header,))
    return [implied, Match(field, tuple(_values(field, match["right"], sets)), is_negated)]


def _values(field: str, right: Any, sets: Mapping[str, Any]) -> Iterator[Value]:
    match right:
        case list(elements) | {"set": list(elements)}:
            for element in elements:
                yield from _values(field, element, sets)
        case {"prefix": {"addr": address, "len": length}}:
            yield addresses(f"{address}/{length}")
        case {"range": [int(first), int(last)]}:
            yield range(first, last + 1)
        case {"range": [str(lowest), str(highest)]}:
            yield range(addresses(lowest).start, addresses(highest).stop)
        case int(port):
            yield range(port, port + 1)
        case str(name) if name.startswith("@"):
            yield from _values(field, sets[name], sets)
        case str(word):
            yield addresses(word) if field in ("saddr", "daddr") else word
        case _:
            raise ValueError(right)
