"""Reads and changes the desired state of a cluster in its Ovenbird database.

Reads are served from a local replica. `controller.store.writer` writes each change in one transaction, whatever its
size. This module must never write to NB.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence, Sized
from dataclasses import replace
from functools import partial
from types import TracebackType
from typing import Any
from uuid import uuid4

from ovenbird.controller.events import (
    CHANGE_MADE,
    STORE_OBJECT_UNREADABLE,
    STORE_READY,
    STORE_WRONG_CLUSTER,
    Events,
)
from ovenbird.controller.store import event_log, history, proposals, rollback_and_restore
from ovenbird.controller.store.marks import overwrite_marks
from ovenbird.controller.store.migration import keep_migrated
from ovenbird.controller.store.proposals import NO_INTENT, ApplyOutcome, Guard, Intent
from ovenbird.controller.store.records import CLUSTER_UUID, AttachmentRecord, EventRecord, NodeRecord
from ovenbird.controller.store.state import DeclaredState, StateChange
from ovenbird.controller.store.unpacking import unpack_first
from ovenbird.controller.store.validation import Large, Validation, Validator, items_of
from ovenbird.controller.store.writer import BULK_OBJECTS, WRITE_TIMEOUT_S, Proposal, Writer
from ovenbird.controller.supervisor import keep_running
from ovenbird.controller.waiting import POLL_S, ChangeNotifier
from ovenbird.model.cluster import Access, Cluster, Database, Role
from ovenbird.model.errors import OvenbirdError, Refused, Timeout, Unavailable
from ovenbird.model.manifests.documents import Document
from ovenbird.model.objects.kinds import Host, Key
from ovenbird.model.records.marks import TABLE as RECORDS
from ovenbird.model.records.marks import UUID_MARK
from ovenbird.model.records.pause import current_pause
from ovenbird.ovsdb import Backoff, Client, DeadlineExceeded, OvsdbError, Replica, Transaction
from ovenbird.plan.admission.address_conflicts import ProbeResults
from ovenbird.plan.admission.admit import admit_delete
from ovenbird.plan.admission.ownership.sets import NO_CLAIM, Claim, claimed, pruned, require_deletable
from ovenbird.plan.admission.uplinks import HostLinks
from ovenbird.plan.capabilities import Capabilities
from ovenbird.plan.databases.lineage import Lineage
from ovenbird.plan.databases.terms import STANDBYS, TERMS, Copy, Safety, read_copy, safety
from ovenbird.plan.northbound.foreign_addresses import ForeignAddresses
from ovenbird.plan.objects.change import Admission
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.objects.rbac import RBAC_TABLES, rbac_rows, spoofed_nodes
from ovenbird.plan.operations.rbac import access_mark
from ovenbird.plan.status.silence import Reception
from ovenbird.process.system.keys import tls_of

_WHOLE_TABLES: Mapping[str, None] = dict.fromkeys(
    (
        *("Cluster", "Object", "Batch", "Node", "Attachment", "Gateway", "Home", "Handover", "GatewayChange"),
        *("Invitation", "Access", "Record", "Request", event_log.TABLE, TERMS, STANDBYS, *RBAC_TABLES),
    )
)
TABLES = {**_WHOLE_TABLES, history.TABLE: history.REPLICATED_COLUMNS}
INIT_TIMEOUT_S = 5.0
STANDBY_TIMEOUT_S = 45.0
"""Longer than the active host needs to exclude a standby that has failed."""
FAST_BACKOFF = Backoff(cap_ms=500)
"""There are few central hosts and every request waits for them, so they look for a new leader often."""
BULK_OPERATIONS = 500
"""With this many operations or more, a transaction's reply does not wait for the replica's update."""
LONG_PROBE_MS = 30_000
"""A long probe interval, because an unresponsive leader without a successor is only busy.

Disconnecting after 10 s would lose the locks and force a full reload. If the leader is really lost, the client moves to
the new leader within two seconds.
"""
SETTLE_TURNS = 8
"""Event loop iterations after which the pump task has certainly run."""


class Store:
    """The desired state. An async context manager; await `ready` before the first read."""

    def __init__(
        self,
        cluster: Cluster,
        events: Events,
        *,
        remotes: Sequence[str] | None = None,
        capabilities: Callable[[], Capabilities] = Capabilities,
        foreign: Callable[[], ForeignAddresses] = dict,
    ) -> None:
        """`capabilities` and `foreign` return what admission needs from NB."""
        self.cluster = cluster
        self._capabilities = capabilities
        self._foreign = foreign
        self.events = events
        self.client = Client(
            Database.OVENBIRD.value,
            tuple(remotes or cluster.central_remotes(Database.OVENBIRD)),
            tls=tls_of(cluster),
            leader_only=True,
            probe_interval_ms=LONG_PROBE_MS,
            backoff=FAST_BACKOFF,
            bulk_operations=BULK_OPERATIONS,
        )
        self.reception = Reception()
        self._writer = Writer(self)
        self._validator = Validator()
        self._replica = Replica(self.client, TABLES)
        self.state = DeclaredState()
        self._subscribers: list[Callable[[StateChange], None]] = []
        self._changing = ChangeNotifier()
        self._failure: OvenbirdError | None = None
        self._began_ms = int(1000 * time.time())
        self._fed_version = 0
        """Version of the replica that the state reflects."""
        self._tasks: list[asyncio.Task[None]] = []

    async def __aenter__(self) -> Store:
        await self.client.__aenter__()
        await self._replica.__aenter__()
        self._tasks = [
            asyncio.create_task(
                keep_running(
                    "store-migration", partial(keep_migrated, self.client, self.cluster, self.events), self.events
                )
            ),
            asyncio.create_task(keep_running("store-pump", self._pump, self.events)),
            asyncio.create_task(self._create_cluster_row(), name="store-found"),
        ]
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self._replica.__aexit__(kind, error, trace)
        await self.client.__aexit__(kind, error, trace)

    # Reading the desired state.

    @property
    def inventory(self) -> Inventory:
        """The declared objects. They can change at any await, so do not keep results across one."""
        return self.state.inventory

    @property
    def revision(self) -> int:
        """Revision of the desired state."""
        return self.state.revision

    @property
    def epoch(self) -> int | None:
        """Epoch of the active controller, or None while the state is not in sync."""
        return self.state.epoch if self.synced else None

    @property
    def objects(self) -> int:
        """Number of declared objects in the local replica."""
        return len(self.state.inventory)

    @property
    def is_readable(self) -> bool:
        """Whether this version can read every stored object."""
        return not self.state.unreadable

    @property
    def mark(self) -> str:
        """ID of the latest write made through this host."""
        return self.state.marks.get(self.events.node, "")

    def sign(self, txn: Transaction, mark: str, summary: event_log.ChangeSummary) -> None:
        """Add a write ID, by which the commit can be recognized if the reply is lost, an event and the history."""
        if summary.previous is not None:
            history.record(txn, summary.previous, self._replica.table(history.TABLE).values())
        overwrite_marks(txn, {self.events.node: mark})
        if self.cluster.is_active_backup:
            txn.commit_durably()
            if self._replica.has(TERMS):
                txn.mutate(TERMS, "changes", "+=", 1, where=[("is_current", "==", True)])
        by = event_log.current_requester.get()
        if by is not None:
            event_log.record_change(txn, summary, by, self.events.node, self.state.events)

    @property
    def copy(self) -> Copy | None:
        """The terms and the position of the active database; None with Raft, whose commits are on a majority."""
        if not self.cluster.is_active_backup:
            return None
        revision = max((row["revision"] for row in self._replica.table("Cluster").values()), default=0)
        return read_copy(revision, self._replica.table(TERMS), self._replica.table(STANDBYS).values())

    async def wait_for_standbys(self, written: Lineage) -> None:
        """Wait until every host that could be promoted has the last change of a lineage. Raises Timeout."""

        def judge() -> Safety:
            copy = self.copy
            if copy is None or not self._replica.synced:
                return Safety.UNCONFIRMED if copy else Safety.SAFE
            return safety(written, copy, self._declared_centrals())

        with contextlib.suppress(TimeoutError):
            await self.wait_for(lambda: judge() is not Safety.UNCONFIRMED, timeout_s=STANDBY_TIMEOUT_S)
        if (found := judge()) is not Safety.SAFE:
            why = "the databases have failed over" if found is Safety.LOST else "the standby has not confirmed it"
            raise Timeout(
                f"the change may or may not have been applied: {why}",
                code="outcome_unknown",
                hint="check in `ovenbird status` that the standby and Pacemaker are running, and apply it again; "
                "objects that were already applied stay unchanged",
            )

    def _declared_centrals(self) -> list[str]:
        """Return the central hosts, without any that a change has just removed."""
        if not self.cluster.declared:
            return [host.name for host in self.cluster.centrals]
        specs = ((name, host.spec) for name, host in self.inventory.of_kind("Host").items())
        return [name for name, spec in specs if isinstance(spec, Host) and Role.CENTRAL.value in spec.roles]

    @property
    def paused(self) -> bool:
        """Whether an operator has paused the cluster."""
        return self.state.cluster is not None and current_pause(self.state.cluster.marks, time.time()) is not None

    @property
    def synced(self) -> bool:
        """Whether the state is loaded and currently in sync."""
        return self._replica.synced and self.state.cluster is not None and self._failure is None

    def grant(self, txn: Transaction) -> bool:
        """Add operations that correct the RBAC rows of this database, and return whether any were needed."""
        is_wrong = False
        for table, uuid, columns in rbac_rows():
            there = self._replica.table(table).get(uuid)
            if there is None:
                txn.insert(table, columns, uuid=uuid)
            elif any(there[name] != value for name, value in columns.items()):
                txn.update(table, columns, uuid=uuid)
            else:
                continue
            is_wrong = True
        return is_wrong

    def impostors(self) -> frozenset[str]:
        """Return the UUIDs of Node rows that block other hosts from writing their own reports."""
        return spoofed_nodes({uuid: row["name"] for uuid, row in self._replica.table("Node").items()})

    def nodes(self) -> tuple[NodeRecord, ...]:
        """Return all host records, sorted by name."""
        return tuple(self.state.nodes[name] for name in sorted(self.state.nodes))

    def attachments(self) -> tuple[AttachmentRecord, ...]:
        """Return all attachments, sorted by port."""
        return tuple(self.state.attachments[port] for port in sorted(self.state.attachments))

    def subscribe(self, subscriber: Callable[[StateChange], None]) -> None:
        """Register a function to call for each change, in commit order. It must not block."""
        self._subscribers.append(subscriber)

    async def ready(self, timeout_s: float) -> None:
        """Wait until the state is loaded and in sync.

        Raises Unavailable with the reason for each remote, or Refused `wrong_cluster` for another cluster's database.
        """
        with contextlib.suppress(TimeoutError):
            await self.wait_for(lambda: self.synced or self._failure is not None, timeout_s=timeout_s)
        if self._failure is not None:
            raise self._failure
        if not self.synced:
            raise self._unavailable(timeout_s)

    async def wait_for(self, condition: Callable[[], bool], *, timeout_s: float) -> None:
        """Wait until a condition on the state holds. Raises TimeoutError."""
        await self._changing.wait_for(condition, timeout_s=timeout_s)

    async def catch_up(self, *, timeout_s: float) -> None:
        """Wait until the state includes everything committed before the call. Raises OvsdbError.

        The server sends pending updates before any reply, and the client handles both in that order.
        """
        await self.client.echo(timeout_s=timeout_s)
        for _ in range(SETTLE_TURNS):
            if self._fed_version == self._replica.version:
                return
            await asyncio.sleep(0)
        # Rows that changed and changed back produce no change set, so the state is up to date.

    async def is_current(self, *, timeout_s: float) -> bool:
        """Whether the leader confirms the state now. `synced` stays true for the first seconds of a partition."""
        try:
            await self.catch_up(timeout_s=timeout_s)
        except OvsdbError:
            return False
        return self.synced

    # Changing the desired state. Each method is atomic and may raise Unavailable or Timeout.

    async def apply(
        self,
        documents: Sequence[Document] | Large[Document],
        *,
        dry_run: bool = False,
        joining: Collection[str] = (),
        interfaces: Mapping[str, HostLinks] | None = None,
        probed: ProbeResults | None = None,
        intent: Intent = NO_INTENT,
        guard: Guard | None = None,
        timeout_s: float = WRITE_TIMEOUT_S,
    ) -> ApplyOutcome:
        """Apply documents atomically. Raises UserError with all problems of all documents.

        `joining` names the hosts that may be new.
        """

        def admit(state: DeclaredState) -> Callable[[], Admission]:
            observed = proposals.Observed(probed=probed, interfaces=interfaces, foreign=self._foreign())
            check = partial(proposals.admitted, state, self.cluster, joining=joining, capabilities=self._capabilities())

            def admitted() -> Admission:
                own = claimed(state.inventory, items_of(documents), intent.claim)
                admission = check(own, deleted=pruned(state.inventory, own, intent.claim), observed=observed)
                proposals.require_revision(state, admission, intent.if_revision)
                return admission

            return admitted

        propose = partial(proposals.propose_request, dry_run=dry_run, detach=intent.detach, cause=intent.message)
        steps = Validation(admit=admit, guard=guard, propose=propose, dry_run=dry_run)
        return await self._change(steps, documents, timeout_s)

    async def delete(
        self,
        keys: Iterable[Key] | Large[Key],
        *,
        dry_run: bool = False,
        detach: bool = False,
        claim: Claim = NO_CLAIM,
        guard: Guard | None = None,
        timeout_s: float = WRITE_TIMEOUT_S,
    ) -> ApplyOutcome:
        """Delete objects atomically. Raises Refused if one is in use, naming the objects that use it."""
        wanted = keys if isinstance(keys, Large) else tuple(keys)

        def admit(state: DeclaredState) -> Callable[[], Admission]:
            def admitted() -> Admission:
                require_deletable(state.inventory, found := items_of(wanted), claim)
                return admit_delete(state.inventory, found)

            return admitted

        propose = partial(proposals.propose_request, dry_run=dry_run, detach=detach)
        steps = Validation(admit=admit, guard=guard, propose=propose, dry_run=dry_run)
        return await self._change(steps, wanted, timeout_s)

    async def revert(
        self,
        earlier: rollback_and_restore.EarlierState,
        *,
        dry_run: bool,
        guests: Mapping[str, str],
        guard: Guard | None,
    ) -> ApplyOutcome:
        """Return objects and attachments to an earlier state atomically. See `rollback_and_restore.propose`."""

        def admit(state: DeclaredState) -> Callable[[], Admission]:
            return partial(rollback_and_restore.admitted, state, self.cluster, earlier, self._capabilities())

        propose = partial(
            rollback_and_restore.propose, cluster=self.cluster, earlier=earlier, dry_run=dry_run, guests=guests
        )
        steps = Validation(admit=admit, guard=guard, propose=propose, dry_run=dry_run)
        return await self._change(steps, earlier.objects, WRITE_TIMEOUT_S)

    async def _change(self, steps: Validation, items: Sized | Large[Any], timeout_s: float) -> ApplyOutcome:
        """Validate a change of some items beside the event loop, and commit it."""
        steps = replace(steps, sets=event_log.requester_sets())
        if isinstance(items, Large):
            steps, objects = replace(steps, render=items.render), 0 if steps.dry_run else BULK_OBJECTS
        else:
            objects = len(items)
        return await self._writer.write(
            lambda: self._validator.proposal(self.state, steps),
            timeout_s=timeout_s,
            objects=objects,
            dry_run=steps.dry_run,
        )

    async def attach(
        self, port: str, node: str, spec: Mapping[str, Any], *, timeout_s: float = WRITE_TIMEOUT_S
    ) -> AttachmentRecord:
        """Attach a port to a node. Repeating the same attachment succeeds; a different one raises Refused."""
        return await self.write(
            lambda: proposals.attach(self.state, self.cluster, port, node, spec), timeout_s=timeout_s
        )

    async def detach(self, port: str, *, timeout_s: float = WRITE_TIMEOUT_S) -> None:
        """Detach a port. Raises UserError if it is not attached."""
        await self.write(lambda: proposals.detach(self.state, port), timeout_s=timeout_s)

    async def unpack(self, *, timeout_s: float = WRITE_TIMEOUT_S) -> None:
        """Unpack the oldest batch into Object rows. The desired state does not change."""
        await self.write(
            lambda: unpack_first(self.state, None, is_final=True) or Proposal(None, None), timeout_s=timeout_s
        )

    async def write[T](self, propose: Callable[[], Proposal[T]], *, timeout_s: float = WRITE_TIMEOUT_S) -> T:
        """Commit the proposal that `propose` makes from the latest state.

        For callers that build their own proposals.
        """

        async def proposed() -> Proposal[T]:
            return propose()

        return await self._writer.write(proposed, timeout_s=timeout_s)

    # Keeping the state in sync.

    async def _pump(self) -> None:
        def is_converted(replica: Replica) -> bool:
            return replica.synced and replica.has(RECORDS)

        while not is_converted(self._replica):
            with contextlib.suppress(DeadlineExceeded):
                await self._replica.wait_until(is_converted, timeout_s=POLL_S)
        # Start from scratch: the first change set is the full content.
        self.state, session = DeclaredState(self.state.version), None
        async for changes in self._replica.changes():
            if (is_new := self.client.session is not session) or any(row.table == "Node" for row in changes.rows):
                self.reception = self.reception.heard(time.monotonic(), is_new_session=is_new)
                session = self.client.session
            self._fed_version = self._replica.version
            unreadable = set(self.state.unreadable)
            change = self.state.feed((row.table, row.old, row.new) for row in changes.rows)
            for key in set(self.state.unreadable) - unreadable:
                self.events.emit(STORE_OBJECT_UNREADABLE, object=str(key), why=self.state.unreadable[key])
            if change.cluster:
                self._check_name()
            self._log_changes(change.events)
            for subscriber in self._subscribers:
                subscriber(change)
            self._changing.notify()

    def _log_changes(self, events: Iterable[EventRecord]) -> None:
        """Log the changes that were made through this host since this process started."""
        for each in events:
            if each.host == self.events.node and each.kind == event_log.CHANGE and each.at_ms >= self._began_ms:
                by = {"by": each.by, "address": each.address or each.host}
                self.events.emit(CHANGE_MADE, **by, revision=each.revision, what=each.text)

    def _check_name(self) -> None:
        record = self.state.cluster
        if record is None or record.name == self.cluster.name:
            self._failure = None
            return
        self._failure = Refused(
            f"the Ovenbird database belongs to cluster {record.name!r}, not to {self.cluster.name!r}",
            code="wrong_cluster",
            subject=self.cluster.name,
            evidence=f"connected to {self.client.remote}",
            hint="correct the cluster name or the addresses of the central hosts in cluster.yaml",
        )
        self.events.emit(STORE_WRONG_CLUSTER, expected=self.cluster.name, found=record.name)

    async def _create_cluster_row(self) -> None:
        """Create the Cluster row unless it exists. Several hosts may try this at the same time."""

        def is_there() -> bool:
            return self._replica.synced and bool(self._replica.table("Cluster"))

        while not is_there():
            txn = Transaction(f"create cluster {self.cluster.name}")
            # Hosts that recreate lost databases keep their keys, so they also keep the cluster's UUID.
            marks = {UUID_MARK: self.cluster.uuid or str(uuid4())}
            if self.cluster.access is Access.BY_ROLE:
                marks[access_mark(self.cluster)] = Access.BY_ROLE.value
                self.grant(txn)
            txn.insert("Cluster", {"name": self.cluster.name, "marks": marks}, uuid=CLUSTER_UUID)
            # On a conflict, a lost connection or a timeout, retry if the row still does not exist.
            with contextlib.suppress(OvsdbError):
                await self._replica.ready(timeout_s=INIT_TIMEOUT_S)
                if self._replica.has(RECORDS) and not self._replica.table("Cluster"):
                    await self.client.transact(txn, timeout_s=INIT_TIMEOUT_S)
            # Wait on the loop's own exit condition: a loop that never waits would block the whole process.
            with contextlib.suppress(TimeoutError):
                await self.wait_for(is_there, timeout_s=POLL_S)
        self.events.emit(STORE_READY, cluster=self.cluster.name)

    def _unavailable(self, waited_s: float) -> Unavailable:
        state = self.client.state
        return Unavailable(
            f"the Ovenbird database did not become available within {waited_s:.1f} s",
            code="store_unavailable",
            subject=Database.OVENBIRD.value,
            evidence=state.reason or f"{state.remote}: connected, but the database content has not arrived",
            hint="a majority of the central hosts must be up and able to reach each other; check `ovenbird status`",
        )
