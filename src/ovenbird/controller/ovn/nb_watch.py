"""The controller's replica of the NB tables that it writes, with the index that the diff needs.

The index always reflects complete transactions. This module must never write; see `Leadership.commit`.
"""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass

from ovenbird.controller.events import Events
from ovenbird.controller.ovn.watch import Watch
from ovenbird.controller.store.store import BULK_OPERATIONS, FAST_BACKOFF, LONG_PROBE_MS
from ovenbird.controller.waiting import ChangeNotifier
from ovenbird.model.cluster import Cluster, Database
from ovenbird.model.objects.kinds import Key
from ovenbird.ovsdb import ChangeSet, Client, DeadlineExceeded, Replica
from ovenbird.ovsdb.schema import Schema, parse_schema
from ovenbird.plan.capabilities import Capabilities
from ovenbird.plan.election.leadership import CONTROL_TABLE, CONTROL_UUID, Control, read_control
from ovenbird.plan.gateways.foreign.lists import TABLES as ROUTER_TABLES
from ovenbird.plan.northbound.settings import OF_NORTHD, is_logging
from ovenbird.plan.northbound.view import TABLES, WATCHED_COLUMNS, NbIndex
from ovenbird.plan.objects.rows import Columns
from ovenbird.process.daemons.schemas import packaged_schema
from ovenbird.process.system.keys import tls_of

GLOBAL_COLUMNS = ("nb_cfg", "sb_cfg", "hv_cfg", "nb_cfg_timestamp", "sb_cfg_timestamp", "options", "external_ids")
UPDATE_TIMEOUT_S = 10.0
SLICE_ROWS = 500
"""Rows processed before yielding to the event loop: about 10 ms."""
SETTLE_TURNS = 8
"""Event loop iterations after which the pump task has certainly run."""


@dataclass(frozen=True, slots=True)
class NbChange:
    """The effect of one NB change set on the controller."""

    owners: frozenset[Key]
    """Objects whose rows changed."""
    control: Control | None
    """The control row, if it changed."""
    is_one: bool
    """Whether this is a single transaction, as opposed to several or the difference after a reconnect."""


class NbWatch(Watch[[NbChange]]):
    """A live replica of NB. An async context manager."""

    def __init__(self, cluster: Cluster, events: Events, *, remotes: Sequence[str] | None = None) -> None:
        self.client = Client(
            Database.NB.value,
            tuple(remotes or cluster.remotes(Database.NB)),
            tls=tls_of(cluster),
            leader_only=True,
            probe_interval_ms=LONG_PROBE_MS,
            backoff=FAST_BACKOFF,
            bulk_operations=BULK_OPERATIONS,
        )
        schema = parse_schema(packaged_schema(Database.NB))
        replica = Replica(
            self.client,
            {
                **monitored_columns(schema),
                CONTROL_TABLE: ("name", "external_ids"),
                "NB_Global": GLOBAL_COLUMNS,
                "Gateway_Chassis": WATCHED_COLUMNS["HA_Chassis"],
            },
            where={CONTROL_TABLE: (("_uuid", "==", CONTROL_UUID),)},
        )
        super().__init__("nb-pump", replica, events, owned=self.client)
        self.index = NbIndex(column_defaults(schema))
        self.version = 0
        """Version of the replica that the index reflects."""
        self.routers_version = 0
        """Increases when a router, a router port or a gateway list changes."""
        self._loaded = False
        self._control: Control | None = None
        self._capabilities = Capabilities()
        self.changing = ChangeNotifier()

    @property
    def synced(self) -> bool:
        """Whether the index is loaded and currently in sync with NB."""
        return self._loaded and self.replica.synced

    @property
    def control(self) -> Control | None:
        """The control row, or None while NB is not in sync."""
        return self._control if self.synced else None

    @property
    def last_control(self) -> Control:
        """The last known control row, which may be stale."""
        return self._control or Control()

    @property
    def capabilities(self) -> Capabilities:
        """OVN's capabilities according to the NB schema. While NB is unreachable, the last known value."""
        if self.client.connected:
            self._capabilities = Capabilities(self.client.schema.version)
        return self._capabilities

    async def settle(self, confirmed: Control) -> None:
        """Wait until the index includes the commit that wrote this control row, so that it is not planned again.

        NB confirms a large commit before it sends the update. Raises DeadlineExceeded if the update does not arrive.
        """
        try:
            await self.changing.wait_for(lambda: self._shows(confirmed), timeout_s=UPDATE_TIMEOUT_S)
        except TimeoutError:
            raise DeadlineExceeded(
                f"NB has not sent the update for commit {confirmed.beat} of epoch {confirmed.epoch}"
            ) from None
        for _ in range(SETTLE_TURNS):
            if self.version == self.replica.version:
                return
            await asyncio.sleep(0)
        # Rows that changed and changed back produce no change set, so the index is up to date.

    def _shows(self, confirmed: Control) -> bool:
        control = self.control
        return control is None or (control.epoch, control.beat) >= (confirmed.epoch, confirmed.beat)

    async def _pump(self) -> None:
        # Start from scratch: the first change set is the full content.
        self.index, self._loaded = NbIndex(self.index.defaults), False
        async for changes in self.replica.changes():
            self._notify(await self._apply(changes))
            self.changing.notify()

    async def _apply(self, changes: ChangeSet) -> NbChange:
        """Apply a change set atomically.

        Only the initial one is sliced, as the index is not read until it is loaded.
        """
        version = self.replica.version
        touched: set[Key] = set()
        control: Control | None = None
        for number, row in enumerate(changes.rows, start=1):
            if changes.initial and number % SLICE_ROWS == 0:
                await asyncio.sleep(0)
            if row.table == CONTROL_TABLE:
                control = read_control(row.new["external_ids"] if row.new is not None else None)
            else:
                touched |= self.index.apply(row.table, row.uuid, row.new)
                self.routers_version += row.table in ROUTER_TABLES
        if control is not None or self._control is None:
            self._control = control or Control()
        self._loaded = True
        merged = version - self.version > 1
        self.version = version
        return NbChange(frozenset(touched), control, is_one=not (merged or changes.initial or changes.resync))


def monitored_columns(schema: Schema) -> dict[str, tuple[str, ...]]:
    """Return all columns of Ovenbird's tables, except those that ovn-northd writes."""
    return {table: tuple(name for name in schema.table(table).columns if name not in OF_NORTHD) for table in TABLES}


def column_defaults(schema: Schema) -> dict[str, Columns]:
    """Return the defaults of the plain columns."""
    return {
        table: {
            name: kind.default()
            for name in names
            if not ((kind := schema.table(table).column(name)).is_map or kind.ref_table or is_logging(table, name))
        }
        for table, names in monitored_columns(schema).items()
    }
