"""Inspects the databases, logs and processes of a lab after a round, without Ovenbird's API."""

import asyncio
import json
import os
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from pathlib import Path
from typing import Any

from ovenbird.central.databases.archives import read_archive_record
from ovenbird.model.cluster import Database, Role
from ovenbird.model.layout import Layout
from ovenbird.model.records.losses import CHANGES_LOST
from ovenbird_lab.drill.load import writer
from ovenbird_lab.drill.run.contents import MemberContent, wait_until_equal
from ovenbird_lab.drill.run.final import nb_writes
from ovenbird_lab.drill.soak import checks
from ovenbird_lab.drill.soak.checks import Change, Violation
from ovenbird_lab.drill.soak.shapes import PAIR, hosts_with
from ovenbird_lab.drill.soak.site import Site

EQUAL_S = 30.0
EXAMINED_S = 60.0
POLL_S = 0.5
LIMITED_TABLES = frozenset({"Event", "History", "GatewayChange"})
"""Tables that fill up to a documented size, which takes longer than a run."""


class Inspection:
    """Remembers how far the logs were read, and how many rows the tables had at first."""

    def __init__(self, site: Site) -> None:
        self._site = site
        self._read_bytes: dict[Path, int] = {}
        self._read_s = time.monotonic() - checks.CONVERGENCE_S
        self._first_rows: dict[str, int] = {}

    def logs(self) -> Iterator[Violation]:
        """Check what was logged since the last call, and note the lost changes that the cluster has reported."""
        usage, since_s, self._read_s = {}, self._read_s, time.monotonic()
        for node in self._site.lab.nodes.values():
            for daemon, file in node.logs().items():
                with file.open("rb") as log:
                    log.seek(self._read_bytes.get(file, 0))
                    data = b"".join(log.read().rpartition(b"\n")[:2])  # the last line may be incomplete
                self._read_bytes[file] = self._read_bytes.get(file, 0) + len(data)
                usage[f"{daemon} on {node.name}", "log_kb_per_s"] = len(data) / 1000 / (self._read_s - since_s)
                if daemon == "agent":
                    yield from self._agent_log(node.name, data.decode(errors="replace"))
        yield from checks.check_limits(usage)

    def await_examinations(self) -> None:
        """Give the central hosts time to examine their new archives, so that their logs name what was lost."""
        nodes = [self._site.lab.node(name) for name in hosts_with(self._site.shape, Role.CENTRAL)]
        directories = [node.path(str(Layout().archive_records)) for node in nodes]
        deadline_s = time.monotonic() + EXAMINED_S
        while time.monotonic() < deadline_s:
            with suppress(FileNotFoundError):  # an archive had nothing to report
                records = [read_archive_record(file) for one in directories for file in one.glob("*.json")]
                if self._site.stopping.is_set() or all(
                    record is None or record.is_resynchronized for record in records
                ):
                    return
            self._site.hold(POLL_S)
        message = f"an archived database file has not been examined after {EXAMINED_S:g} s"
        self._site.timeline.violate(Violation(checks.CONVERGENCE, message))

    def processes(self) -> Iterator[Violation]:
        """Check the memory and the file descriptors of every daemon."""
        usage: dict[tuple[str, str], float] = {}
        for node in self._site.lab.nodes.values():
            for daemon, process in node.pids().items():
                with suppress(OSError):
                    directory, subject = Path(f"/proc/{process.pid}"), f"{daemon} on {node.name}"
                    pages = int((directory / "statm").read_text("ascii").split()[1])
                    usage[subject, "memory_mb"] = pages * os.sysconf("SC_PAGE_SIZE") / 1e6
                    usage[subject, "descriptors"] = len(list((directory / "fd").iterdir()))
        yield from checks.check_limits(usage)

    def changes(self, changes: Sequence[Change]) -> Iterator[Violation]:
        """Check that all members have the same content, and that it is the result of the changes."""
        contents = self._contents()
        for database, members in contents.items():
            if len({(one.digest, one.cid) for one in members}) > 1 or members[0].error:
                evidence = ", ".join(f"{one.node} {one.error or one.cid[:8] + '/' + one.digest[:8]}" for one in members)
                yield Violation(checks.SPLIT_BRAIN, f"the members of {database.short} differ: {evidence}")
                return
        objects = contents[Database.OVENBIRD][0].tables["Object"].values()
        declared = {row["name"] for row in objects if row["name"].startswith(writer.PREFIX)}
        nb_rows = {port: len(numbers) for port, numbers in nb_writes(contents[Database.NB][0].tables).items()}
        yield from checks.check_changes(changes, self._site.undos, declared, nb_rows, self._site.loss)

    def rows(self) -> Iterator[Violation]:
        """Check that no table has grown. Call it when the written ports have been deleted."""
        counts = {
            f"{table} in {database.short}": len(rows)
            for database, members in self._contents().items()
            for table, rows in members[0].tables.items()
            if table not in LIMITED_TABLES
        }
        growth = {
            (name, "extra_rows"): count - self._first_rows.setdefault(name, count) for name, count in counts.items()
        }
        yield from checks.check_limits(growth)

    def _contents(self) -> Mapping[Database, Sequence[MemberContent]]:
        nodes = [self._site.lab.node(name) for name in hosts_with(self._site.shape, Role.CENTRAL)]
        return {database: asyncio.run(wait_until_equal(database, nodes, timeout_s=EQUAL_S)) for database in Database}

    def _agent_log(self, host: str, text: str) -> Iterator[Violation]:
        for line in text.splitlines():
            if "Traceback (most recent call last)" in line or "Fatal Python error" in line:
                last = line.rstrip('"}').rstrip("+- ").removesuffix("\\n").rpartition("\\n")[2]  # groups end in a ruler
                yield Violation(checks.CRASH, f"the agent on {host} logged a traceback: {last[-300:]}")
            elif f'"event": "{CHANGES_LOST}"' in line:
                self._note_loss(host, json.loads(line))

    def _note_loss(self, host: str, event: Mapping[str, Any]) -> None:
        self._site.timeline.show(f"{host} reports: {event['text']}")
        if self._site.shape == PAIR:  # a partition of two hosts without a witness is a split brain
            if self._site.may_fail_over and host in self._site.hosts:
                self._site.give_up_data(host, datetime.fromisoformat(event["at"]).timestamp())
            return
        revisions = event["revisions"].items() if event["is_recorded"] else ()  # or the status has no warning
        named = {(int(revision), name.removeprefix("Port/")) for revision, names in revisions for name in names}
        self._site.loss = replace(self._site.loss, named=self._site.loss.named | named)
