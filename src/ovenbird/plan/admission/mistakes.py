"""Finds input that is valid but wider than its author meant: empty lists, and rules that YAML splits. Pure."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import reduce
from typing import Any

from ovenbird.model.input.yaml_text import yaml_line
from ovenbird.model.manifests.documents import Document
from ovenbird.model.objects.kinds import Key, Network, Port, SecurityGroup, Spec
from ovenbird.model.objects.security_groups import WITH_PORTS, WITH_TYPES, InRule, OutRule, Rule
from ovenbird.plan.admission.findings import FieldRef, Findings
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.reachability import groups_of
from ovenbird.plan.objects.security_groups import exceeding, permissions_of, predecessors, rule_phrase

_PLACEMENTS = {
    "Port": (("hosts",), "the workload may run on any host"),
    "Router": (("gateways", "zones"), "the router may use gateways in any zone"),
    "ExternalNetwork": (("pool",), "any address of the subnet may be allocated"),
}
"""Lists that limit a choice, not traffic. Emptying one only gets a warning."""


def check_empty_lists(
    base: InventoryView, draft: InventoryView, changing: Mapping[Key, Document], found: Findings
) -> None:
    """Record the problems and warnings about empty lists, which mean "everything", in the changed documents.

    An update that widens access by writing `[]` is refused; any other new `[]` gets a warning. Omitting the field says
    the same on purpose. The stored object does not keep that difference, so only manifests are checked, not restored
    objects.
    """
    for key, document in changing.items():
        if document.located is None:
            continue
        written = document.located.value.get("spec") or {}
        old = declared.spec if (declared := base.get(key)) else None
        if isinstance(document.spec, SecurityGroup):
            before = old if isinstance(old, SecurityGroup) else SecurityGroup()
            _check_rules(FieldRef(key, ("in",)), before.inward, document.spec.inward, found)
            _check_rules(FieldRef(key, ("out",)), before.outward, document.spec.outward, found)
            if written.get("out") == ():
                _check_out(key, old, found)
        # The groups of a virtual IP filter nothing; a review rule covers them.
        if "security_groups" in written and not (isinstance(document.spec, Port) and document.spec.holders):
            if written["security_groups"] == ():
                _check_groups(key, old, base, found)
            elif written["security_groups"] is None and isinstance(old, Port):
                _check_null_groups(document, old, base, draft, found)
        if old is not None and key.kind in _PLACEMENTS:
            _check_placement(key, old, written, found)


def _check_rules(place: FieldRef, before: Sequence[Rule], after: Sequence[Rule], found: Findings) -> None:
    suspects = [rule for rule in after if any(_empty_lists(rule))]
    if not suspects:
        return
    edited, wider = predecessors(before, after), set(exceeding(suspects, before))
    for at, rule in enumerate(after):
        for fields, what in _empty_lists(rule) if rule in edited else ():
            names = [type(rule).model_fields[each].alias or each for each in fields if each in rule.model_fields_set]
            named = " and ".join(f"'{name}'" for name in names)
            field = FieldRef(place.key, (*place.path, at, names[0]))
            hint = f"to allow {what}, omit {named}; to allow nothing, remove the rule"
            if isinstance(rule, OutRule) and len(after) == 1:
                hint = f"to allow {what}, omit {named}; to allow nothing, write `out: none`"
            limited = next((old for old in edited[rule] if any(getattr(old, each) for each in fields)), None)
            if limited and rule in wider:
                message = f"emptying {named} would allow {rule_phrase(rule)} instead of {rule_phrase(limited)}"
                found.problem(message, field, hint=hint)
            else:
                found.warn(f"with empty {named}, the rule allows {rule_phrase(rule)}", field, hint=hint)


def _empty_lists(rule: Rule) -> Iterator[tuple[tuple[str, ...], str]]:
    """Yield the fields that together limit a rule if they are empty and one is written, and what that allows."""
    written = rule.model_fields_set
    if not rule.peers and not rule.groups and not written.isdisjoint(("peers", "groups")):
        yield ("peers", "groups"), "any source" if isinstance(rule, InRule) else "any destination"
    if not rule.ports and "ports" in written and rule.protocol in WITH_PORTS:
        yield ("ports",), "all ports"
    if not rule.types and "types" in written and rule.protocol in WITH_TYPES:
        yield ("types",), "all types"


def _check_out(key: Key, old: Spec | None, found: Findings) -> None:
    hint = "to allow everything, omit 'out'; to allow nothing, write `out: none`"
    if isinstance(old, SecurityGroup) and not old.restricts_outward:
        return
    if isinstance(old, SecurityGroup) and exceeding((OutRule(),), old.outward):
        found.problem("emptying 'out' would allow all outbound traffic", FieldRef(key, ("out",)), hint=hint)
    else:
        found.warn("with empty 'out', the group allows all outbound traffic", FieldRef(key, ("out",)), hint=hint)


def _check_groups(key: Key, old: Spec | None, base: InventoryView, found: Findings) -> None:
    groups: Sequence[str] = ()
    if isinstance(old, Port | Network):
        if old.security_groups == ():
            return
        network = base.spec(Network, old.network) if isinstance(old, Port) else None
        groups = groups_of(old, network) if isinstance(old, Port) and network else old.security_groups or ()
    place, hint = FieldRef(key, ("security_groups",)), "to allow all traffic, write `security_groups: none`"
    if key.kind == "Port":
        hint += "; to use the network's groups, omit 'security_groups'"
    allowed = permissions_of(groups, base)
    if exceeding((InRule(),), allowed.inward) or exceeding((OutRule(),), allowed.outward):
        lost = ", ".join(f"SecurityGroup/{name}" for name in groups)
        found.problem(f"emptying 'security_groups' would remove {lost} and allow all traffic", place, hint=hint)
    else:
        found.warn("with empty 'security_groups', all traffic is allowed", place, hint=hint)


def _check_null_groups(
    document: Document, old: Port, base: InventoryView, draft: InventoryView, found: Findings
) -> None:
    """Refuse a key without a value, which a template's empty loop leaves, if the network's groups allow more."""
    network = draft.spec(Network, document.spec.network) if isinstance(document.spec, Port) else None
    if network is None or not old.security_groups:
        return
    was, now = permissions_of(old.security_groups, base), permissions_of(network.security_groups, draft)
    if exceeding(now.inward, was.inward) or exceeding(now.outward, was.outward):
        lost = ", ".join(f"SecurityGroup/{name}" for name in old.security_groups)
        found.problem(
            f"'security_groups' has no value, which would remove {lost} and allow more traffic",
            FieldRef(document.key, ("security_groups",)),
            hint="name the port's groups; to use the network's groups, omit 'security_groups'",
        )


def _check_placement(key: Key, old: Spec, written: Any, found: Findings) -> None:
    path, effect = _PLACEMENTS[key.kind]
    for part in path:
        written = written.get(part) if isinstance(written, dict) else None
    if written == () and reduce(getattr, path, old):
        hint = f"if that is intended, omit '{path[-1]}'"
        found.warn(f"with empty '{path[-1]}', {effect}", FieldRef(key, path), hint=hint)


def check_split_rules(base: InventoryView, changing: Mapping[Key, Document], found: Findings) -> None:
    """Record a warning for each new run of rules that looks like the parts of one rule.

    Both `[protocol: tcp, from: [10.0.0.0/8]]` and a stray dash before `from` give one rule for all of TCP and another
    for everything from 10.0.0.0/8. Rules in braces are separate on purpose.
    """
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
