"""Admission checks for VLAN trunks to guests. Each check records its problems in `Findings` and changes nothing."""

from collections import defaultdict
from collections.abc import Mapping

from ovenbird.model.objects.kinds import Key, Port
from ovenbird.plan.admission.findings import FieldRef, Findings
from ovenbird.plan.objects.inventory import InventoryView


def check_trunk(key: Key, spec: Port, view: InventoryView, found: Findings) -> None:
    """Check a port as a member of a trunk, and as the parent of one."""
    if not (spec.parent or spec.holders):
        return
    for child, *_ in view.memoized(trunk_ports, key).values():
        what, field = ("is itself in a trunk", "parent") if spec.parent else ("is a virtual IP", "holders")
        places = found.latest_first(FieldRef(child, ("parent",)), FieldRef(key, (field,)))
        if found.once("parent", key):
            message = f"{key} {what}, so it cannot be the parent of {child}"
            found.problem(message, *places, hint="the parent is the port of the guest's own interface")
    if spec.parent and spec.vlan:
        _check_child(key, Key("Port", spec.parent), spec.vlan, view, found)


def _check_child(key: Key, parent: Key, vlan: int, view: InventoryView, found: Findings) -> None:
    spec = view.spec(Port, parent.name)
    if spec is None:
        found.missing(parent, FieldRef(key, ("parent",)))
    elif (spec.parent or spec.holders) and found.once("checked as a parent", parent):
        check_trunk(parent, spec, view, found)
    elif (first := found.earliest(view.memoized(trunk_ports, parent)[vlan])) != key:
        message = f"VLAN {vlan} of {parent} is already used by {first}{found.line_note(first)}"
        found.problem(message, FieldRef(key, ("vlan",)), hint="choose another VLAN ID")


def trunk_ports(view: InventoryView, parent: Key) -> Mapping[int, list[Key]]:
    """Return the ports in a parent's trunk by their VLAN."""
    children = defaultdict[int, list[Key]](list)
    for user in sorted(view.users(parent)):
        if user.kind == "Port" and (spec := view.spec(Port, user.name)) and spec.vlan:
            children[spec.vlan].append(user)
    return children
