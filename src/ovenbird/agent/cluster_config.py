"""The host's cluster configuration: a static cluster file, or a local copy of the declared hosts and settings.

A host needs the configuration before it can connect to any database, so it keeps a copy of the last one it saw. `run`
watches the database, and returns after it has saved a change that needs a restart. Changes of other compute hosts and
Raft members are applied in place.

A host that only computes does not monitor the other such hosts (ADR 0044). Its copy has them as of the last change that
concerned it. With IPsec, every host concerns it.
"""

import asyncio
import logging
import math
import random
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from ovenbird.agent.clients import is_one_of_many
from ovenbird.agent.hosts.removal import ask_other_centrals
from ovenbird.agent.rbac import read_access
from ovenbird.install.encryption import uses_cluster_file
from ovenbird.model.cluster import KEY_FILES, Cluster, IpsecStage
from ovenbird.model.errors import OvenbirdError, UserError
from ovenbird.model.input.text import decoded
from ovenbird.model.layout import Layout
from ovenbird.model.manifests.cluster_file import ClusterFile, parse_cluster, render_cluster
from ovenbird.model.manifests.declared_cluster import cluster_from_objects
from ovenbird.model.objects.kinds import KINDS, Key, Spec
from ovenbird.model.records.marks import REMOVED_MARK, SHARED_HOSTS_MARK, all_marks
from ovenbird.model.records.membership import Standing, removal_time_s
from ovenbird.model.untrusted_json import read_object
from ovenbird.ovsdb import Client, DeadlineExceeded, Replica, Transaction
from ovenbird.ovsdb.transaction import Condition
from ovenbird.pki.ca import BACKDATE
from ovenbird.pki.certificate_renewal import fetch_membership
from ovenbird.pki.key_files import write_secret
from ovenbird.pki.membership import installation_of
from ovenbird.plan.objects.rows import row_uuid
from ovenbird.process.system.cluster_uuid import read_cluster_uuid
from ovenbird.process.tasks import first_of, in_detached_thread

CONFIG_CHANGED = "description.changed"
CONFIG_INVALID = "description.odd"
POLL_S = 10.0
FIRST_RETRY_S = 1.0
TURN_PER_HOST_S = 0.25
"""However many hosts have lost the database, a central host's agent then answers about ten requests a second."""
JOIN_QUIET_S = 1.0
"""After a host has joined, the agent waits this long for the next one, so that it restarts once for all of them."""
MAX_JOIN_WAITS = 5
REMOVAL_CONFIRMATIONS = 2
"""Consecutive responses that must confirm that this host was removed."""
_TABLES = {"Object": ("kind", "name", "spec")}

_log = logging.getLogger(__name__)


def read_cluster_config(layout: Layout, given: Path | None = None) -> ClusterFile:
    """Return this host's cluster configuration. Raises UserError if it is missing or invalid."""
    declared = given is None and not uses_cluster_file(layout) and layout.cached_cluster_file.exists()
    path = layout.cached_cluster_file if declared else given or layout.cluster_file
    try:
        text = decoded(path.read_bytes(), str(path))
    except FileNotFoundError:
        raise UserError(
            "this host is not a member of a cluster",
            subject=str(path),
            hint=(
                "create a cluster with `ovenbird init`, join one with `ovenbird join TOKEN`, or write a cluster "
                "configuration to that file"
            ),
        ) from None
    except OSError as error:
        message = f"cannot read the cluster configuration {path}: {error.strerror}"
        hint = "run the command with sudo" if isinstance(error, PermissionError) else ""
        raise UserError(message, subject=str(path), hint=hint) from error
    found = parse_cluster(text, file=str(path))
    if found.cluster.ipsec is not IpsecStage.OFF and not declared:
        hint = "remove it, then see `ovenbird docs encrypt-tunnels`"
        raise UserError("'ipsec' cannot be set in a cluster file", subject=str(path), hint=hint)
    cluster = replace(found.cluster, declared=declared, uuid=read_cluster_uuid(layout))
    return replace(
        found, cluster=replace(cluster, access=read_access(cluster, layout)) if cluster.has_host_identities else cluster
    )


class ConfigWatcher:
    """Watches the declared hosts and cluster settings."""

    def __init__(
        self,
        cluster: Cluster,
        host: str,
        client: Client,
        layout: Layout,
        follow: Callable[[Cluster], None] = lambda _: None,
    ) -> None:
        """`follow` takes a configuration that needs no restart (`Cluster.fixed_part`)."""
        self._follow = follow
        self.has_host = True
        """Whether this host is still part of the cluster."""
        self.is_name_free = False
        """Whether the database has said that no host has this name, so that the rows with it are this host's."""
        self._cluster = cluster
        self._host = host
        self._client = client
        self._layout = layout

    async def run(self) -> None:
        """Return when the declared configuration differs from the agent's and the local copy has been updated.

        A removed host keeps its old copy, which has the addresses of the other hosts.
        """
        asking = (self._poll_central_hosts(), self._watch_membership()) if self._cluster.tls else ()
        await first_of(self._watch_database(), *asking)

    async def _watch_membership(self) -> None:
        """Return when a central host says that this installation was removed.

        Central hosts keep asking while their databases work, because removed ones can have a majority among themselves.
        Other hosts follow once those databases have stopped.
        """
        own = self._cluster.host(self._host)
        is_central, is_confirmed, delay_s = own is not None and own.is_central, False, FIRST_RETRY_S
        while True:
            if is_central or not is_confirmed or await self._is_cut_off():
                standing = (await ask_other_centrals(self._cluster, self._host, self._layout)).standing
                if standing is Standing.REMOVED:
                    self.has_host = False
                    return
                is_confirmed = standing is not Standing.UNKNOWN
            delay_s = POLL_S if is_confirmed else min(POLL_S, 2 * delay_s)
            await asyncio.sleep(delay_s + (0 if is_confirmed else self._turn_s()))

    def _turn_s(self) -> float:
        """Return how much longer one of many hosts waits before it asks the central hosts."""
        own = self._cluster.host(self._host)
        if own is None or not is_one_of_many(self._cluster, own):
            return 0.0
        return random.uniform(0.5, 1) * TURN_PER_HOST_S * len(self._cluster.hosts)

    async def _is_cut_off(self) -> bool:
        """Whether the database is unreachable for longer than this host's turn. After an election, all are briefly."""
        if turn_s := self._turn_s():
            with suppress(DeadlineExceeded):
                await self._client.wait_connected(timeout_s=turn_s)
        return not self._client.connected

    async def _poll_central_hosts(self) -> None:
        """Return when the central hosts report that the databases have moved, or that this host was removed.

        A host that was down during such a change cannot learn of it from a database: it is rejected or finds none.
        """
        times = 0
        while times < REMOVAL_CONFIRMATIONS:
            await asyncio.sleep(POLL_S)
            if not await self._is_cut_off():
                times = 0
                continue
            with suppress(OvenbirdError):
                asked = self._cluster
                is_removed, found = await in_detached_thread(fetch_membership, asked, self._host, self._layout.keys)
                times = times + 1 if is_removed else 0
                if self._cluster != asked:  # the database has answered meanwhile, and may be ahead of this response
                    continue
                if found is not None and self._save_if_changed(replace(found, declared=True)):
                    return
        self.has_host = False

    def _save_if_changed(self, found: Cluster) -> bool:
        """Save `found` as the local copy if it differs from the agent's; return whether the agent must restart."""
        if found == self._cluster:
            return False
        write_secret(self._layout.cached_cluster_file, render_cluster(found))
        if self._needs_restart(found):
            _log.warning(CONFIG_CHANGED, extra={"hosts": [host.name for host in found.hosts]})
            return True
        self._cluster = replace(self._cluster, hosts=found.hosts, ipsec=found.ipsec)
        self._follow(self._cluster)
        return False

    def _needs_restart(self, found: Cluster) -> bool:
        return found.fixed_part(self._host) != self._cluster.fixed_part(self._host)

    async def _watch_database(self) -> None:
        own, seen = self._cluster.host(self._host), None
        tables = {**_TABLES, "Cluster": ("marks",)} if own is not None and own.is_compute_only else _TABLES
        everything = _where({self._host}, "Host")
        async with Replica(self._client, tables, where=everything) as replica:
            async for _ in replica.changes():
                if self._concerning(replica) == seen:
                    continue
                if _host_uuid(self._host) in replica.table("Object"):  # a removed host may be shut out at any moment
                    replica.set_where(everything)
                    await replica.wait_until(lambda _: replica.where == everything, timeout_s=math.inf)
                found, seen = await self._read_after_joins(replica), None
                if found is not None and found.host(self._host) is not None:
                    if self._save_if_changed(found):
                        return
                    seen = self._concerning(replica)
                    if shared := _shared_hosts(self._shared_mark(replica)):
                        replica.set_where(_where({self._host, *shared}))
                    continue
                replica.set_where(everything)
                if found is not None and await self._is_removal_recorded():
                    self.has_host, self.is_name_free = False, True
                    return

    def _shared_mark(self, replica: Replica) -> str:
        if self._cluster.ipsec is not IpsecStage.OFF or not replica.has("Cluster"):  # only compute hosts monitor it
            return ""
        return all_marks(replica.table("Cluster").values(), ()).get(SHARED_HOSTS_MARK, "")

    def _concerning(self, replica: Replica) -> tuple[str, set[tuple[str, str]]]:
        """Return the part of the replica that concerns this host, which is the same under any of its conditions."""
        mark = self._shared_mark(replica)
        shared, rows = _shared_hosts(mark), replica.table("Object").values()
        return mark, {
            (row.uuid, row["spec"])
            for row in rows
            if not shared or row["kind"] != "Host" or row["name"] == self._host or row["name"] in shared
        }

    async def _read_after_joins(self, replica: Replica) -> Cluster | None:
        """Return the declared configuration: at once, unless its only change is that hosts keep joining."""
        before, found = self._cluster, self._read(replica)
        for _ in range(MAX_JOIN_WAITS):
            if found is None or found == before or self._without_new_hosts(found) != self._cluster:
                break
            if not self._needs_restart(found):
                break
            await asyncio.sleep(JOIN_QUIET_S)
            before, found = found, self._read(replica)
        return found

    def _without_new_hosts(self, found: Cluster) -> Cluster:
        return replace(found, hosts=tuple(host for host in found.hosts if self._cluster.host(host.name)))

    async def _is_removal_recorded(self) -> bool:
        """Whether the database has removed this host. An old copy of it, from before the join, merely lacks it."""
        own, txn = self._cluster.host(self._host), Transaction()
        txn.select("Record", where=[("key", "==", REMOVED_MARK)])
        marks = all_marks((), (await self._client.transact(txn, timeout_s=POLL_S)).rows(0))
        removed_s = removal_time_s(marks, own.address) if own is not None else None
        if removed_s is None or not self._cluster.tls:
            return removed_s is not None
        # The record may be of an earlier installation at this address.
        mine = installation_of((Path(self._cluster.tls) / KEY_FILES[1]).read_text("ascii"))
        return mine.begins_s <= removed_s - BACKDATE.total_seconds()

    def _read(self, replica: Replica) -> Cluster | None:
        """Return the declared configuration; None if there is none or this version cannot parse it."""
        rows = replica.table("Object").values()
        try:
            specs: dict[Key, Spec] = {
                Key(row["kind"], row["name"]): KINDS[row["kind"]].model_validate_json(row["spec"]) for row in rows
            }
            settings = specs.pop(Key("Cluster", self._cluster.name), None)
            if settings is None:
                return None
            hosts = {key.name: spec for key, spec in specs.items() if key.kind == "Host"}
            return cluster_from_objects(self._cluster.name, settings, hosts).cluster
        except (ValueError, UserError) as error:  # pydantic's errors are ValueErrors
            _log.error(CONFIG_INVALID, extra={"error": str(error)})
            return None


def _host_uuid(name: str) -> str:
    return row_uuid("Object", str(Key("Host", name)))


def _where(hosts: Collection[str], *kinds: str) -> dict[str, list[Condition]]:
    """Return the monitor conditions for the cluster's settings, some hosts, and all objects of some kinds."""
    by_kind: list[Condition] = [("kind", "==", kind) for kind in ("Cluster", *kinds)]
    return {"Object": [*by_kind, *(("_uuid", "==", _host_uuid(name)) for name in sorted(hosts))]}


def _shared_hosts(mark: str) -> frozenset[str]:
    """Return the hosts whose changes concern every host; none if that is unknown, so that all must be monitored."""
    names = read_object(mark).get("hosts")
    return frozenset(map(str, names)) if isinstance(names, list) else frozenset()
