"""The part of `ovenbird backup restore` that concerns other systems: their NB rows and their clients."""

import shlex
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from ovenbird.cli.shell.output import visible
from ovenbird.model.errors import Problem
from ovenbird.model.records.clients import DEFAULT_PROBE_S, DatabaseClient
from ovenbird.operations.databases.backup_foreign_rows import Mode, Restored
from ovenbird.plan.backups.nb_restore import RowChange
from ovenbird.plan.transfer.nb_batches import NETWORK_TABLES

MAX_LINES = 50
_DOCS = "see `ovenbird docs backup#rows-of-other-systems`"


def as_json(restored: Restored) -> dict[str, Any]:
    """Return the value of `foreign_rows`. `mode` says whether the missing and the changed rows are written."""

    def row(each: RowChange) -> dict[str, Any]:
        return {"table": each.table, "uuid": each.uuid, "name": each.name}

    plan = restored.plan
    return {
        "mode": restored.mode.value,
        "missing": [row(each) for each in plan.missing],
        "changed": [{**row(each), "columns": list(each.columns)} for each in plan.changed],
        "unchanged": plan.unchanged,
        "settings": [] if restored.mode is Mode.SKIP else list(plan.settings),
    }


def as_lines(restored: Restored, *, dry_run: bool) -> Iterator[str]:
    """Yield a line for each of the first missing and changed rows, and a summary."""
    plan, note = restored.plan, " (dry run)" if dry_run else ""
    if restored.mode is Mode.SKIP:
        return
    fate = "overwritten" if restored.mode is Mode.OVERWRITE else "kept, but differs"
    missing = sorted(plan.missing, key=lambda each: (each.table not in NETWORK_TABLES, each.table, each.name))
    changed = sorted(plan.changed, key=lambda each: (each.table, each.name))
    for rows, verb in ((missing, "created"), (changed, fate)):
        for each in rows[:MAX_LINES]:
            columns = f": {', '.join(each.columns)}" if each.columns else ""
            yield visible(f"{each.table}/{each.name} {verb}{columns}{note}")
        if more := Counter(each.table for each in rows[MAX_LINES:]):
            counts = ", ".join(f"{count} {table}" for table, count in more.items())
            yield visible(f"also {verb}: {counts}{note}; -o json lists all")
    if plan.settings:
        yield visible(f"NB_Global updated: {', '.join(plan.settings)}{note}")


def summary(restored: Restored, *, dry_run: bool) -> str:
    """Return counts, e.g. `rows of other systems: 2 to create, 5 unchanged`."""
    plan, mode = restored.plan, restored.mode
    created, overwritten = ("to create", "to overwrite") if dry_run else ("created", "overwritten")
    counts = {
        "missing" if mode is Mode.SKIP else created: len(plan.missing),
        overwritten if mode is Mode.OVERWRITE else "changed and kept": len(plan.changed),
        "unchanged": plan.unchanged,
    }
    return "rows of other systems: " + (", ".join(f"{count} {word}" for word, count in counts.items() if count) or "0")


def left_out(restored: Restored) -> Iterator[Problem]:
    """Yield a warning if rows were not restored although nobody asked for that."""
    if restored.mode is Mode.SKIP and (restored.plan.missing or restored.plan.changed):
        yield Problem(
            message="NB rows of other systems differ from the backup, and are left alone because this NB is in use",
            hint=f"preview `--foreign-rows missing` or `--foreign-rows overwrite` with `--dry-run`; {_DOCS}",
        )


def not_local(rows: int) -> Problem:
    """Return the warning for a restore that cannot reach NB."""
    message = f"the backup's {rows} NB rows of other systems are not restored from here"
    return Problem(message=message, hint=f"run the command as root on a central host; {_DOCS}")


def missing_clients(clients: Sequence[DatabaseClient], present: Sequence[Mapping[str, Any]]) -> Iterator[Problem]:
    """Yield a warning with the command for each client of the backup that this cluster lacks."""
    for each in clients:
        if not any(one["name"] == each.name for one in present):
            words = ["ovenbird", "client", "add", each.name, *(["--for", each.system] if each.system else [])]
            words += ["--from", ",".join(each.sources), "--access", ",".join(each.databases)]
            words += ["--inactivity-probe", str(each.probe_s)] if each.probe_s != DEFAULT_PROBE_S else []
            hint = visible(f"to give it a new certificate, run `{shlex.join(words)}`")
            yield Problem(message=visible(f"client {each.name} is not restored"), hint=hint)
