"""What a host tells of its copy of an active-backup database, in the words of a RAFT member."""

from __future__ import annotations

from pathlib import Path

from ovenbird.model.cluster import Database
from ovenbird.model.layout import Layout
from ovenbird.model.raft_status import RaftStatus, parse_raft_status
from ovenbird.ovsdb import UnixctlError, unixctl
from ovenbird.plan.pacemaker.promotion import read_term


async def member_status(control: str, database: Database, *, timeout_s: float) -> RaftStatus:
    """Ask a member by its control socket, whichever kind of database it is. Raises as `unixctl` does."""
    try:
        return parse_raft_status(await unixctl(control, "cluster/status", database.value, timeout_s=timeout_s))
    except UnixctlError:  # it does not know the command: no RAFT
        said = await unixctl(control, "ovsdb-server/sync-status", timeout_s=timeout_s)
    # One that takes over stops following, begins its term, and only then lets clients in.
    remotes = (await unixctl(control, "ovsdb-server/list-remotes", timeout_s=timeout_s)).split()
    listens = any(remote.startswith(("ptcp:", "pssl:")) for remote in remotes)
    layout = Layout(Path(control.removesuffix(f"{Layout().database_run(database)}.ctl")))
    term = read_term(layout.term_file.read_text("ascii") if layout.term_file.exists() else "")
    return RaftStatus(
        role="leader" if "state: active" in said and listens else "follower",
        term=term.number,
    )
