"""Rules of security groups as people declared them, found again in what OVN made of them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from ovenbird.model.objects import Network, Port, SecurityGroup
from ovenbird.model.security_group import Rule
from ovenbird.plan.declared import names
from ovenbird.plan.declared.inventory import InventoryView
from ovenbird.plan.declared.reachability import groups_of
from ovenbird.plan.northbound.security_group import matches
from ovenbird.plan.packet.flow import DropReason, Flow
from ovenbird.plan.packet.trace_output import Step


def acl_drop_reason(step: Step, earlier: Sequence[Step], flow: Flow, view: InventoryView) -> DropReason:
    """Return why a table of ACLs dropped a packet; newer OVN drops one table after the rule that says so."""
    if step.table.endswith("_action"):
        step = next(
            (each for each in reversed(earlier) if each.table.endswith("_eval") and "port == " in each.match), step
        )
    is_inward = step.table.startswith("ls_out")
    port = step.outport if is_inward else step.inport
    if "@sg_" not in step.match or (groups := _groups(port, view)) is None:
        return DropReason(
            "foreign_acl", f"an ACL drops it that others made in NB: {step.match}", "`ovn-nbctl acl-list`"
        )
    direction, verb = ("in", "receive") if is_inward else ("out", "send")
    allowed = [rule_text(each) for group in groups for each in _rules(group, view, is_inward=is_inward)]
    named = ", ".join(f"SecurityGroup/{group}" for group in groups)
    peer = f"from {flow.source}" if is_inward else f"to {flow.target}"
    let = f"it may {verb} {'; '.join(allowed) or 'nothing'}"
    ports = f", ports: [{flow.protocol.port}]" if flow.protocol.port else ""
    wanted = f"{{protocol: {flow.protocol.name}{ports}}}"
    return DropReason(
        "security_group",
        f"no rule of {named} lets Port/{port} {verb} {flow.protocol} {peer}: {let}",
        f"a rule {wanted} in `{direction}` of the group would",
    )


def allowed_by(step: Step, view: InventoryView) -> str:
    """Return the rule that lets a packet pass a table of ACLs, "" where none was needed."""
    is_inward = step.table.startswith("ls_out")
    for group in _groups(step.outport if is_inward else step.inport, view) or ():
        for rule in _rules(group, view, is_inward=is_inward):
            side = "src" if is_inward else "dst"
            if any(f"@{names.port_group_name(group)} && {match})" in step.match for match in matches((rule,), side)):
                return f"allowed by SecurityGroup/{group}, {'in' if is_inward else 'out'}: {rule_text(rule)}"
    return ""


def _groups(port: str, view: InventoryView) -> tuple[str, ...] | None:
    spec = view.spec(Port, port)
    network = view.spec(Network, spec.network) if spec else None
    return groups_of(spec, network) if spec and network else None


def _rules(group: str, view: InventoryView, *, is_inward: bool) -> Sequence[Rule]:
    spec = view.spec(SecurityGroup, group)
    if spec is None:
        return ()
    return spec.inward if is_inward else spec.outward


def describe_rules(spec: SecurityGroup) -> Iterator[tuple[str, str]]:
    """Yield each rule of a group, by the name that logs and counters call it, and what no rule lets pass."""
    for way, rules in (("in", spec.inward), ("out", spec.outward)):
        yield from ((f"{way} {number}", rule_text(rule)) for number, rule in enumerate(rules, 1))
        if way == "in" or rules:
            yield f"{way} dropped", "what no rule allows"


def rule_text(rule: Rule) -> str:
    """Return a rule in few words: tcp 80, 443 from web-servers."""
    which = ", ".join(map(str, rule.ports or rule.types))
    what = "anything" if rule.protocol == "any" else f"{rule.protocol} {which}".strip()
    peers = ", ".join((*rule.peers, *rule.groups))
    return f"{what} with {peers}" if peers else what
