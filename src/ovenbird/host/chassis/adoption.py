"""Takes a host over from an OVN that was set up by hand (docs/adr/0036-adoption.md).

`back_up` runs before the host enters the cluster, and `take_over` after that and before the agent starts. If the
command is interrupted in between, running it again continues.
"""

from __future__ import annotations

import asyncio
import json
import os
import shlex
import time
from pathlib import Path

from ovenbird.host.chassis import existing_ovn
from ovenbird.host.chassis.existing_ovn import OVN_DATABASES
from ovenbird.model.cluster import Cluster, Database, Host
from ovenbird.model.layout import Layout
from ovenbird.plan.host.adoption import DIGEST_KEY, ExistingOvn, changed_settings, content_digest
from ovenbird.plan.host.switch import FLOWS_KEPT_MS, Datapath, wanted_switch
from ovenbird.process.atomic_file import EXECUTABLE, move_into_place, rename, write_atomically
from ovenbird.process.command import run

ROLLBACK = "rollback"
_PENDING = "pending"
_KEEP_FLOWS = "ovn-ofctrl-wait-before-clear"
_OWN_UNITS = ("ovn-controller", "ovn-northd", "ovnnb_db", "ovnsb_db", "ovenbird_db", "ovnsb_relay", "ovnsb_copy")
_TABLES = ("ovenbird_central", "ovenbird")


def is_pending(layout: Layout) -> bool:
    """Whether this host has been backed up for an adoption, but its OVN has not been replaced yet."""
    return os.access(layout.adoption / _PENDING, os.F_OK)  # only root can tell


def new_settings(found: ExistingOvn, cluster: Cluster, host: Host) -> dict[str, tuple[str, str]]:
    """Return the old and the new value of each setting of ovn-controller that the agent will change."""
    if found.switch is None:
        return {}
    return changed_settings(found.settings, wanted_switch(cluster, host, _datapath(found)).external_ids)


async def back_up(found: ExistingOvn, cluster: Cluster, host: Host, layout: Layout) -> None:
    """Save the databases and the switch's configuration, and write the script that undoes the adoption."""
    directory = layout.adoption
    if directory.exists() and not is_pending(layout):  # from an adoption that was rolled back
        rename(directory, directory.with_name(f"{directory.name}-{time.strftime('%Y%m%d-%H%M%S')}"))
    directory.mkdir(parents=True, exist_ok=True, mode=0o700)
    write_atomically(directory / _PENDING, "")
    if found.switch is not None:
        await existing_ovn.save_switch(layout, directory / "conf.db")
    await _save_databases(layout)
    write_atomically(
        directory / ROLLBACK,
        _rollback(found, cluster, host, layout, await existing_ovn.active_units()),
        mode=EXECUTABLE,
    )


def saved_digest(layout: Layout) -> str:
    """Return the digest of the NB content that was saved on this host; "" if none was."""
    file = _saved(layout, Database.NB)
    return content_digest(file.read_text("utf-8")) if file.exists() else ""


async def take_over(layout: Layout, *, is_first: bool) -> None:
    """Stop the existing OVN, and archive its database files. The first host's copies become the cluster's content."""
    await _save_databases(layout)  # again, to miss as few changes as possible
    await existing_ovn.stop_ovn(layout)
    for database in OVN_DATABASES:
        file = layout.database_file(database)
        if file.exists():
            rename(file, _archived(file))
        if is_first:
            await _seed(layout, database)
    if (layout.adoption / "conf.db").exists():
        setting = f"external_ids:{_KEEP_FLOWS}={FLOWS_KEPT_MS}"
        vsctl = ("ovs-vsctl", "--timeout=5", "--no-wait", f"--db={layout.ovs_socket}")
        await run(*vsctl, "set", "Open", ".", setting, "--", "del-ssl")  # the row overrides ovn-controller's options
    write_atomically(layout.managed_flag, "")  # otherwise the agent's unit would restart Open vSwitch
    (layout.adoption / _PENDING).unlink()


async def _save_databases(layout: Layout) -> None:
    """Save those that are current. The last members of a Raft cluster have no quorum, but their files are archived."""
    for database in OVN_DATABASES:
        if not await existing_ovn.why_stale(layout, database):
            await existing_ovn.save(layout, database, _saved(layout, database))


async def _seed(layout: Layout, database: Database) -> None:
    seed = layout.initial_content(database)
    unfinished = seed.with_suffix(".unfinished")
    unfinished.touch(mode=0o600)
    unfinished.write_bytes(_saved(layout, database).read_bytes())
    if database is Database.NB:
        mutations = [
            ["external_ids", "delete", ["set", [DIGEST_KEY]]],
            ["external_ids", "insert", ["map", [[DIGEST_KEY, saved_digest(layout)]]]],
        ]
        mutate = {"op": "mutate", "table": "NB_Global", "where": [], "mutations": mutations}
        timeout_s = existing_ovn.SNAPSHOT_S
        await run("ovsdb-tool", "transact", str(unfinished), json.dumps([database.value, mutate]), timeout_s=timeout_s)
    await asyncio.to_thread(move_into_place, unfinished, seed)


def _saved(layout: Layout, database: Database) -> Path:
    return layout.adoption / f"{database.short}.db"


def _archived(file: Path) -> Path:
    return file.with_name(f"{file.name}.before-adoption")


def _datapath(found: ExistingOvn) -> Datapath:
    return Datapath.NETDEV if found.datapath == Datapath.NETDEV.value else Datapath.SYSTEM


def _rollback(found: ExistingOvn, cluster: Cluster, host: Host, layout: Layout, units: list[str]) -> str:
    """Return the script that gives this host back to the existing OVN, without stopping Open vSwitch."""
    aside = f'{shlex.quote(str(layout.adoption))}/"rolled-back-$now"'
    state = [layout.cached_cluster_file, layout.bootstrap_flag, layout.keys, layout.database_file(Database.OVENBIRD)]
    state += [layout.southbound_cluster, *map(layout.northd_cluster, OVN_DATABASES)]
    lines = [
        "#!/bin/sh",
        "# Returns this host to the OVN that ran before `--adopt`. See `ovenbird docs adopt#rollback`.",
        "set -eu",
        f"cd {shlex.quote(str(layout.adoption))}",
        '[ ! -e undone ] || { echo "this adoption was already rolled back" >&2; exit 1; }',
        "now=$(date +%Y%m%d-%H%M%S)",
        f"mkdir {aside}",
        "systemctl disable --quiet --now ovenbird",
        f"systemctl stop {' '.join(f'ovenbird-{name}' for name in _OWN_UNITS)}",
        *(f"nft delete table inet {table} 2> /dev/null || true" for table in _TABLES),
        *(f"[ ! -e {name} ] || mv {name} {aside}" for name in map(shlex.quote, map(str, state))),
    ]
    for file in map(layout.database_file, OVN_DATABASES):
        name, before = shlex.quote(str(file)), shlex.quote(str(_archived(file)))
        lines.append(f"[ -e {_PENDING} -a ! -e {before} -o ! -e {name} ] || mv {name} {aside}")
        lines.append(f"[ ! -e {before} ] || mv {before} {name}")
    lines += _switch_rollback(found, cluster, host)
    lines += [shlex.join(["rm", "-f", str(layout.managed_flag), _PENDING]), "touch undone"]
    lines.append(f"systemctl start {' '.join(units)}" if units else 'echo "now start the daemons of the existing OVN"')
    return "\n".join(lines) + "\n"


def _switch_rollback(found: ExistingOvn, cluster: Cluster, host: Host) -> list[str]:
    if found.switch is None:
        return []
    wanted = wanted_switch(cluster, host, _datapath(found))
    commands = [["remove", "Open_vSwitch", ".", "other_config", "flow-restore-wait"]]
    for key in sorted({*wanted.external_ids, _KEEP_FLOWS}):
        before = found.settings.get(key)
        restore = ["set", "Open_vSwitch", ".", f"external_ids:{key}={json.dumps(before)}"]
        commands.append(["remove", "Open_vSwitch", ".", "external_ids", key] if before is None else restore)
    commands.append(["set-ssl", *found.tls_files] if found.tls_files else ["del-ssl"])
    for bridge in wanted.bridges:
        if (there := found.switch.bridges.get(bridge.name)) is None:
            commands.append(["--if-exists", "del-br", bridge.name])
        else:
            commands += [
                ["--if-exists", "del-port", port.name] for port in bridge.ports if port.name not in there.ports
            ]
    return [" \\\n    -- ".join(["ovs-vsctl --timeout=30", *map(shlex.join, commands)])]
