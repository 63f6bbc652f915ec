"""The in-memory desired state: the inventory and other records, updated incrementally from the replica.

It must never write or wait. The store's pump task feeds it one complete change set at a time.
"""

import copy
import sys
import time
from asyncio import CancelledError
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Any
from weakref import WeakSet

from ovenbird.controller.store.batches import Batch, Batches, Stored, batch_id, read_stored
from ovenbird.controller.store.records import (
    AccessRecord,
    AttachmentRecord,
    ClusterRecord,
    EventRecord,
    GatewayChangeRecord,
    HandoverRecord,
    JoinTokenRecord,
    NodeRecord,
    PreferredGatewayRecord,
    UnreadableRow,
    read_access,
    read_attachment,
    read_cluster,
    read_event,
    read_gateway_change,
    read_handover,
    read_join_token,
    read_node,
    read_preferred_gateway,
)
from ovenbird.model.objects.kinds import Declared, Key
from ovenbird.model.records.marks import UUID_MARK
from ovenbird.model.reports.heartbeat import HELD
from ovenbird.plan.objects.inventory import Inventory

RowChange = tuple[str, Mapping[str, Any] | None, Mapping[str, Any] | None]
"""Table, old row, new row."""

UNCHECKED_LOCK_AGE_S = 10.0
"""5 s less than the age at which a heartbeat is stale."""


@dataclass(slots=True)
class StateChange:
    """The effect of one change set."""

    objects: dict[Key, Declared | None] = field(default_factory=dict)
    """The previous value of each changed object, or None if it is new."""
    nodes: set[str] = field(default_factory=set)
    """Hosts whose record changed in more than its heartbeat."""
    attachments: set[str] = field(default_factory=set)
    cluster: bool = False
    """Whether the Cluster row or a mark changed."""
    gateways: bool = False
    """Whether drained gateways or preferred gateways changed."""
    events: list[EventRecord] = field(default_factory=list)
    """New entries in the event log."""

    def __bool__(self) -> bool:
        return bool(self.objects or self.nodes or self.attachments or self.cluster or self.gateways)


class DeclaredState:
    """The inventory, nodes, attachments and other records of the cluster."""

    def __init__(self, version: int = 0) -> None:
        self.inventory = Inventory()
        self.version = version
        """Increases with every change set."""
        self.cluster: ClusterRecord | None = None
        self.nodes: dict[str, NodeRecord] = {}
        self.attachments: dict[str, AttachmentRecord] = {}
        self.join_tokens: dict[str, JoinTokenRecord] = {}
        """By host."""
        self.drained: set[str] = set()
        """Names of the drained gateways."""
        self.homes: dict[str, PreferredGatewayRecord] = {}
        """The preferred gateways that operators requested, by router."""
        self.handovers: dict[tuple[str, int], HandoverRecord] = {}
        """Agents' acknowledgments of handover requests, by gateway and request number."""
        self.gateway_changes: dict[tuple[int, str], GatewayChangeRecord] = {}
        """The latest changes of active gateways, by time and router."""
        self.access: dict[str, AccessRecord] = {}
        """By user."""
        self.events: list[EventRecord] = []
        """The latest events, in order of arrival."""
        self.requests: dict[str, str] = {}
        """The values of the table `Request`, by key."""
        self.marks_in_rows: dict[str, str] = {}
        """The values of the table `Record`, by key."""
        self.marks: Mapping[str, str] = {}
        """All marks, wherever they are stored (`model.records.marks`)."""
        self.unreadable: dict[Key, str] = {}
        """Stored objects that this version cannot read, with the reason."""
        self.batches = Batches()
        """Large changes that are not unpacked into Object rows yet. Their objects are part of the desired state."""
        self.live = self
        """The state that is kept up to date, which is another one if this is a snapshot."""
        self._expected: dict[Key, tuple[Declared, Mapping[str, Any]]] = {}
        self._sharers = WeakSet[DeclaredState]()
        """The snapshots that share the inventory."""

    @property
    def revision(self) -> int:
        """Revision of the desired state, or 0 if nothing has been declared yet."""
        return self.cluster.revision if self.cluster else 0

    @property
    def epoch(self) -> int | None:
        """Epoch of the active controller, or None while it is unknown."""
        return self.cluster.epoch if self.cluster else None

    @property
    def cluster_uuid(self) -> str:
        """The cluster's UUID, or "" until the state is loaded."""
        return self.marks.get(UUID_MARK, "")

    def expect(self, writing: Mapping[Key, tuple[Declared, Mapping[str, Any]]], batches: Iterable[Batch] = ()) -> None:
        """Register the objects and rows being written, so that they need no parsing when the server sends them back."""
        self.live._expected = dict(writing)
        self.live.batches.expect(batches)

    @contextmanager
    def snapshot(self) -> Iterator[DeclaredState]:
        """Provide a copy that a thread can read while this state changes.

        The inventory is shared, and is copied only if an object changes meanwhile. After a cancellation it stays
        shared for as long as the thread, which may still be running, has the copy.
        """
        frozen = copy.copy(self)
        for name, value in vars(self).items():
            if isinstance(value, dict | set | list | Batches):
                setattr(frozen, name, value.copy())
        self._sharers.add(frozen)
        try:
            yield frozen
        finally:
            if not isinstance(sys.exception(), CancelledError):
                self._sharers.discard(frozen)

    def feed(self, changes: Iterable[RowChange]) -> StateChange:
        """Apply the row changes of one transaction, or the initial content, and return their effect."""
        change = StateChange()
        self.version += 1
        batches = list[tuple[Mapping[str, Any] | None, Mapping[str, Any] | None]]()
        keyed = list[RowChange]()
        for table, old, new in changes:
            match table:
                case "Object":
                    self._feed_object(old, new, change)
                case "Batch":
                    batches.append((old, new))
                case "Record" | "Request":
                    keyed.append((table, old, new))
                case "Node":
                    self._feed_node(old, new, change)
                case "Invitation" | "Access" | "Event":
                    self._feed_tokens_and_events(table, old, new, change)
                case "Attachment":
                    self._feed_attachment(old, new, change)
                case "Gateway" | "Home" | "Handover" | "GatewayChange":
                    self._feed_gateways(table, old, new, change)
                case "Cluster":
                    self.cluster = read_cluster(new) if new is not None else None
                    change.cluster = True
        self._feed_batches(batches, change)
        self._feed_keyed(keyed, change)
        return change

    def _feed_keyed(self, rows: list[RowChange], change: StateChange) -> None:
        """Apply rows of `Record` and `Request`. Deletions go first, because a key may have moved to a new row."""
        values = {"Record": self.marks_in_rows, "Request": self.requests}
        for table, old, _ in rows:
            if old is not None:
                values[table].pop(old["key"], None)
        for table, _, new in rows:
            if new is not None:
                values[table][new["key"]] = new["value"]
        if change.cluster or any(table == "Record" for table, _, _ in rows):
            self.marks, change.cluster = {**(self.cluster.marks if self.cluster else {}), **self.marks_in_rows}, True

    def _feed_object(self, old: Mapping[str, Any] | None, new: Mapping[str, Any] | None, change: StateChange) -> None:
        if new is None or (old is not None and _key(old) != _key(new)):
            self._apply_row(_key(old), None, change)
        if new is not None:
            self._apply_row(_key(new), new, change)

    def _apply_row(self, key: Key, row: Mapping[str, Any] | None, change: StateChange) -> None:
        """Apply an Object row. A batch that overlays the object takes precedence."""
        if key in self.batches:
            self.batches.note_row(key, row)
        else:
            self._set_object(key, self._read(key, row) if row is not None else None, change)

    def _feed_batches(
        self, rows: Iterable[tuple[Mapping[str, Any] | None, Mapping[str, Any] | None]], change: StateChange
    ) -> None:
        """Remove deleted batches, then overlay new ones. Runs after all Object rows, whose order is arbitrary."""
        rows = list(rows)
        for old, _ in rows:
            if old is None:
                continue
            self.unreadable.pop(_batch_key(old), None)
            for key, batched, stored in self.batches.remove(batch_id(old)):
                if stored is not batched:
                    self._set_object(key, stored, change)
        for _, new in rows:
            if new is None:
                continue
            try:
                batch = self.batches.read(new)
            except UnreadableRow as error:
                self.unreadable[_batch_key(new)] = str(error)
                continue
            self.batches.overlay(batch, [self._stored(entry.key) for entry in batch.entries])
            for entry in batch.entries:
                self._set_object(entry.key, entry.stored, change)

    def _stored(self, key: Key) -> Stored:
        why = self.unreadable.get(key)
        return self.inventory.get(key) if why is None else UnreadableRow(why)

    def _set_object(self, key: Key, stored: Stored, change: StateChange) -> None:
        """Set the current value of an object."""
        if isinstance(stored, UnreadableRow):
            # Keep the last readable value. This controller does not lead until the object is readable (`Leadership`).
            self.unreadable[key] = str(stored)
        else:
            self._put(key, stored, change)

    def _put(self, key: Key, declared: Declared | None, change: StateChange) -> None:
        if self._sharers:
            self.inventory = self.inventory.copy()
            self._sharers.clear()
        change.objects.setdefault(key, self.inventory.get(key))
        if self.unreadable:
            self.unreadable.pop(key, None)
        if declared is None:
            self.inventory.remove(key)
        else:
            self.inventory.put(declared)

    def _read(self, key: Key, row: Mapping[str, Any]) -> Stored:
        if (expected := self._expected.pop(key, None)) is not None:
            declared, written = expected
            if row["revision"] == written["revision"] and (row["spec"], row["assigned"]) == (
                written["spec"],
                written["assigned"],
            ):
                return declared  # kind and name match, because they are the key
        return read_stored(row)

    def _feed_node(self, old: Mapping[str, Any] | None, new: Mapping[str, Any] | None, change: StateChange) -> None:
        before = self.nodes.pop(old["name"], None) if old is not None else None
        if new is not None:
            known = before.facts if before is not None and old is not None and old["facts"] == new["facts"] else None
            self.nodes[new["name"]] = _with_arrival_time(read_node(new, known), before)
        for row in (old, new):
            if row is not None and (old is None or new is None or _without_heartbeat(old) != _without_heartbeat(new)):
                change.nodes.add(row["name"])

    def _feed_gateways(
        self, table: str, old: Mapping[str, Any] | None, new: Mapping[str, Any] | None, change: StateChange
    ) -> None:
        change.gateways = change.gateways or table in ("Gateway", "Home")
        for row, is_there in ((old, False), (new, True)):
            if row is None:
                continue
            match table:
                case "Gateway":
                    (self.drained.add if is_there and row["drained"] else self.drained.discard)(row["name"])
                case "Home":
                    self.homes.pop(row["router"], None)
                    if is_there:
                        self.homes[row["router"]] = read_preferred_gateway(row)
                case "Handover":
                    self.handovers.pop((row["gateway"], row["request"]), None)
                    if is_there:
                        self.handovers[row["gateway"], row["request"]] = read_handover(row)
                case _:
                    self.gateway_changes.pop((row["at_ms"], row["router"]), None)
                    if is_there:
                        self.gateway_changes[row["at_ms"], row["router"]] = read_gateway_change(row)

    def _feed_tokens_and_events(
        self, table: str, old: Mapping[str, Any] | None, new: Mapping[str, Any] | None, change: StateChange
    ) -> None:
        """Apply a change of a join token, a user's access or an event."""
        if old is not None:
            match table:
                case "Invitation":
                    self.join_tokens.pop(old["host"], None)
                case "Access":
                    self.access.pop(old["name"], None)
                case _:
                    self.events.remove(read_event(old))
        if new is not None:
            match table:
                case "Invitation":
                    self.join_tokens[new["host"]] = read_join_token(new)
                case "Access":
                    self.access[new["name"]] = read_access(new)
                case _:
                    self.events.append(read_event(new))
                    change.events.append(self.events[-1])

    def _feed_attachment(
        self, old: Mapping[str, Any] | None, new: Mapping[str, Any] | None, change: StateChange
    ) -> None:
        if old is not None:
            self.attachments.pop(old["port"], None)
            change.attachments.add(old["port"])
        if new is not None:
            self.attachments[new["port"]] = read_attachment(new)
            change.attachments.add(new["port"])


def _key(row: Mapping[str, Any] | None) -> Key:
    assert row is not None
    return Key(row["kind"], row["name"])


def _batch_key(row: Mapping[str, Any]) -> Key:
    return Key("Batch", f"{row['revision']}/{row['part']}")


def _with_arrival_time(node: NodeRecord, before: NodeRecord | None) -> NodeRecord:
    """Return a host's record with the arrival time of its heartbeat, and with what its previous reports show."""
    if before is None:
        # The row of a host that holds a lock is always old. It is not down before its lock could be checked.
        is_locking = node.facts.heartbeat_locks == HELD
        return replace(node, locked_s=time.monotonic() - UNCHECKED_LOCK_AGE_S) if is_locking else node
    is_other = before.boot_id != node.boot_id
    is_back = is_other and bool(node.boot_id) and node.boot_id == before.former_boot_id
    ahead_s = node.heartbeat_s - time.time()
    is_late = ahead_s < before.timely_ahead_s - 1  # a heartbeat has whole seconds
    has_clock_stepped = is_late and before.is_late
    node = replace(
        node,
        timely_ahead_s=ahead_s if has_clock_stepped else max(ahead_s, before.timely_ahead_s),
        is_late=is_late,
        locked_s=before.locked_s,
        former_boot_id=before.boot_id if is_other else before.former_boot_id,
        alternated_s=time.monotonic() if is_back else before.alternated_s,
    )
    if before.heartbeat_s == node.heartbeat_s:
        return replace(node, came_s=before.came_s, clock_ahead_s=before.clock_ahead_s)
    return replace(node, came_s=time.monotonic(), clock_ahead_s=ahead_s)


def _without_heartbeat(row: Mapping[str, Any]) -> dict[str, Any]:
    return {column: value for column, value in row.items() if column != "heartbeat_s"}
