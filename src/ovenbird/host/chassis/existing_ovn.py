"""Inspects, backs up and stops an OVN that was set up by hand. Open vSwitch keeps running and forwarding."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from ovenbird.host.chassis.switch import DATABASE, TABLES, view_of
from ovenbird.model.cluster import Database
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Client, OvsdbError, Replica, probe_server
from ovenbird.plan.host.adoption import ExistingOvn
from ovenbird.process import daemon
from ovenbird.process.atomic_file import move_into_place
from ovenbird.process.command import run
from ovenbird.process.daemon import DaemonSpec
from ovenbird.process.snapshot import write_snapshot

OVN_DATABASES = (Database.NB, Database.SB)
UNITS = ("ovn-central", "ovn-ovsdb-server-nb", "ovn-ovsdb-server-sb", "ovn-northd", "ovn-host", "ovn-controller")
"""The distribution's units, in the order in which they start."""
READ_S = 5.0
SNAPSHOT_S = 300.0
_SYSTEMD = Path("/run/systemd/system")


async def inspect_ovn(layout: Layout) -> ExistingOvn:
    """Return what runs on this host."""
    found = ExistingOvn(has_databases=all(daemon.find(_server(layout, each)) for each in OVN_DATABASES))
    if not (layout.ovs_run / "db.sock").exists():
        return found
    with suppress(OvsdbError, TimeoutError):
        tables = {**TABLES, "SSL": ("private_key", "certificate", "ca_cert")}
        async with Client(DATABASE, [layout.ovs_socket], leader_only=False) as client, Replica(client, tables) as rows:
            await rows.ready(timeout_s=READ_S)
            switch, ports = view_of(rows), {row["name"] for row in rows.table("Port").values()}
            nics = {row["name"] for row in rows.table("Interface").values() if row["type"] in ("", "system")}
            files = tuple(row[column] for row in rows.table("SSL").values() for column in tables["SSL"])
            found = replace(found, tls_files=files)
            return replace(found, switch=switch, nics=nics & ports) if "ovn-remote" in switch.external_ids else found
    return found


async def why_stale(layout: Layout, database: Database) -> str:
    """Return why this host's server may not have the current content of a database; "" if it has."""
    try:
        rows = await probe_server(_remote(layout, database), timeout_s=READ_S)
        state = await daemon.appctl(_server(layout, database), "ovsdb-server/sync-status")
    except (OvsdbError, OSError) as error:
        return f"its server does not respond: {error}"
    if not any(row.name == database.value and row.connected for row in rows):
        return "its member is not connected to a majority"
    return "its server is a backup of another one" if "state: backup" in state else ""


async def save(layout: Layout, database: Database, file: Path) -> None:
    """Write a database's current content to a standalone file, atomically."""
    await _snapshot(_remote(layout, database), database.value, file)


async def save_switch(layout: Layout, file: Path) -> None:
    """Write the Open vSwitch database to a file, atomically."""
    await _snapshot(layout.ovs_socket, DATABASE, file)


async def _snapshot(remote: str, database: str, file: Path) -> None:
    unfinished = file.with_suffix(".unfinished")
    await write_snapshot(remote, database, unfinished, timeout_s=SNAPSHOT_S)
    await asyncio.to_thread(move_into_place, unfinished, file)


async def active_units() -> list[str]:
    """Return the distribution's OVN units that are running."""
    if not _SYSTEMD.exists():
        return []
    states = await run("systemctl", "show", "--property=ActiveState", "--value", *UNITS)
    return [unit for unit, state in zip(UNITS, states.split(), strict=True) if state == "active"]


async def stop_ovn(layout: Layout) -> None:
    """Stop OVN's daemons. Raft members stay members, and the chassis keeps its row in SB, its tunnels and its flows."""
    # First, because the unit would stop it with a plain `exit`, upon which the other hosts delete their tunnels to it.
    await daemon.stop_or_kill(_daemon(layout, "ovn-controller", "exit", "--restart"))
    for unit in reversed(await active_units()):
        with suppress(OvenbirdError):  # what is left is stopped below
            await run("systemctl", "stop", unit, timeout_s=60)
    for spec in (_daemon(layout, "ovn-northd", "exit"), *(_server(layout, each) for each in OVN_DATABASES)):
        await daemon.stop_or_kill(spec)


def _remote(layout: Layout, database: Database) -> str:
    return f"unix:{layout.database_run(database)}.sock"


def _server(layout: Layout, database: Database) -> DaemonSpec:
    stem = layout.database_run(database)
    return replace(_daemon(layout, stem.name, "exit"), argv=("ovsdb-server",), control=f"{stem}.ctl")


def _daemon(layout: Layout, name: str, *exit_command: str) -> DaemonSpec:
    """Return a daemon as ovn-ctl(8) starts it."""
    return DaemonSpec(
        name=name,
        argv=(name,),
        pidfile=layout.ovn_run / f"{name}.pid",
        control=str(layout.ovn_run / f"{name}.{{pid}}.ctl"),
        log=layout.ovn_log / f"{name}.log",
        exit_command=exit_command,
    )
