"""`ovenbird backup create|list|verify|restore`: they work on a central host's local databases and files."""

import os
import time
from pathlib import Path
from typing import Any
lazy import asyncio
lazy import json
lazy import logging
lazy import shutil
lazy import sys
lazy from dataclasses import asdict
lazy from tempfile import TemporaryDirectory

import click

from ovenbird.cli.shell.changes import as_lines, attachment_lines, say_undo, summary, warn
from ovenbird.cli.shell.groups import check_global_options
from ovenbird.cli.shell.options import force_option
from ovenbird.cli.shell.output import emit, output_option, say, table, visible
from ovenbird.cli.shell.servers import Servers
from ovenbird.process.waiting import retry
lazy from ovenbird.agent.cluster_config import read_cluster_config
lazy from ovenbird.agent.identity import find_host, node_name
lazy from ovenbird.central.backups import transfer
lazy from ovenbird.central.backups.backups import UNPACKED_PREFIX, BackupMetadata, Backups, Rows, Unpacked, unpack
lazy from ovenbird.central.backups.export import read_exports
lazy from ovenbird.cli.databases import backup_foreign_rows
lazy from ovenbird.client.client import Client
lazy from ovenbird.model.cluster import Cluster, Database, Host
lazy from ovenbird.model.errors import OvenbirdError, Problem, Refused, Timeout, Unavailable, UserError
lazy from ovenbird.model.layout import Layout
lazy from ovenbird.model.limits import MAX_BODY_BYTES
lazy from ovenbird.operations.databases.backup_foreign_rows import ForeignRestore, Mode, Restored
lazy from ovenbird.plan.backups import nb_restore
lazy from ovenbird.plan.backups.hosts import join_options
lazy from ovenbird.plan.operations.replacement import is_central

RESTORE_TIMEOUT_S = 120.0
RETRY_S = 0.5
FILE = click.Path(path_type=Path)
STDOUT = Path("-")
ROOT = click.option("--root", type=click.Path(path_type=Path), default=Path("/"), hidden=True)
NODE = click.option("--node", default="", hidden=True)


@click.group()
@click.pass_context
def backup(ctx: click.Context) -> None:
    """Create, list, verify and restore backups.

    Every central host makes a backup each hour. It keeps the hourly backups for a day, one backup per day for two
    weeks, and one per week for twelve weeks.
    """
    check_global_options(ctx)


@backup.command(epilog="Example: ovenbird backup create /mnt/safe/before-the-change.tar.gz")
@click.argument("file", type=FILE, required=False)
@ROOT
@NODE
@output_option
def create(file: Path | None, root: Path, node: str, output: str) -> None:
    """Create a backup of all databases now.

    Run this on a central host. Without FILE, the backup is stored with the automatic ones. Use - as FILE to write it to
    stdout, for example to copy it to another machine over SSH.
    """
    backups = _local_backups(root, node)
    if file == STDOUT:
        return _send(backups)
    made, about = asyncio.run(backups.make(file.absolute() if file else None))
    emit({"file": str(made), **_as_json(about)}, output, lambda: str(made))


def _send(backups: Backups) -> None:
    """Create a backup, and write it to stdout once it is complete."""
    if sys.stdout.isatty():
        raise UserError(
            "refusing to write a backup to a terminal",
            hint="redirect it, for example: ssh c1 ovenbird backup create - > FILE",
        )
    with backups.scratch_directory() as directory:
        made, about = asyncio.run(backups.make(directory / "made"))
        with made.open("rb") as content:
            shutil.copyfileobj(content, sys.stdout.buffer)
    say(as_text(about))


@backup.command("list", epilog="Example: ovenbird backup list")
@output_option
def list_(output: str) -> None:
    """List the backups stored on this host."""
    exports = read_exports(Layout())
    found: list[dict[str, Any]] = [
        {
            "file": str(file),
            "made_s": made_s,
            "bytes": file.stat().st_size,
            "exported": exports and made_s in exports.made_s,
        }
        for made_s, file in _local_backups().times().items()
    ]
    rows = [[_format_time(one["made_s"]), f"{one['bytes'] / 1e6:.1f} MB", one["file"]] for one in found]
    columns = ["created", "size", "file"]
    if exports is not None:
        columns.append("off site")
        rows = [[*row, "yes" if one["exported"] else "no"] for row, one in zip(rows, found, strict=True)]
    emit({"backups": found}, output, lambda: table(columns, rows))
    if exports is not None and exports.error:
        say(f"warning: {exports.error}")


@backup.command(epilog="Example: ovenbird backup verify /mnt/safe/before-the-change.tar.gz")
@click.argument("file", type=FILE)
@output_option
def verify(file: Path, output: str) -> None:
    """Check that a backup is intact and summarize its contents.

    Opens every database in FILE, and shows the options of `init` and `join` for replacements of its central hosts. The
    cluster is not changed.
    """
    unpacked = _unpack(file)
    about = asyncio.run(unpacked.verify())
    hosts, _ = asyncio.run(unpacked.members())
    options = {name: join_options(name, host) for name, host in sorted(hosts.items()) if is_central(host)}
    lines = [visible(f"central host {name}: {text}") for name, text in options.items()]
    emit({**_as_json(about), "central_hosts": options}, output, lambda: "\n".join([as_text(about), *lines]))


@backup.command(epilog="Example: ovenbird backup restore FILE --dry-run")
@click.argument("file", type=FILE)
@click.option("--dry-run", is_flag=True, help="Show what would change without changing anything.")
@click.option(
    "--from-other-cluster",
    "is_others",
    is_flag=True,
    help="Restore another cluster's backup even if this cluster already has networks.",
)
@click.option(
    "--hosts",
    is_flag=True,
    help="Only restore the backup's hosts and their settings: the first step after all central hosts were lost.",
)
@click.option(
    "--foreign-rows",
    type=click.Choice(["skip", "missing", "overwrite"]),
    help="What to do with the NB rows of other systems.  [default: missing in a new NB, otherwise skip]",
)
@force_option
@ROOT
@NODE
@output_option
@click.pass_obj
def restore(
    servers: Servers, /, file: Path, dry_run: bool, is_others: bool, hosts: bool, output: str, **options: Any
) -> None:
    """Restore the declared objects, and the NB rows of other systems, from a backup.

    Deleted objects are recreated with their former addresses, changed objects are reverted, and workloads are attached
    again. Objects created after the backup are kept. Hosts and cluster settings are not changed. The backup of
    another cluster is refused if this cluster already has networks, even if both have the same name.

    The rows that Neutron, Incus or ovn-nbctl wrote come back with their UUIDs if NB is new, as after the loss of all
    central hosts. In an NB that is in use, that takes --foreign-rows. Both need root on a central host.
    """
    if hosts and options["foreign_rows"]:
        raise click.UsageError("--hosts restores no NB rows, so it takes no --foreign-rows.")
    unpacked = _unpack(file)
    about, rows, southbound = asyncio.run(unpacked.desired_state())
    if hosts:
        return _restore_hosts(servers, rows, dry_run=dry_run, output=output)
    origin = {} if is_others else {"cluster": about.cluster, "cluster_uuid": about.cluster_uuid}
    body = {"rows": rows, "dry_run": dry_run, "force": options.pop("force"), **origin}
    _, clients = asyncio.run(unpacked.members())
    api = servers.client()
    present = api.get("/v1/clients")["clients"] if clients else []
    answer, restored, warnings = _restore_all(api, unpacked, body, southbound, is_others=is_others, **options)
    warnings += backup_foreign_rows.missing_clients(clients, present)
    answer["warnings"] += map(asdict, warnings)
    warn(answer)
    lines = [as_lines(answer["changes"], dry_run=dry_run), *attachment_lines(answer, dry_run=dry_run)]
    summaries = [summary(answer["changes"], planned=dry_run)]
    if restored is not None:
        answer["foreign_rows"] = backup_foreign_rows.as_json(restored)
        lines += backup_foreign_rows.as_lines(restored, dry_run=dry_run)
        summaries.append(backup_foreign_rows.summary(restored, dry_run=dry_run))
    emit(answer, output, lambda: "\n".join(filter(None, lines)))
    say(f"{'; '.join(summaries)} (from the backup of cluster {about.cluster} of {_format_time(about.made_s)})")
    say_undo(answer)


def _unpack(file: Path) -> Unpacked:
    """Unpack a backup into a directory that is removed when the command ends."""
    directory = click.get_current_context().with_resource(TemporaryDirectory(prefix=UNPACKED_PREFIX))
    return asyncio.run(unpack(file, Path(directory)))


def _restore_all(
    api: Client, unpacked: Unpacked, body: dict[str, Any], southbound: Rows, *, is_others: bool, **options: Any
) -> tuple[dict[str, Any], Restored | None, list[Problem]]:
    """Restore the objects, and the foreign rows if there are any and this host can. Return the API's response too."""

    def post(request: dict[str, Any]) -> dict[str, Any]:
        return api.post("/v1/restore", request, timeout_s=RESTORE_TIMEOUT_S)

    layout, asked = Layout(options["root"]), Mode(options["foreign_rows"]) if options["foreign_rows"] else None
    northbound = None if asked is Mode.SKIP else asyncio.run(transfer.read(unpacked))
    count = len(nb_restore.foreign_rows(northbound)) if northbound is not None else 0
    is_local = api.servers == (layout.api_socket,) and os.access(layout.database_file(Database.NB), os.W_OK)
    if count and asked and not is_local:
        hint = "run the command as root on a central host, without --server, --context or --lab"
        raise Refused("--foreign-rows needs direct access to NB; nothing was changed", code="central_only", hint=hint)
    if northbound is None or not (count and is_local):
        return post(_with_southbound(body, southbound)), None, [backup_foreign_rows.not_local(count)] if count else []
    logging.getLogger("ovenbird").addHandler(logging.NullHandler())  # our errors include what the client would log
    steps = ForeignRestore(
        cluster=local_central(layout, options["node"])[0],
        layout=layout,
        northbound=northbound,
        southbound=southbound,
        restore_objects=lambda dry_run: post({**body, "dry_run": dry_run}),
    )
    restored = asyncio.run(steps.run(asked, dry_run=body["dry_run"], is_others=is_others))
    return restored.objects, restored, [*restored.warnings, *backup_foreign_rows.left_out(restored)]


def _with_southbound(body: dict[str, Any], southbound: Rows) -> dict[str, Any]:
    """Add the SB rows to a request, unless they make it too large to send."""
    whole = {**body, "southbound": southbound}
    if len(json.dumps(whole)) <= MAX_BODY_BYTES:
        return whole
    say("warning: the backup has too many ports to restore their tunnel keys; only a new cluster would need them")
    return body


def _restore_hosts(servers: Servers, rows: Rows, *, dry_run: bool, output: str) -> None:
    """Declare the hosts, and wait until the agents have restarted with them."""

    def post(*, dry_run: bool) -> dict[str, Any]:
        body = {"rows": rows, "dry_run": dry_run}
        return servers.client().post("/v1/restore/hosts", body, timeout_s=RESTORE_TIMEOUT_S)

    answer = post(dry_run=dry_run)
    if not dry_run:
        retry(lambda: post(dry_run=True), (Unavailable, Timeout), RESTORE_TIMEOUT_S, RETRY_S)
    warn(answer)
    emit(answer, output, lambda: as_lines(answer["changes"], dry_run=dry_run))
    if not answer["changes"]:
        say("the backup has no gateway or compute host that is not declared yet")
    elif not dry_run:
        say("next: run this command without --hosts, then let these hosts join")


def make_first_backup(cluster: Cluster, host: str, layout: Layout) -> None:
    """Back up a new cluster, unless this host has a backup. A failure is only a warning, because the cluster works."""
    backups = Backups(cluster.name, host, layout)
    try:
        if not backups.times():
            asyncio.run(backups.make())
    except (OvenbirdError, OSError) as error:
        say(f"warning: the first backup failed: {error}; repeat it with `ovenbird backup create`")


def _local_backups(root: Path = Path("/"), node: str = "") -> Backups:
    layout = Layout(root)
    cluster, host = local_central(layout, node)
    return Backups(cluster.name, host.name, layout)


def local_central(layout: Layout, node: str = "") -> tuple[Cluster, Host]:
    """Return the cluster and this host. Raises UserError if this is not a central host."""
    cluster = read_cluster_config(layout).cluster
    host = find_host(cluster, node_name(layout, node))
    if not host.is_central:
        hint = f"run the command on {cluster.centrals[0].name}"
        raise UserError(f"{host.name} is not a central host and has no databases", subject=host.name, hint=hint)
    return cluster, host


def _as_json(about: BackupMetadata) -> dict[str, Any]:
    return asdict(about)


def as_text(about: BackupMetadata) -> str:
    """Return a summary of a backup's contents."""
    counts = f"{about.rows['ovenbird']} declared objects, {about.rows['nb']} ports in NB, {about.rows['sb']} in SB"
    uuid = f" (UUID {about.cluster_uuid})" if about.cluster_uuid else ""
    return (
        f"intact backup of cluster {about.cluster}{uuid}, created on {about.host} at {_format_time(about.made_s)}, "
        f"revision {about.revision}: {counts}"
    )


def _format_time(at_s: int) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(at_s))
