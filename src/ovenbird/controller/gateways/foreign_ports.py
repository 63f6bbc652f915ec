"""The foreign gateway ports whose lists Ovenbird manages or has yet to restore, and their preferred gateways."""

import asyncio
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress

from ovenbird.controller.ovn.nb_watch import NbWatch
from ovenbird.controller.store.records import preferred_gateway_uuid
from ovenbird.controller.store.store import Store
from ovenbird.model.errors import UserError
from ovenbird.model.problems import first_few
from ovenbird.ovsdb import OvsdbError, Transaction
from ovenbird.plan.gateways.foreign.lists import (
    TABLES,
    Edit,
    ForeignPort,
    GatewayList,
    Tables,
    foreign_ports,
    read_list,
    unlinked_group_edits,
)
from ovenbird.plan.objects.gateway_ports import gateway_ports_of

NO_PORTS: Mapping[str, ForeignPort] = {}


class ForeignPorts:
    """Every central host has this view. It is rebuilt only after the routers in NB or SB have changed."""

    def __init__(self, store: Store, nb: NbWatch, physnets: Callable[[], Mapping[str, str] | None]) -> None:
        """`physnets` returns the physical network of each foreign gateway port in SB; None until SB has been read."""
        self.is_on = store.cluster.manage_foreign_routers
        self._names = store.cluster.chassis_names
        self._store = store
        self._nb = nb
        self._physnets = physnets
        self._read: object = None
        self._ports = NO_PORTS
        self._unlinked: tuple[int | None, tuple[Edit, ...]] = (None, ())

    @property
    def is_known(self) -> bool:
        """Whether `tracked` is complete: a port that it lacks does not exist."""
        return self._nb.synced and self._physnets() is not None

    def tracked(self) -> Mapping[str, ForeignPort]:
        """Return the ports by name. The same object is returned for as long as they are unchanged."""
        physnets = self._physnets()
        if self._nb.synced and self._read != (read := (self._nb.routers_version, self._store.revision, physnets)):
            self._read = read
            found = self.everything() if physnets else {}
            found = {name: port for name, port in found.items() if self.is_on or port.is_edited}
            if found != self._ports:
                self._ports = found
        return self._ports

    def managed(self) -> Mapping[str, ForeignPort]:
        """Return the ports that fail over and move like those of declared routers."""
        return self.tracked() if self.is_on else NO_PORTS

    def unlinked_group_edits(self) -> tuple[Edit, ...]:
        """Return the edits that restore the network groups that no longer follow a router."""
        if self._nb.synced and self._unlinked[0] != self._nb.routers_version:
            self._unlinked = self._nb.routers_version, unlinked_group_edits(self._tables(), self._names)
        return self._unlinked[1]

    def group(self, uuid: str | None) -> GatewayList | None:
        """Return a foreign HA chassis group."""
        tables = self._tables()
        return (
            read_list("HA_Chassis_Group", uuid, tables, self._names)
            if uuid and uuid in tables["HA_Chassis_Group"]
            else None
        )

    def resolve(self, text: str) -> str:
        """Return the name of the managed port that a user means, or else the text. Raises UserError if ambiguous."""
        if text in self.managed() or text in self._store.inventory.of_kind("Router"):
            return text
        found = [name for name, port in self.managed().items() if port.is_named(text)]
        if len(found) > 1:
            message = f"{len(found)} gateway ports of foreign routers have the name {text}"
            raise UserError(message, code="ambiguous", subject=text, hint=f"use one of these: {first_few(found)}")
        return found[0] if found else text

    def everything(self) -> dict[str, ForeignPort]:
        """Return all foreign gateway ports that have a list, whether or not they are managed."""
        routers = self._store.inventory.of_kind("Router")
        taken = {*routers, *(port.name for declared in routers.values() for port in gateway_ports_of(declared))}
        return foreign_ports(self._tables(), self._physnets() or {}, self._names, taken)

    def _tables(self) -> Tables:
        return {table: self._nb.replica.table(table) for table in TABLES}


CHECK_INTERVAL_S = 30.0
WRITE_S = 5.0


async def delete_stale_preferences(store: Store, ports: Callable[[], Collection[str] | None]) -> None:
    """Run until cancelled. `ports` returns all gateway ports, or None if they are unknown or this is a standby.

    A port must be missing in two consecutive checks, because its owner may be recreating it.
    """
    missing: set[str] = set()
    while True:
        await asyncio.sleep(CHECK_INTERVAL_S)
        known = ports()
        before, missing = missing, set(store.state.homes).difference(known) if known is not None else set()
        if stale := before & missing:
            txn = Transaction("preferred gateways of former foreign routers")
            for name in sorted(stale):
                txn.delete("Home", uuid=preferred_gateway_uuid(name))
            with suppress(OvsdbError):  # the next check retries
                await store.client.transact(txn, timeout_s=WRITE_S)
