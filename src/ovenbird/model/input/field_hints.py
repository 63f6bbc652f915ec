"""Hints that suggest other input for a field.

Users copy hints, so a suggestion is validated before it is made, and a value is converted to the unit of the suggested
field. Where a similar field has another meaning, the hint says so instead.
"""

import re
from fractions import Fraction
from typing import Any
lazy import difflib

from pydantic import BaseModel, ValidationError

from ovenbird.model.input.bit_rates import parse_kbit
from ovenbird.model.input.spellings import fields_of, normalized
from ovenbird.model.input.text import lookalike_hint

SYNONYMS = {
    "subnet": ("cidr", "Network"),
    "prefix": ("cidr", "to"),
    "ip": ("address",),
    "ip_address": ("address",),
    "fixed_ip": ("address",),
    "external_ip": ("address",),
    "hwaddr": ("mac",),
    "gw": ("gateway",),
    "tag": ("vlan",),
    "nameservers": ("dns",),
    "allocation_pools": ("pool",),
    "range": ("pool",),
    "provider": ("physnet",),
    "physical_network": ("physnet",),
    "bridge": ("physnet",),
    "backends": ("targets",),
    "members": ("targets",),
    "listeners": ("ports",),
    "next_hop": ("via",),
    "gateway": ("via", "external"),
    "destination": ("to",),
    "dst": ("to",),
    "switch": ("network", "Network"),
    "vip": ("address",),
    "vm": ("port", "Port"),
    "interface": ("port", "Port"),
    "ingress": ("in",),
    "egress": ("out",),
    "rules": ("in",),
    "remote_ip_prefix": ("from", "to"),
    "remote_group_id": ("from_groups", "to_groups"),
    "groups": ("security_groups", "from_groups", "to_groups"),
    "sg": ("SecurityGroup",),
    "inbound": ("in",),
    "outbound": ("out",),
    "cidr": ("from", "to"),
    "bandwidth": ("rate_kbit_s",),
    "limit": ("rate_kbit_s",),
    "max": ("rate_kbit_s",),
}
"""A term used by other systems -> the fields or kinds that it may correspond to in Ovenbird."""

_NEGATIONS = frozenset({"no", "not", "disable", "disabled", "except", "exclude", "deny", "block", "reject"})
_SOURCE = frozenset({"from", "source", "sources", "src", "sport"})
_DESTINATION = frozenset({"to", "destination", "destinations", "dest", "dst", "dport"})
_FIELD_UNITS = {"_kbit_s": "kbit/s", "_kbit": "kbit", "_ms": "milliseconds", "_s": "seconds"}
_MILLISECONDS = {
    **dict.fromkeys(("ms", "msec", "millis", "milliseconds"), 1),
    **dict.fromkeys(("s", "sec", "secs", "seconds"), 1000),
    **dict.fromkeys(("m", "min", "mins", "minutes"), 60_000),
    **dict.fromkeys(("h", "hours"), 3_600_000),
}
_WITH_UNIT = re.compile(rf"(.+?)(?:_([kmg]?(?:bits?|bps|b|bytes?)(?:_s)?|{'|'.join(_MILLISECONDS)}))?", re.DOTALL)
_AMOUNT = re.compile(r"([0-9]{1,15}(?:\.[0-9]{1,9})?) *([A-Za-z/]*)")


def unknown_field_hint(word: str, value: Any, model: type[BaseModel]) -> str:
    """Return the hint for a field that a model does not have."""
    if odd := lookalike_hint(word):
        return odd
    if value is None and word[:1].isdigit():
        return "inside {...}, a comma ends a field; put several values in brackets: [a, b]"
    fields = list(fields_of(model))
    known = f"known: {', '.join(sorted(fields))}"
    plain = re.sub(r"(?<=[a-z])(?=[A-Z])|[- ]", "_", word).lower()
    words = set(plain.split("_"))
    if ("from_groups" in fields or "to_groups" in fields) and (hint := _rule_hint(plain, value, model)):
        return hint
    if words & _NEGATIONS:
        return known
    stem, unit = _stem_and_unit(plain)
    stems = {_stem_and_unit(name)[0]: name for name in fields}
    near = [name for name in (plain, *SYNONYMS.get(stem, ())) if name in fields]
    near = near or [stems[each] for each in difflib.get_close_matches(stem, stems, n=1, cutoff=0.6)]
    for name in near:
        if hint := unit_hint(name, value, model, unit):
            return hint
        if fitting := next((each for each in (name, f"{name}6") if fits(model, each, value)), ""):
            return f"did you mean {fitting!r}?"
    return f"{near[0]!r} is similar, but takes another type of value; {known}" if near else known


def _rule_hint(word: str, value: Any, model: type[BaseModel]) -> str:
    """Return the hint for a field that other firewalls have in their rules, or ""."""
    words = set(word.split("_"))
    if word in ("action", "policy") or words & _NEGATIONS:
        return "rules have no action: every rule allows traffic, and all other traffic is dropped"
    if word in ("from_port", "to_port", "port_range_min", "port_range_max"):
        return "give the first and the last port together in 'ports', as FIRST-LAST"
    if words & {"port", "ports", "sport", "dport"}:
        if words & _SOURCE:
            return "rules cannot match source ports; 'ports' are destination ports"
        return "did you mean 'ports'?" if fits(model, "ports", value) else ""
    way, side, own = ("in", "from", _DESTINATION) if "from" in fields_of(model) else ("out", "to", _SOURCE)
    if words & own:
        end = "destination" if way == "in" else "source"
        return (
            f"the {end} of an {way!r} rule is always the group's own ports; "
            "rules under 'in' use 'from' and 'from_groups'; rules under 'out' use 'to' and 'to_groups'"
        )
    if words & (_SOURCE | _DESTINATION):
        return next((f"did you mean {name!r}?" for name in (side, f"{side}_groups") if fits(model, name, value)), "")
    return ""


def _stem_and_unit(name: str) -> tuple[str, str]:
    found = _WITH_UNIT.fullmatch(name)
    return (found[1], found[2] or "") if found else (name, "")


def unit_hint(name: str, value: Any, model: type[BaseModel], unit: str = "") -> str:
    """Return the hint for a value, given in `unit` or with its own, for a field. It is "" if the field has no unit."""
    wanted = next((text for suffix, text in _FIELD_UNITS.items() if name.endswith(suffix)), "")
    if not wanted:
        return ""
    found = _AMOUNT.fullmatch(str(value))
    number = _converted(found[1], found[2] or re.sub("bps$", "bit", unit.removesuffix("_s")), wanted) if found else None
    if number is not None and fits(model, name, number):
        return f"write {name}: {number}"
    return f"use {name!r}, which is a whole number of {wanted}"


def _converted(number: str, unit: str, wanted: str) -> int | None:
    if wanted in _MILLISECONDS:
        exact = Fraction(number) * _MILLISECONDS.get(unit.lower(), 0) / _MILLISECONDS[wanted]
        return int(exact) if exact and exact.denominator == 1 else None
    try:
        return parse_kbit(number + unit, is_rate=wanted == "kbit/s") if unit not in _MILLISECONDS else None
    except ValueError:
        return None


def fits(model: type[BaseModel], name: str, value: Any) -> bool:
    """Whether a model has this field and accepts the value for it. Mistakes in nested fields do not count."""
    paths = _invalid_paths(model, {name: value})
    return not any(path[:1] == (name,) and all(isinstance(part, int) for part in path[1:]) for path in paths)


def _invalid_paths(model: type[BaseModel], value: dict[str, Any]) -> list[tuple[str | int, ...]]:
    try:
        model.model_validate(normalized(model, value), strict=True)
    except ValidationError as error:
        return [each["loc"] for each in error.errors()]
    return []


def mapping_hint(value: str | int, model: type[BaseModel]) -> str:
    """Return the hint for a single value in place of a mapping, e.g. app:22 for a target."""
    fields = fields_of(model)
    first = next(iter(fields))
    name, colon, port = str(value).partition(":")
    meant = {first: name, "target_port": port} if colon and "target_port" in fields else {first: value}
    if "dscp" in fields and fits(model, "in", value):
        meant = {"in": value, "out": value}
    # A number or an address is also a valid name, but is not meant as one.
    is_guess = not re.search("[A-Za-z]", name) or name == "any"
    if not is_guess and not _invalid_paths(model, meant):
        return f"write {{{', '.join(f'{key}: {each}' for key, each in meant.items())}}}"
    return f"write {{field: value}}, or one indented field per line; known: {', '.join(fields)}"
