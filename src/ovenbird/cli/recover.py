"""`ovenbird recover`: the databases' majority is gone for good, and this host's copies are to be the cluster."""

from __future__ import annotations

import time
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from ovenbird.cli.output import emit, output_option

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from ovenbird.model.cluster import Database
    from ovenbird.model.layout import Layout
    from ovenbird.plan.raft.recovery import DatabaseCopies

SETTLED_S = 10.0
DONE_S = 60.0
POLL_S = 0.5


@click.command(epilog="Example: ovenbird recover --without c2 --without c3")
@click.option("--without", "gone", multiple=True, metavar="HOST", help="A host that is gone for good; each of them.")
@click.option("--inconsistent", is_flag=True, help="Also databases of which too many members lack a change.")
@click.option("--root", type=click.Path(path_type=Path), default=Path("/"), hidden=True)
@click.option("--node", default="", hidden=True)
@output_option
def recover(gone: tuple[str, ...], root: Path, node: str, output: str, *, inconsistent: bool) -> None:
    """Make databases work again when most hosts are gone for good.

    Type it on a central host that is left. Without options it says what is the matter, and changes nothing. Hosts that
    are only off need no recovery: as soon as enough of them run, the databases go on by themselves.

    What this host has becomes the cluster's content. Packets flow on meanwhile. Old files are kept.
    """
    import asyncio

    from ovenbird.agent.cluster_config import read_cluster_config
    from ovenbird.agent.identity import find_host, node_name
    from ovenbird.central.promotion import force_local_promotion
    from ovenbird.central.recovery import request_recovery, survey, with_consistency
    from ovenbird.model.cluster import Database
    from ovenbird.model.layout import Layout
    from ovenbird.plan.raft.recovery import databases_to_recover

    layout = Layout(root)
    cluster = read_cluster_config(layout).cluster
    host = find_host(cluster, node_name(layout, node))
    if cluster.is_active_backup:
        asyncio.run(force_local_promotion(host.name, gone, layout))
        databases = tuple(Database)
    else:
        settled = _settled(lambda: asyncio.run(survey(cluster)))
        seen = [asyncio.run(with_consistency(cluster, layout, each)) for each in settled]
        databases = databases_to_recover(host.name, gone, seen, inconsistent=inconsistent)
        for copies in seen:
            if copies.database in databases:
                request_recovery(layout, copies, host.name)
    _await_done(layout, databases, has_backups=cluster.is_active_backup)
    told = {"host": host.name, "recovered": [database.short for database in databases], "without": sorted(gone)}
    emit(told, output, lambda: as_text(told))


def _settled(look: Callable[[], Sequence[DatabaseCopies]]) -> Sequence[DatabaseCopies]:
    """Return how the databases are once their members have noticed who is gone, or after `SETTLED_S`."""
    deadline_s, seen = time.monotonic() + SETTLED_S, look()
    while not all(each.is_settled for each in seen) and time.monotonic() < deadline_s:
        time.sleep(POLL_S)
        seen = look()
    return seen


def _await_done(layout: Layout, databases: Sequence[Database], *, has_backups: bool) -> None:
    """Return when the agent has carried the orders out; with backups, when Pacemaker has made this host active."""
    from ovenbird.model.errors import Timeout

    deadline_s = time.monotonic() + DONE_S

    def is_left(database: Database) -> bool:
        return not layout.databases_active.exists() if has_backups else layout.recovery_request(database).exists()

    while left := [database.short for database in databases if is_left(database)]:
        if time.monotonic() > deadline_s:
            raise Timeout(
                f"{', '.join(left)} is not recovered yet",
                subject=left[0],
                hint="this host's agent does it, as soon as it runs: `systemctl status ovenbird`, and its log",
            )
        time.sleep(POLL_S)


def as_text(told: dict[str, Any]) -> str:
    """Return what was done, and what to do next."""
    hosts = ", ".join(told["without"])
    never = f"{hosts}: never switch them on with their old disks while {told['host']} is off\n" if hosts else ""
    return (
        f"{', '.join(told['recovered'])}: the cluster is what {told['host']} had, and {told['host']} its only member\n"
        f"{never}next: `ovenbird host list`; hosts that join, or join again, become members"
    )
