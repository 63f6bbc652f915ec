"""The host's cluster configuration: a static cluster file, or a local copy of the declared hosts and settings.

A host needs the configuration before it can connect to any database, so it keeps a copy of the last one it saw. `run`
watches the database, and returns after it has saved a changed configuration.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from ovenbird.agent.rbac import read_access
from ovenbird.central.port_filter import open_ports
from ovenbird.central.retiring import retirement_tasks
from ovenbird.host.chassis.daemons import ovn_controller
from ovenbird.install.enable_tls import uses_cluster_file
from ovenbird.model.cluster import Cluster, Database, Host
from ovenbird.model.cluster_file import ClusterFile, parse_cluster, render_cluster
from ovenbird.model.declared_cluster import cluster_from_objects
from ovenbird.model.decoding import decoded
from ovenbird.model.errors import OvenbirdError, Timeout, UserError
from ovenbird.model.layout import Layout
from ovenbird.model.objects import KINDS, Key, Spec
from ovenbird.ovsdb import Client, OvsdbError, Replica, Transaction
from ovenbird.pki.key_files import delete_ca_key, write_secret
from ovenbird.pki.renewal import fetch_membership
from ovenbird.plan.declared.rows import row_uuid
from ovenbird.process import daemon
from ovenbird.process.cluster_uuid import read_cluster_uuid
from ovenbird.process.keys import tls_of

CONFIG_CHANGED = "description.changed"
HOST_LEFT = "host.left"
CA_KEY_DELETED = "authority.key_given_up"
CONFIG_INVALID = "description.odd"
DELETE_REPORT_TIMEOUT_S = 5.0
POLL_S = 10.0
REMOVAL_CONFIRMATIONS = 2
"""Consecutive responses that must confirm that this host was removed."""
_TABLES = {"Object": ("kind", "name", "spec")}
_WHERE = {"Object": [("kind", "==", "Host"), ("kind", "==", "Cluster")]}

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
    cluster = replace(found.cluster, declared=declared, uuid=read_cluster_uuid(layout))
    return replace(
        found, cluster=replace(cluster, access=read_access(layout)) if cluster.has_host_identities else cluster
    )


async def leave(cluster: Cluster, host: Host, layout: Layout) -> None:
    """Shut down this host's roles after it was removed from the cluster; `cluster` still includes it.

    Open vSwitch keeps running, because the host's own address may be on one of its bridges. The databases keep serving
    until the other members no longer need them.
    """
    if delete_ca_key(layout.keys):  # first: the rest may take long, or be interrupted
        _log.warning(CA_KEY_DELETED)
    controller = replace(ovn_controller(cluster, layout, is_gateway=False), exit_command=("exit",))
    with suppress(Timeout):
        await daemon.stop(controller)  # this also removes the chassis and its tunnels (ovn-controller(8))
        await _delete_host_report(cluster, host)
    await asyncio.gather(*(end() for end in retirement_tasks(cluster, host, layout).values()))
    if host.is_central and cluster.has_host_identities:
        await open_ports()
    layout.cached_cluster_file.replace(layout.cached_cluster_file.with_suffix(".left"))
    _log.warning(HOST_LEFT, extra={"cluster": cluster.name})


async def _delete_host_report(cluster: Cluster, host: Host) -> None:
    """Delete this host's report so that nothing waits for it. The controller would delete it only after a delay."""
    txn = Transaction(f"{host.name} has left")
    txn.delete("Node", uuid=row_uuid("Node", host.name))
    with suppress(OvsdbError):
        async with Client(Database.OVENBIRD.value, cluster.remotes(Database.OVENBIRD), tls=tls_of(cluster)) as client:
            await client.wait_connected(timeout_s=DELETE_REPORT_TIMEOUT_S)
            await client.transact(txn, timeout_s=DELETE_REPORT_TIMEOUT_S)


class ConfigWatcher:
    """Watches the declared hosts and cluster settings."""

    def __init__(self, cluster: Cluster, host: str, client: Client, layout: Layout) -> None:
        self.has_host = True
        """Whether this host is still part of the cluster."""
        self._cluster = cluster
        self._host = host
        self._client = client
        self._layout = layout

    async def run(self) -> None:
        """Return when the declared configuration differs from the agent's and the local copy has been updated.

        A removed host keeps its old copy, which has the addresses of the other hosts.
        """
        tasks = [asyncio.create_task(self._watch_database())]
        if self._cluster.tls:
            tasks.append(asyncio.create_task(self._poll_central_hosts()))
        try:
            ended, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for each in ended:
                each.result()
        finally:
            for each in tasks:
                each.cancel()

    async def _poll_central_hosts(self) -> None:
        """Return when the central hosts report that this host was removed, or that the databases have moved.

        A host that was down during such a change cannot learn of it from a database: it is rejected or finds none.
        """
        times = 0
        while times < REMOVAL_CONFIRMATIONS:
            await asyncio.sleep(POLL_S)
            if self._client.state.connected:
                times = 0
                continue
            with suppress(OvenbirdError):
                is_removed, found = await asyncio.to_thread(
                    fetch_membership, self._cluster, self._host, self._layout.keys
                )
                times = times + 1 if is_removed else 0
                if found is not None and self._save_if_changed(replace(found, declared=True)):
                    return
        self.has_host = False

    def _save_if_changed(self, found: Cluster) -> bool:
        """Save `found` as the local copy if it differs from the agent's configuration; return whether it did."""
        if found == self._cluster:
            return False
        write_secret(self._layout.cached_cluster_file, render_cluster(found))
        _log.warning(CONFIG_CHANGED, extra={"hosts": [host.name for host in found.hosts]})
        return True

    async def _watch_database(self) -> None:
        async with Replica(self._client, _TABLES, where=_WHERE) as replica:
            async for _ in replica.changes():
                found = self._read(replica)
                if found is not None and found.host(self._host) is None:
                    self.has_host = False
                    return
                if found is not None and self._save_if_changed(found):
                    return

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
