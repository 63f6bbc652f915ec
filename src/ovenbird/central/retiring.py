"""Retires the databases and ovn-northd on a host that is no longer central."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Collection, Mapping

from ovenbird.central.active_backup import guard_spec, standby_spec
from ovenbird.central.member import Member
from ovenbird.central.northd import northd_spec
from ovenbird.model.cluster import Cluster, Database, Host
from ovenbird.model.layout import Layout
from ovenbird.pacemaker import host as pacemaker
from ovenbird.process import daemon


def retirement_tasks(cluster: Cluster, host: Host, layout: Layout) -> Mapping[str, Callable[[], Awaitable[None]]]:
    """Return the tasks, by name, that stop this host's databases and ovn-northd, if it has any.

    NB and SB on a host that never had an Ovenbird database belong to another installation and are left alone.
    """
    ours = layout.database_file(Database.OVENBIRD)
    there = [database for database in Database if layout.database_file(database).exists()]
    if not there or not any(ours.parent.glob(f"{ours.name}*")):  # also matches archived files
        return {}
    if cluster.is_active_backup:
        return {"leaving-databases": lambda: _retire_replicas(cluster, host, there, layout)}
    parts = {f"leaving-{database.short}": Member(cluster, host, database, layout).leave for database in there}
    return {"leaving-northd": lambda: daemon.stop(northd_spec(cluster, layout)), **parts}


async def _retire_replicas(cluster: Cluster, host: Host, there: Collection[Database], layout: Layout) -> None:
    """Stop the active-backup servers once Pacemaker has moved the active role away, and archive their files."""
    await pacemaker.leave()
    for spec in (guard_spec(layout), northd_spec(cluster, layout)):
        await daemon.stop(spec)
    for database in there:
        await daemon.stop(standby_spec(cluster, host, database, layout))
        file = layout.database_file(database)
        file.rename(file.with_name(f"{file.name}.removed-{time.strftime('%Y%m%d-%H%M%S')}"))
    layout.term_file.unlink(missing_ok=True)
