"""Maps the ACLs in a trace back to the declared rules of security groups."""

from collections.abc import Iterator, Sequence

from ovenbird.model.objects.kinds import Network, Port, SecurityGroup
from ovenbird.model.objects.security_groups import Rule
from ovenbird.plan.northbound.security_groups import rules_by_match
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.reachability import groups_of
from ovenbird.plan.trace.flow import DropReason, Flow
from ovenbird.plan.trace.output import Step


def acl_drop_reason(step: Step, earlier: Sequence[Step], flow: Flow, view: InventoryView) -> DropReason:
    """Return the reason why an ACL table dropped a packet. Newer OVN drops it one table after the matching ACL."""
    if step.table.endswith("_action"):
        step = next(
            (each for each in reversed(earlier) if each.table.endswith("_eval") and "port == " in each.match), step
        )
    is_inward = step.table.startswith("ls_out")
    port = step.outport if is_inward else step.inport
    if "@sg_" not in step.match or (groups := _groups(port, view)) is None:
        return DropReason(
            "foreign_acl", f"dropped by an ACL that Ovenbird does not manage: {step.match}", "see `ovn-nbctl acl-list`"
        )
    direction, verb = ("in", "receive") if is_inward else ("out", "send")
    allowed = [rule_text(each) for group in groups for each in _rules(group, view, is_inward=is_inward)]
    named = ", ".join(f"SecurityGroup/{group}" for group in groups)
    peer = f"from {flow.source}" if is_inward else f"to {flow.target}"
    permitted = f"the port may {verb} {'; '.join(allowed) or 'nothing'}"
    ports = f", ports: [{flow.protocol.port}]" if flow.protocol.port else ""
    wanted = f"{{protocol: {flow.protocol.name}{ports}}}"
    # A first `out` rule would restrict all ports of a group that has none.
    fitting = (each for each in groups if (spec := view.spec(SecurityGroup, each)) and spec.restricts_outward)
    chosen = "" if is_inward or len(groups) < 2 else next(fitting, "")
    where = f"SecurityGroup/{chosen}" if chosen else "the group" if len(groups) < 2 else "one of the groups"
    return DropReason(
        "security_group",
        f"no rule of {named} allows Port/{port} to {verb} {flow.protocol} {peer}: {permitted}",
        f"to allow it, add the rule {wanted} to `{direction}` of {where}",
    )


def allowed_by(step: Step, view: InventoryView) -> str:
    """Describe the rule that allowed a packet in an ACL table, or return "" if no rule was needed."""
    is_inward = step.table.startswith("ls_out")
    for group in _groups(step.outport if is_inward else step.inport, view) or ():
        spec = view.spec(SecurityGroup, group)
        for match, label in rules_by_match(group, spec, view).items() if spec else ():
            if f"{match})" in step.match:
                direction, number = label.split()
                rule = _rules(group, view, is_inward=is_inward)[int(number) - 1]
                return f"allowed by SecurityGroup/{group}, {direction}: {rule_text(rule)}"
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
    """Yield the label and description of each rule of a group, and of the default drop.

    Logs and counters use the labels.
    """
    for direction, rules in (("in", spec.inward), ("out", spec.outward)):
        yield from ((f"{direction} {number}", rule_text(rule)) for number, rule in enumerate(rules, 1))
        if direction == "in" or spec.restricts_outward:
            yield f"{direction} dropped", "traffic that no rule allows"


def rule_text(rule: Rule) -> str:
    """Summarize a rule, e.g. "tcp 80, 443 with web-servers"."""
    which = ", ".join(map(str, rule.ports or rule.types))
    protocol = f"protocol {rule.protocol}" if rule.protocol.isdigit() else rule.protocol
    what = "anything" if protocol == "any" else f"{protocol} {which}".strip()
    peers = ", ".join((*rule.peers, *rule.groups))
    return f"{what} with {peers}" if peers else what
