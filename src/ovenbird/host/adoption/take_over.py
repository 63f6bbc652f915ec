"""Takes a host over from an OVN that was set up by hand (docs/adr/0036-adoption.md).

`back_up` runs before the host enters the cluster, and `take_over` after that and before the agent starts. If either
is interrupted, even by a power loss, running the command again continues, and the rollback script undoes it.
"""

import asyncio
import json
import os
import shlex
import shutil
from pathlib import Path
from typing import Any

from ovenbird.host.adoption import existing_ovn
from ovenbird.host.adoption.existing_ovn import OVN_DATABASES
from ovenbird.host.host_network import networkd
from ovenbird.host.openflow.connection import ANY_OPENFLOW
from ovenbird.model.cluster import Cluster, Database
from ovenbird.model.errors import Down, OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.plan.adoption.inventory import DIGEST_KEY, Subject, to_apply, to_restore, writes
from ovenbird.plan.adoption.ovsdb_settings import FLOWS, ROOT, Setting, vsctl_commands
from ovenbird.plan.adoption.settings import content_digest
from ovenbird.plan.chassis.controller_start import FLOWS_KEPT_MS, KEEP_FLOWS
from ovenbird.process.atomic_file import EXECUTABLE, dated_path, rename, sync, write_atomically
from ovenbird.process.command import run
from ovenbird.process.daemons.database_files import make_cluster_file

ROLLBACK = "rollback"
_PENDING, _STOPPING = "pending", "stopping\n"
"""The file of an unfinished adoption, and its content once the existing OVN may have been stopped."""
_CHANGES = "changes.json"
"""The changes of the preview: ovs-vsctl commands, and the operations for the copies of NB and SB."""
_VSCTL_S = 30
_RELOAD_NETWORKD = "! systemctl --quiet is-active systemd-networkd || networkctl reload"
_SLOW_DOWN_BFD = """\
# If two ovn-controllers returned to OVN's slower default at the same moment, their session could expire.
set --
for tunnel in $({vsctl} --bare --columns=name find Interface type=geneve bfd:enable=true); do
    set -- "$@" -- --if-exists set Interface "$tunnel" bfd:min_rx=1000 bfd:mult=15
done
[ $# = 0 ] || {vsctl} "$@"
"""
"""See `plan.gateways.bfd_timers.step_towards`. ovn-controller then sets the timers of the old NB."""
_OWN_UNITS = ("ovn-controller", "ovn-northd", "ovnnb_db", "ovnsb_db", "ovenbird_db", "ovnsb_relay", "ovnsb_copy")
_TABLES = ("inet ovenbird_central", "inet ovenbird", "inet ovenbird_tunnels", "netdev ovenbird")


def is_pending(layout: Layout) -> bool:
    """Whether this host has been backed up for an adoption, but its OVN has not been replaced yet."""
    return os.access(layout.adoption / _PENDING, os.F_OK)  # only root can tell


async def back_up(subject: Subject, layout: Layout) -> None:
    """Save the databases and the switch's configuration, the planned changes, and the script that undoes them."""
    directory, archives = layout.adoption, (_archived(layout.database_file(each)) for each in OVN_DATABASES)
    for earlier in (*archives, *(() if is_pending(layout) else (directory,))):
        _move_aside(earlier)
    directory.mkdir(parents=True, exist_ok=True, mode=0o700)
    layout.bootstrap_flag.unlink(missing_ok=True)  # of an interrupted `init`; this may be a `join`
    if subject.host.is_chassis:
        await existing_ovn.save_switch(layout, directory / "conf.db")
    for database in OVN_DATABASES:
        await _save_if_current(layout, database)
    write_atomically(directory / _CHANGES, json.dumps(_changes(subject)))
    script = _rollback(subject, layout, await existing_ovn.active_units())
    write_atomically(directory / ROLLBACK, script, mode=EXECUTABLE)
    write_atomically(directory / _PENDING, "")


def _changes(subject: Subject) -> dict[str, list[Any]]:
    planned = writes(subject)
    assigned = dict(to_apply(planned, is_central=False))
    if subject.host.is_chassis and not subject.switch.external_ids[KEEP_FLOWS]:
        # Only for the first start of ovn-controller: the agent removes it again.
        assigned[Setting("Open_vSwitch", ROOT, "external_ids", KEEP_FLOWS)] = str(FLOWS_KEPT_MS)
    changes: dict[str, list[Any]] = {"switch": vsctl_commands(assigned, subject.found), "nb": [], "sb": []}
    for setting in to_apply(planned, is_central=True):  # all of them remove a reference
        cleared = {"op": "update", "table": setting.table, "where": [], "row": {setting.column: ["set", []]}}
        changes["nb" if setting.table == "NB_Global" else "sb"].append(cleared)
    return changes


def saved_digest(layout: Layout) -> str:
    """Return the digest of the NB content that was saved on this host; "" if none was."""
    file = _saved(layout, Database.NB)
    return content_digest(file.read_text(errors="replace")) if file.exists() else ""


async def take_over(layout: Layout, new: Cluster | None) -> None:
    """Stop the existing OVN, and archive its database files.

    On the first host of a `new` cluster, their content becomes the cluster's. Those files are built first.
    """
    pending, planned = layout.adoption / _PENDING, layout.adoption / _CHANGES
    changes = json.loads(planned.read_text()) if planned.exists() else {}  # earlier versions wrote none
    files = [layout.database_file(database) for database in OVN_DATABASES]
    is_running = pending.read_text() != _STOPPING and not any(_archived(file).exists() for file in files)
    for database in reversed(OVN_DATABASES):  # SB takes longest, and no change of NB should be missed meanwhile
        if is_running:
            await _save_if_current(layout, database)
        if new is not None:
            await _build(layout, new, database, changes.get(database.short, []), is_running=is_running)
    write_atomically(pending, _STOPPING)
    # From now on a reboot must not start the distribution's units, which would create empty databases.
    write_atomically(layout.managed_flag, "")
    await existing_ovn.stop_ovn(layout)
    for file in files:
        if _archived(file).exists():
            _move_aside(file)
        elif file.exists():
            rename(file, _archived(file))
        if new is not None:
            rename(_built(file), file)
    if commands := changes.get("switch"):
        await run(*_vsctl(layout), *(word for command in commands for word in ("--", *command)), timeout_s=_VSCTL_S + 5)
        sync(layout.conf_db)  # ovsdb-server does not
    pending.unlink()
    sync(layout.adoption)


def _vsctl(layout: Layout) -> tuple[str, ...]:
    return "ovs-vsctl", f"--timeout={_VSCTL_S}", f"--db={layout.ovs_socket}"


def _move_aside(path: Path) -> None:
    if path.exists():
        rename(path, dated_path(path))


async def _save_if_current(layout: Layout, database: Database) -> None:
    """Save a database. The last members of a Raft cluster have no quorum, but their files are archived."""
    if not await existing_ovn.why_stale(layout, database):
        await existing_ovn.save(layout, database, _saved(layout, database))


async def _build(
    layout: Layout, cluster: Cluster, database: Database, operations: list[Any], *, is_running: bool
) -> None:
    """Build a database's new file beside the existing one. Raises `Down`."""
    if database is Database.NB:
        mutations = [
            ["external_ids", "delete", ["set", [DIGEST_KEY]]],
            ["external_ids", "insert", ["map", [[DIGEST_KEY, saved_digest(layout)]]]],
        ]
        operations = [*operations, {"op": "mutate", "table": "NB_Global", "where": [], "mutations": mutations}]
    content, transaction = layout.adoption / "content.unfinished", json.dumps([database.value, *operations])
    try:
        await asyncio.to_thread(shutil.copy, _saved(layout, database), content)
        if operations:
            await run("ovsdb-tool", "transact", str(content), transaction)
        await make_cluster_file(_built(layout.database_file(database)), cluster, cluster.hosts[0], database, content)
    except (OvenbirdError, OSError) as error:
        state = "still running" if is_running else "stopped"
        raise Down(
            f"the new file of {database.short} cannot be built; the existing OVN is {state}",
            code="not_adopted",
            subject=database.short,
            evidence=str(error),
            hint=(
                "free disk space or memory (`ovenbird docs sizing#large-databases`) and repeat the command, or run "
                f"{layout.adoption / ROLLBACK}"
            ),
        ) from error
    finally:
        content.unlink(missing_ok=True)


def _built(file: Path) -> Path:
    return file.with_suffix(".adopted")


def _saved(layout: Layout, database: Database) -> Path:
    return layout.adoption / f"{database.short}.db"


def _archived(file: Path) -> Path:
    return file.with_name(f"{file.name}.before-adoption")


def _rollback(subject: Subject, layout: Layout, units: list[str]) -> str:
    """Return the script that gives this host back to the existing OVN. It may be interrupted and run again."""
    aside = f'{shlex.quote(str(layout.adoption))}/"rolled-back-$now"'
    state = [layout.cached_cluster_file, layout.bootstrap_flag, layout.keys, layout.database_file(Database.OVENBIRD)]
    state += [layout.southbound_cluster, *map(layout.northd_cluster, OVN_DATABASES)]
    state += (_built(layout.database_file(database)) for database in OVN_DATABASES)
    lines = [
        "#!/bin/sh",
        "# Returns this host to the OVN that ran before `--adopt`. See `ovenbird docs adopt#rollback`.",
        "set -eu",
        f"cd {shlex.quote(str(layout.adoption))}",
        '[ ! -e undone ] || { echo "this adoption was already rolled back" >&2; exit 1; }',
        "now=$(date +%Y%m%d-%H%M%S)",
        f"mkdir -p {aside}",
        "systemctl disable --quiet --now ovenbird",
        f"systemctl stop {' '.join(f'ovenbird-{name}' for name in _OWN_UNITS)}",
        *(f"nft delete table {table} 2> /dev/null || true" for table in _TABLES),
        *(f"[ ! -e {name} ] || mv {name} {aside}" for name in map(shlex.quote, map(str, state))),
    ]
    for file in map(layout.database_file, OVN_DATABASES):
        name, before = shlex.quote(str(file)), shlex.quote(str(_archived(file)))
        clear = f"[ ! -e {name} ] || mv {name} {aside}"
        lines += [] if file.exists() else [clear]
        lines.append(f"if [ -e {before} ]; then {clear}; mv {before} {name}; fi")
    lines += switch_rollback(subject, layout)
    if subject.host.is_chassis:
        lines.append(_SLOW_DOWN_BFD.format(vsctl=shlex.join(_vsctl(layout))))
    unmanaged = shlex.quote(str(layout.root / networkd.FILE))
    lines.append(f"if [ -e {unmanaged} ]; then rm {unmanaged}; {_RELOAD_NETWORKD}; fi")
    lines += ["sync", shlex.join(["rm", "-f", str(layout.managed_flag), _PENDING]), "systemctl daemon-reload"]
    lines.append(f"systemctl start {' '.join(units)}" if units else 'echo "now start the daemons of the existing OVN"')
    return "\n".join([*lines, "touch undone", "sync"]) + "\n"


def switch_rollback(subject: Subject, layout: Layout) -> list[str]:
    """Return the shell commands that restore the configuration of the running Open vSwitch."""
    commands = vsctl_commands(to_restore(writes(subject)), subject.found)
    if not commands:
        return []
    lines = [" \\\n    -- ".join(map(shlex.join, (_vsctl(layout), *commands))) + " > /dev/null"]
    for bridge in subject.bridges:  # a change of fail_mode deletes the flows
        flows = subject.found.get(Setting("Bridge", bridge, FLOWS), "").splitlines()
        target = f"unix:{layout.openflow_socket(bridge)}"
        lines += (shlex.join(["ovs-ofctl", ANY_OPENFLOW, "add-flow", target, flow]) for flow in flows)
    return lines
