"""Inspects, backs up and stops an OVN that was set up by hand. Open vSwitch keeps running and forwarding."""

import asyncio
import math
import socket
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path

from ovenbird.host.openflow.connection import ANY_OPENFLOW
from ovenbird.host.switch.database import DATABASE
from ovenbird.model.cluster import Database
from ovenbird.model.errors import OvenbirdError, Unavailable
from ovenbird.model.layout import Layout
from ovenbird.model.reports.raft_status import parse_raft_status
from ovenbird.ovsdb import Client, DeadlineExceeded, OvsdbError, Replica, probe_server
from ovenbird.plan.adoption.inventory import CENTRAL_TABLES
from ovenbird.plan.adoption.ovsdb_settings import FLOWS, ROOT, Setting, flattened
from ovenbird.plan.adoption.settings import ExistingOvn
from ovenbird.plan.chassis.controller_settings import CONFIRMATIONS, chassis_confirm
from ovenbird.plan.chassis.switch import MAPPINGS, parse_mappings
from ovenbird.process.atomic_file import move_into_place
from ovenbird.process.command import run
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.daemon import DaemonSpec
from ovenbird.process.daemons.schemas import write_snapshot
from ovenbird.process.progress import idle_timeout, server_at

OVN_DATABASES = (Database.NB, Database.SB)
UNITS = ("ovn-central", "ovn-ovsdb-server-nb", "ovn-ovsdb-server-sb", "ovn-northd", "ovn-host", "ovn-controller")
"""The distribution's units, in the order in which they start."""
READ_S = 5.0
CONFIRM_S = 10.0
"""How long the chassis may take to confirm a change that was made just before the preview."""
SNAPSHOT_S = 300.0
_SWITCH_TABLES = ("Open_vSwitch", "SSL", "Manager", "Controller", "Bridge", "Port", "Interface")
_OVN_TABLES = {
    Database.NB: ("NB_Global", "Connection", "SSL"),
    Database.SB: ("SB_Global", "Connection", "SSL", "Chassis", "Encap"),
}
_SYSTEMD = Path("/run/systemd/system")


async def inspect_ovn(layout: Layout) -> ExistingOvn:
    """Return what runs on this host. Raises `Unavailable` if that cannot be read."""
    override = layout.root / "etc/ovn/system-id-override"
    found = ExistingOvn(
        has_databases=all(daemon.find(_server(layout, each)) for each in OVN_DATABASES),
        hostname=socket.gethostname(),
        system_id_override=override.read_text(errors="replace").strip() if override.exists() else "",
    )
    if not (layout.ovs_run / "db.sock").exists():
        return found
    chassis = replace(found, values=await _read(layout.ovs_socket, DATABASE, _SWITCH_TABLES))
    if not chassis.is_chassis:
        return found
    return replace(chassis, values={**chassis.values, **await _flows_of_secure_bridges(layout, chassis)})


async def with_databases(found: ExistingOvn, layout: Layout) -> ExistingOvn:
    """Add the settings of NB and SB. Raises `Unavailable`."""
    values, timers_ms, probes_ms = dict(found.values), [0], list[int]()
    for database, tables in _OVN_TABLES.items():
        read = await _read(_remote(layout, database), database.value, tables)
        values |= {setting: value for setting, value in read.items() if setting.table in CENTRAL_TABLES}
        probes_ms += (int(value) for setting, value in read.items() if setting.column == "inactivity_probe")
        with suppress(OvsdbError):  # a standalone server lacks the command
            status = await daemon.appctl_patiently(
                _server(layout, database), "cluster/status", database.value, idle_s=READ_S
            )
            timers_ms.append(parse_raft_status(status).election_timer_ms)
    option = values.get(Setting("NB_Global", ROOT, "options", CONFIRMATIONS), "")
    lagging = await _lagging_chassis(_remote(layout, Database.SB)) if chassis_confirm({CONFIRMATIONS: option}) else ()
    return replace(found, values=values, election_timer_ms=max(timers_ms), probes_ms=tuple(probes_ms), lagging=lagging)


async def _lagging_chassis(remote: str) -> tuple[str, ...]:
    """Return the chassis that do not reach the `nb_cfg` that SB has now. This asks for no new one: it only reads."""
    tables = {"SB_Global": ("nb_cfg",), "Chassis": ("name",), "Chassis_Private": ("name", "nb_cfg")}
    async with _replica(remote, Database.SB.value, tables) as replica:
        nb_cfg = max((row["nb_cfg"] for row in replica.table("SB_Global").values()), default=0)

        def lagging() -> tuple[str, ...]:
            confirmed = {row["name"]: row["nb_cfg"] for row in replica.table("Chassis_Private").values()}
            names = sorted(row["name"] for row in replica.table("Chassis").values())
            return tuple(name for name in names if confirmed.get(name, 0) < nb_cfg)

        with suppress(DeadlineExceeded):
            await replica.wait_until(lambda _: not lagging(), timeout_s=CONFIRM_S)
        return lagging()


async def _read(remote: str, database: str, tables: Sequence[str]) -> dict[Setting, str]:
    async with _replica(remote, database, dict.fromkeys(tables)) as replica:
        return flattened({table: replica.table(table) for table in tables})


@asynccontextmanager
async def _replica(remote: str, database: str, tables: Mapping[str, Sequence[str] | None]) -> AsyncIterator[Replica]:
    try:
        async with Client(database, [remote], leader_only=False) as client, Replica(client, tables) as replica:
            async with idle_timeout(READ_S, server_at(remote)):
                await replica.ready(timeout_s=math.inf)
            yield replica
    except (OvsdbError, TimeoutError) as error:
        hint = "start its server, or delete the socket if that server is no longer used"
        raise Unavailable(f"cannot read {database} at {remote}", evidence=str(error), hint=hint) from error


async def _flows_of_secure_bridges(layout: Layout, found: ExistingOvn) -> Mapping[Setting, str]:
    flows = {}
    for bridge in parse_mappings(found.settings.get(MAPPINGS, "")).values():
        if found.values.get(Setting("Bridge", bridge, "fail_mode")) == "secure":
            target = f"unix:{layout.openflow_socket(bridge)}"
            dumped = await run("ovs-ofctl", ANY_OPENFLOW, "--no-stats", "dump-flows", target)
            flows[Setting("Bridge", bridge, FLOWS)] = "\n".join(line.strip() for line in dumped.splitlines())
    return flows


async def why_stale(layout: Layout, database: Database) -> str:
    """Return why this host's server may not have the current content of a database; "" if it has."""
    try:
        state = await daemon.appctl_patiently(_server(layout, database), "ovsdb-server/sync-status", idle_s=READ_S)
        async with idle_timeout(READ_S, _server(layout, database).pids):
            rows = await probe_server(_remote(layout, database), timeout_s=math.inf)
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
