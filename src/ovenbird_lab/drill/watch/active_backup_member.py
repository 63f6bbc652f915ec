"""Reports the status of a Raft or active-backup database server as a `RaftStatus`."""

from __future__ import annotations

from pathlib import Path

from ovenbird.model.cluster import Database
from ovenbird.model.layout import Layout
from ovenbird.model.reports.raft_status import RaftStatus, parse_raft_status
from ovenbird.ovsdb import UnixctlError, unixctl
from ovenbird.plan.pacemaker.promotion import read_term


async def member_status(control: str, database: Database, *, timeout_s: float) -> RaftStatus:
    """Query a member of either database mode through its control socket. Raises as `unixctl` does."""
    try:
        return parse_raft_status(await unixctl(control, "cluster/status", database.value, timeout_s=timeout_s))
    except UnixctlError:  # unknown command, so this is not a Raft database
        sync_status = await unixctl(control, "ovsdb-server/sync-status", timeout_s=timeout_s)
    # A promoted standby stops replicating, starts its term, and only then accepts clients.
    remotes = (await unixctl(control, "ovsdb-server/list-remotes", timeout_s=timeout_s)).split()
    listens = any(remote.startswith(("ptcp:", "pssl:")) for remote in remotes)
    layout = Layout(Path(control.removesuffix(f"{Layout().database_run(database)}.ctl")))
    term = read_term(layout.term_file.read_text("ascii") if layout.term_file.exists() else "")
    return RaftStatus(
        role="leader" if "state: active" in sync_status and listens else "follower",
        term=term.number,
    )
