"""Maintains the records of host installations, and watches for removed hosts that run a second cluster.

The active controller gives a UUID to each installation that lacks one, and signs the records of removals. Every central
host probes the addresses of removed central hosts, because one whose agent does not run keeps its databases.
"""

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from ovenbird.controller.hosts import joins
from ovenbird.controller.store import event_log
from ovenbird.controller.store.store import Store
from ovenbird.model.cluster import Database
from ovenbird.model.objects.kinds import Host
from ovenbird.model.records.membership import REMOVAL_GRACE_S, Removal
from ovenbird.ovsdb import OvsdbError, Transaction, probe_server
from ovenbird.pki.key_files import read_cas
from ovenbird.pki.membership import sign_removal
from ovenbird.process.system.keys import tls_of

HOST_RETURNED = "host.returned"
SECOND_CLUSTER = "host.second_cluster"
CHECK_INTERVAL_S = 1.0
PROBE_INTERVAL_S = 10.0
PROBE_S = 2.0
PROBED_FOR_S = 30 * 86400
"""After this time, the address of a removed host probably belongs to someone else."""
WRITE_S = 5.0


class Installations:
    """The two tasks of one central host."""

    def __init__(self, store: Store, is_leader: Callable[[], bool]) -> None:
        self.second_cluster: dict[str, str] = {}
        """Name -> address of the removed hosts that serve another Ovenbird database with this cluster's CA."""
        self._store = store
        self._is_leader = is_leader
        self._returned: dict[Removal, str] = {}
        """The removed installations that have asked about themselves, with their addresses, until that is logged."""

    async def keep_records(self) -> None:
        """Log returns and, while this process is the active controller, complete the records, until cancelled."""
        store = self._store
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            while self._returned and store.synced:
                removal, address = self._returned.popitem()
                text = f"a removed installation of {removal.host} has returned at {address} and was notified"
                await self._log_once(HOST_RETURNED, removal, text)
            if not (store.cluster.declared and self._is_leader() and store.synced and store.state.cluster_uuid):
                continue
            txn = Transaction("update the records of host installations")
            if joins.record_missing(txn, store.state) | self._sign(txn):
                with suppress(OvsdbError):  # the next check retries
                    await store.client.transact(txn, timeout_s=WRITE_S)

    def _sign(self, txn: Transaction) -> bool:
        """Add operations that sign the new removals, and return whether there were any."""
        unsigned = [each for each in joins.removals(self._store.state) if not each.signatures]
        authorities = read_cas(Path(self._store.cluster.tls)) if unsigned else []
        for removal in unsigned if authorities else ():
            signed = replace(removal, signatures=tuple(sign_removal(removal, ca) for ca in authorities))
            joins.put_removal(txn, self._store.state, signed)
        return bool(authorities)

    async def watch_removed(self) -> None:
        """Probe the removed central hosts until cancelled."""
        while True:
            await asyncio.sleep(PROBE_INTERVAL_S)
            if not self._store.synced:
                continue
            hosts = self._store.inventory.of_kind("Host").values()
            in_use = {host.spec.address for host in hosts if isinstance(host.spec, Host)}
            removed = {
                each.address: each
                for each in joins.removals(self._store.state)
                if each.was_central and each.address not in in_use
                if REMOVAL_GRACE_S < time.time() - each.removed_s < PROBED_FOR_S
            }
            found = await self._in_other_cluster(list(removed.values())) if removed else []
            self.second_cluster = {each.host: each.address for each in found}
            for each in found if self._is_leader() else ():
                text = f"the removed host {each.host} ({each.address}) is serving the databases of a second cluster"
                await self._log_once(SECOND_CLUSTER, each, text)

    async def _in_other_cluster(self, removed: list[Removal]) -> list[Removal]:
        cluster = self._store.cluster
        remotes = [cluster.remote(each.address, Database.OVENBIRD) for each in removed]
        own, *others = await asyncio.gather(*map(self._served_cluster, (self._store.client.remote or "", *remotes)))
        if own is None:
            return []
        return [each for each, cid in zip(removed, others, strict=True) if cid is not None and (cid != own or not cid)]

    async def _served_cluster(self, remote: str) -> str | None:
        """Return the Raft cluster ID of a server that has quorum, "" for an active standalone one, otherwise None."""
        try:
            rows = await probe_server(remote, tls=tls_of(self._store.cluster), timeout_s=PROBE_S)
        except OvsdbError, OSError, ValueError:
            return None
        return next((row.cid or "" for row in rows if row.name == Database.OVENBIRD.value and row.connected), None)

    def log_return(self, removal: Removal, address: str) -> None:
        """Have it logged that a removed installation has asked about itself, unless it was removed just now."""
        if time.time() - removal.removed_s > REMOVAL_GRACE_S:
            self._returned[removal] = address

    async def _log_once(self, kind: str, removal: Removal, text: str) -> None:
        store, since_ms = self._store, 1000 * removal.removed_s
        events = store.state.events
        is_logged = any(one.kind == kind and one.subject == removal.host and one.at_ms >= since_ms for one in events)
        if is_logged:
            return
        event = event_log.system_event(kind, removal.host, text, store.events.node, int(1000 * time.time()))
        txn = Transaction(text)
        event_log.append(txn, [event], events)
        store.events.emit(kind, host=removal.host)
        with suppress(OvsdbError):
            await store.client.transact(txn, timeout_s=WRITE_S)
            await store.catch_up(timeout_s=WRITE_S)
