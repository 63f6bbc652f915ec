"""Follows the gateway lists of foreign routers in NB, and turns a desired order into edits of them. Pure.

Ovenbird never adds a gateway to a list. Neutron's network groups change in the same transaction as the list that they
copy. A list that its owner keeps overwriting is left to that owner, so that the two never write in a loop.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace

from ovenbird.model.objects.kinds import ExternalNetwork
from ovenbird.plan.gateways.foreign.lists import Edit, ForeignPort, GatewayList, applied, edits, network_group_edits
from ovenbird.plan.gateways.routes.next_hops import is_on, watched_name
from ovenbird.plan.gateways.values import Gateways
from ovenbird.plan.objects.inventory import InventoryView

MODE = "foreign"
FOREIGN_KIND = "ForeignRouter"
"""The kind under which the controller reports problems with these routers."""
MAX_OVERWRITES = 3
OVERWRITES_WITHIN_S = 600.0


def probed_next_hops(port: ForeignPort, inventory: InventoryView) -> frozenset[str]:
    """Return the measurements of the upstream routers of the declared ExternalNetworks that a port is in."""
    addresses = [network.partition("/")[0] for network in port.networks]
    measurements = set()
    for name, declared in inventory.of_kind("ExternalNetwork").items():
        spec = declared.spec
        if not isinstance(spec, ExternalNetwork) or spec.physnet != port.physnet:
            continue
        for address in addresses:
            gateway = spec.gateway6 if ":" in address else spec.gateway
            if gateway and is_on(address, spec):
                measurements.add(watched_name(name, spec, gateway))
    return frozenset(measurements)


@dataclass(frozen=True, slots=True)
class Dispute:
    """Counts how often the owner of a list has overwritten Ovenbird's values, to prevent a write loop."""

    reason: object = None
    """Why Ovenbird edits the list. Another reason is worth another attempt."""
    overwritten_s: tuple[float, ...] = ()

    @property
    def is_lost(self) -> bool:
        """Whether the list is left to its owner until the reason changes."""
        return len(self.overwritten_s) >= MAX_OVERWRITES

    def about(self, reason: object) -> Dispute:
        """Return the dispute for the current reason."""
        return self if reason == self.reason else Dispute(reason)

    def overwritten(self, now_s: float) -> Dispute:
        """Return the dispute after another write by the owner."""
        recent = (at_s for at_s in self.overwritten_s if now_s - at_s < OVERWRITES_WITHIN_S)
        return replace(self, overwritten_s=(*recent, now_s))


@dataclass(frozen=True, slots=True, kw_only=True)
class ListState:
    """What is kept for one list between decisions."""

    rows: GatewayList
    """The list as it was last read."""
    order: tuple[str, ...]
    """The desired order."""
    requests: Mapping[str, int]
    """Port -> the last operator request that was carried out."""
    edits: tuple[Edit, ...] = ()
    """What remains to be written, also to its network groups."""
    written: GatewayList | None = None
    """The list as Ovenbird has left it, until NB shows something else."""
    dispute: Dispute = Dispute()
    group_disputes: Mapping[str, Dispute] = field(default_factory=dict)
    """By network group. A dispute over one of them never keeps the router from moving."""
    problems: tuple[str, ...] = ()
    """What is left to the owner, as the end of a sentence about the router."""


def order_in_nb(rows: GatewayList) -> tuple[str, ...]:
    """Return a list's order. If the owner has deleted all gateways that Ovenbird had left in it, the others return."""
    return rows.order or rows.owner_order


def after_read(state: ListState, rows: GatewayList, now_s: float) -> ListState:
    """Return the state for the current rows. It starts from their order if anyone else has changed them."""
    if rows == (state.written or state.rows):
        return replace(state, rows=rows)
    dispute = state.dispute if state.written is None else state.dispute.overwritten(now_s)
    return replace(state, rows=rows, order=order_in_nb(rows), written=None, dispute=dispute)


def with_order(
    state: ListState, order: tuple[str, ...], network_groups: Iterable[GatewayList], gateways: Gateways | None
) -> ListState:
    """Return the state with the edits for an order. It keeps its own order if the list is left to its owner."""
    list_edits = edits(state.rows, order)
    problems = []
    if _is_left_to_owner(state.dispute, list_edits):
        if order[:1] != state.rows.order[:1]:
            problems.append(_disputed(f"should be on {order[0]}", "its gateway priorities"))
        list_edits = ()
        order = state.order

    edited = applied(state.rows, list_edits)
    dead_members = gateways.dead.intersection(edited.order) if gateways else None
    reason = (edited.order, edited.owner_order, state.dispute.reason, dead_members)
    due = list(list_edits)
    group_disputes = {}
    for group in network_groups:
        group_disputes[group.uuid] = state.group_disputes.get(group.uuid, Dispute()).about(reason)
        group_edits = network_group_edits(group, edited, gateways)
        if _is_left_to_owner(group_disputes[group.uuid], group_edits):
            wish = f"should have its external ports on {applied(group, group_edits).order[0]}"
            problems.append(_disputed(wish, f"the HA chassis group {group.sb_name}"))
        else:
            due += group_edits
    return replace(state, order=order, edits=tuple(due), group_disputes=group_disputes, problems=tuple(problems))


def after_write(state: ListState, now_s: float) -> ListState:
    """Return the state after its edits were committed.

    An edit has no effect if the owner has changed its row meanwhile. Only the next read shows whether that happened.
    """
    written = state.written
    if any(edit.gateways.uuid == state.rows.uuid for edit in state.edits):
        written = applied(state.rows, state.edits)
    # Another write of a network group for the same reason is needed only if its owner has undone this one.
    changed = {edit.gateways.uuid for edit in state.edits if edit.changes_list}
    group_disputes = dict(state.group_disputes)
    for uuid in changed & group_disputes.keys():
        group_disputes[uuid] = group_disputes[uuid].overwritten(now_s)
    return replace(state, edits=(), written=written, group_disputes=group_disputes)


def _is_left_to_owner(dispute: Dispute, wanted: Collection[Edit]) -> bool:
    return dispute.is_lost and any(edit.changes_list for edit in wanted)


def _disputed(wish: str, what: str) -> str:
    return f"{wish}, but the system that created it has overwritten {what} {MAX_OVERWRITES} times"
