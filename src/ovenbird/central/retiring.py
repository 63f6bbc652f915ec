"""Retires the databases and ovn-northd on a host that is no longer central."""

import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from pathlib import Path

from ovenbird.model.cluster import Cluster, Database, Host
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.process.atomic_file import rename
from ovenbird.process.command import run
from ovenbird.process.daemons import daemon
lazy from ovenbird.central.active_backup.server import standby_spec
lazy from ovenbird.central.active_backup.tier import forget_terms, guard_spec
lazy from ovenbird.central.databases.archives import read_position, request_examination
lazy from ovenbird.central.databases.northd import northd_spec
lazy from ovenbird.central.databases.server import server_spec
lazy from ovenbird.central.raft.member import Member
lazy from ovenbird.pacemaker import host as pacemaker


def database_files(layout: Layout) -> list[Path]:
    """Return this host's database files.

    NB and SB on a host that never had an Ovenbird database belong to another deployment and are left alone.
    """
    return [layout.database_file(database) for database in _own_databases(layout)]


def _own_databases(layout: Layout) -> list[Database]:
    ours = layout.database_file(Database.OVENBIRD)
    if not any(ours.parent.glob(f"{ours.name}*")):  # also matches archived files
        return []
    return [database for database in Database if layout.database_file(database).exists()]


def retirement_tasks(cluster: Cluster, host: Host, layout: Layout) -> Mapping[str, Callable[[], Awaitable[None]]]:
    """Return the tasks, by name, that stop this host's databases and ovn-northd, if it has any."""
    there = _own_databases(layout)
    if not there:
        return {}
    if cluster.is_active_backup:
        return {"leaving-databases": lambda: abandon_databases(cluster, host, layout)}
    parts = {f"leaving-{database.short}": Member(cluster, host, database, layout).leave for database in there}
    return {"leaving-northd": lambda: daemon.stop(northd_spec(cluster, layout)), **parts}


async def own_members(layout: Layout) -> list[str]:
    """Return the server ID prefixes of this host's Raft members, such as "nb:1f2e". Unreadable files have none."""
    found = []
    for database in _own_databases(layout):
        with suppress(OvenbirdError):
            sid = await run("ovsdb-tool", "db-sid", str(layout.database_file(database)))
            found.append(f"{database.short}:{sid[:4]}")
    return found


async def abandon_databases(cluster: Cluster, host: Host, layout: Layout) -> None:
    """Stop ovn-northd and the database servers without waiting for other Raft members, and archive their files.

    With active-backup, Pacemaker moves the active role away first. The records of recoveries are archived too: they
    would make this host abandon the Raft clusters that it has replaced, should it ever join one of them.
    """
    there, suffix = _own_databases(layout), f".removed-{time.strftime('%Y%m%d-%H%M%S')}"
    if there and cluster.is_active_backup:
        await pacemaker.leave()
    for spec in (guard_spec(layout), northd_spec(cluster, layout)) if there else ():
        await daemon.stop_or_kill(spec)
    for database in there:
        make_spec = standby_spec if cluster.is_active_backup else server_spec
        await daemon.stop_or_kill(make_spec(cluster, host, database, layout))
        if not cluster.is_active_backup:  # examined if this host joins the cluster again
            archive = Path(f"{layout.database_file(database)}{suffix}")
            request_examination(layout, database, archive, read_position(layout, database))
    records = (layout.replaced_clusters, layout.recovery_request, layout.inconsistent_member)
    for file in (*map(layout.database_file, there), *(path(database) for path in records for database in Database)):
        if file.exists():
            rename(file, file.with_name(file.name + suffix))
    forget_terms(layout)
