"""Warns about a rule that YAML reads as several, each wider than the intended one. Pure.

Both `[protocol: tcp, from: [10.0.0.0/8]]` and a stray dash before `from` give one rule for all of TCP and another for
everything from 10.0.0.0/8. Rules in braces are separate on purpose.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

from ovenbird.model.input.yaml_text import yaml_line
from ovenbird.model.manifests.documents import Document
from ovenbird.model.objects.kinds import Key, SecurityGroup
from ovenbird.model.objects.security_groups import Rule
from ovenbird.plan.admission.findings import FieldRef, Findings
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.security_groups import rule_phrase


def check_split_rules(base: InventoryView, changing: Mapping[Key, Document], found: Findings) -> None:
    """Record a warning for each new run of rules that looks like the parts of one rule."""
    for key, document in changing.items():
        spec = document.spec
        if not isinstance(spec, SecurityGroup) or document.located is None:
            continue
        old = base.spec(SecurityGroup, key.name) or SecurityGroup()
        known = {*old.inward, *old.outward}
        for direction, rules in (("in", spec.inward), ("out", spec.outward)):
            braced = {at for at in range(len(rules)) if ("spec", direction, at) in document.located.braced}
            for at, parts in _runs(rules, braced):
                if len(parts) > 1 and not known.issuperset(parts):
                    _warn(FieldRef(key, (direction, at + 1)), parts, found)


def _runs(rules: Sequence[Rule], braced: Collection[int]) -> Iterator[tuple[int, list[Rule]]]:
    """Yield the position and the rules of each run of neighbors that could be one rule."""
    start = 0
    for at in range(1, len(rules) + 1):
        run = list(rules[start:at])
        if at == len(rules) or at in braced or start in braced or any(_clash(each, rules[at]) for each in run):
            yield start, run
            start = at


def _clash(one: Rule, other: Rule) -> bool:
    both_have_peers = bool((one.peers or one.groups) and (other.peers or other.groups))
    return both_have_peers or not one.model_fields_set.isdisjoint(other.model_fields_set)


def _warn(place: FieldRef, parts: Sequence[Rule], found: Findings) -> None:
    merged = {name: value for each in parts for name, value in each.model_dump(mode="json", exclude_unset=True).items()}
    message = f"these are {len(parts)} separate rules, which allow {' and '.join(map(rule_phrase, parts))}"
    found.warn(message, place, hint=f"for one rule, write `{yaml_line(merged)}`; otherwise put each rule in braces")
