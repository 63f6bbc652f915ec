"""Keeps the replicas of a standby that is not in sync out of backups and exports."""

from contextlib import suppress

from ovenbird.model.cluster import Database
from ovenbird.model.errors import Refused
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import OvsdbError, unixctl
from ovenbird.process.atomic_file import read_or_empty
from ovenbird.process.procfs import uptime_s

VALID_S = 10
"""For how long the agent's finding holds. It checks every second."""
QUERY_S = 5.0


async def check_current(layout: Layout) -> None:
    """Raise Refused if this host has active-backup databases that are neither active nor fit for promotion."""
    is_standby = False
    with suppress(OvsdbError, OSError):  # reading the database reports that
        control = f"{layout.database_run(Database.OVENBIRD)}.ctl"
        is_standby = "state: backup" in await unixctl(control, "ovsdb-server/sync-status", timeout_s=QUERY_S)
    if not (is_standby or layout.term_file.exists()):
        return
    is_damaged = any(layout.damaged_replica(database).exists() for database in Database)
    fit_at_s = read_or_empty(layout.databases_current).strip()
    is_fit = fit_at_s.isdecimal() and uptime_s() - int(fit_at_s) <= VALID_S
    if is_damaged or not (is_fit or layout.databases_active.exists()):
        raise Refused(
            "this host's replicas are not in sync with the active databases",
            code="not_in_sync",
            hint="run the command on the active host, which `ovenbird status` names",
        )
