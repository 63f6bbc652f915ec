"""How this host's database servers listen to clients elsewhere: what these may write, and for how long be silent.

A server drops a client after 10 s of silence, and one that computes is silent: ovn-northd needs longer with very many
ports, and would never get a change written. A server reads that time, and the role of who connects, from nowhere but a
database that it serves itself (ovsdb-server(1), `--remote=db:`), so it is given a small one of its own, once it is
needed. That has tables for roles without a row: by them, who has a role may write nothing there.
This module must never disconnect a client that may stay, nor write to a database that has members elsewhere.
"""

from __future__ import annotations

import json
import logging
import re
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ovenbird.model.cluster import Access, Cluster, Database, Host, bracketed
from ovenbird.model.errors import OvenbirdError, Refused
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.capabilities import listener_dscp
from ovenbird.plan.declared.host_rbac import ROLE
from ovenbird.plan.raft.election_timer import MIN_INACTIVITY_MS
from ovenbird.process import daemon
from ovenbird.process.command import run

SILENCE_CHANGED = "silent_clients.changed"
SCHEMA = Path(__file__).with_suffix(".ovsschema")
NAME = "Listening"
REMOTES = f"db:{NAME},Server,remotes"
DEADLINE_S = 5.0
ROLES = {Database.SB: "ovn-controller", Database.OVENBIRD: ROLE}
"""What clients are that are not central hosts. SB's role is made by ovn-northd (ovn-sb(5), RBAC_Role)."""
ANOTHER_DSCP = {0: 48, 48: 0}
_VERSION = re.compile(r"\d+(\.\d+)+")

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Listener:
    """One of a server's addresses, as ovsdb-server(1) writes it."""

    target: str
    role: str = ""
    """Of everybody who connects there; "" may write everything."""


def listeners(cluster: Cluster, host: Host, database: Database) -> tuple[Listener, ...]:
    """Return where a host's server listens for clients elsewhere."""

    def at(port: int, role: str = "") -> Listener:
        return Listener(f"{'pssl' if cluster.is_encrypted(host) else 'ptcp'}:{port}:{bracketed(host.address)}", role)

    if not cluster.has_host_identities or database.central_port == database.client_port:
        return (at(database.client_port),)
    role = ROLES[database] if cluster.access is Access.BY_ROLE else ""
    return (at(database.client_port, role), at(database.central_port))


class Listening:
    """The listeners of one server; `stem` is that of its sockets."""

    def __init__(self, server: daemon.DaemonSpec, stem: Path, wanted: Sequence[Listener]) -> None:
        self._server = server
        self._stem = stem
        self._wanted = tuple(wanted)
        self._silence_ms = MIN_INACTIVITY_MS
        self._last: tuple[daemon.Running, int] | None = None
        self.trouble = ""
        """Why the server may not listen as wanted; "" while it does."""

    async def prepare(self) -> None:
        """Write the database for a server that is about to start with it. Raises `OvenbirdError`.

        There is always a whole one: somebody may have had systemd start the server just now.
        """
        file = listening_file(self._stem)
        new = file.with_suffix(".new")
        await _create(new)
        rows = self._listener_transaction(await run("ovsdb-server", "--version"))
        _check(await run("ovsdb-tool", "transact", str(new), rows))
        new.replace(file)

    async def keep(self, silence_ms: int = MIN_INACTIVITY_MS) -> None:
        """Have the server that runs now listen as wanted, and clients dropped after so long.

        Raises `OvsdbError`, `OSError` or `OvenbirdError`.
        """
        try:
            await self._keep(silence_ms)
        except (OvsdbError, OSError, OvenbirdError) as error:
            self.trouble = str(error)
            raise
        self.trouble = ""

    async def _keep(self, silence_ms: int) -> None:
        self._silence_ms = silence_ms
        running = daemon.find(self._server)
        if running is None or self._last == (running, silence_ms):
            return
        is_known = await self._has_database()
        if is_known or silence_ms != MIN_INACTIVITY_MS or len(self._wanted) > 1:
            if not is_known:
                await _create(listening_file(self._stem))
                await daemon.appctl(self._server, "ovsdb-server/add-db", str(listening_file(self._stem)))
            rows = self._listener_transaction(await daemon.appctl(self._server, "version"))
            _check(await run("ovsdb-client", "transact", f"unix:{self._stem}.sock", rows, timeout_s=DEADLINE_S))
            if REMOTES not in (await daemon.appctl(self._server, "ovsdb-server/list-remotes")).split():
                await daemon.appctl(self._server, "ovsdb-server/add-remote", REMOTES)
            if silence_ms != (self._last[1] if self._last is not None else MIN_INACTIVITY_MS):
                _log.info(SILENCE_CHANGED, extra={"server": self._server.name, "silence_ms": silence_ms})
        self._last = running, silence_ms

    async def _has_database(self) -> bool:
        """Whether the server has the database; one of an older version, which knew no roles, is taken away."""
        if NAME not in (await daemon.appctl(self._server, "ovsdb-server/list-dbs")).split():
            return False
        words = ("get-schema-version", f"unix:{self._stem}.sock", NAME)
        if (await run("ovsdb-client", *words, timeout_s=DEADLINE_S)).strip() == _schema_version():
            return True
        await daemon.appctl(self._server, "ovsdb-server/remove-remote", REMOTES)
        await daemon.appctl(self._server, "ovsdb-server/remove-db", NAME)
        return False

    def _listener_transaction(self, version: str) -> str:
        """Return the transaction that leaves nothing but the listeners, for a server of that version."""
        operations: list[Any] = [NAME, {"op": "delete", "table": "Server", "where": []}]
        remotes = [["named-uuid", f"remote{number}"] for number in range(len(self._wanted))]
        operations.append({"op": "insert", "table": "Server", "row": {"remotes": ["set", remotes]}})
        for (_, name), wanted in zip(remotes, self._wanted, strict=True):
            row: dict[str, Any] = {"target": wanted.target, "other_config": ["map", [["dscp", _dscp(version, wanted)]]]}
            if self._silence_ms != MIN_INACTIVITY_MS:
                row["inactivity_probe"] = self._silence_ms // 2  # the server asks after half of that time
            if wanted.role:
                row["role"] = wanted.role
            operations.append({"op": "insert", "table": "Remote", "uuid-name": name, "row": row})
        return json.dumps(operations)


async def _create(file: Path) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.unlink(missing_ok=True)
    await run("ovsdb-tool", "create", str(file), str(SCHEMA))


def listening_file(stem: Path) -> Path:
    """Return the file of a server's own small database. It is made anew for each server."""
    return Path(f"{stem}.listening.db")


def _dscp(version: str, listener: Listener) -> str:
    """Return the DSCP with which a listener stays as it was, or ends all its connections where its role is another.

    A server gives a listener of the command line that it has a new role only if it must open it anew, which it does for
    another DSCP.
    """
    found = _VERSION.search(version)
    there = listener_dscp(found[0] if found else "")
    return str(ANOTHER_DSCP[there] if listener.role else there)


def _schema_version() -> str:
    return str(json.loads(SCHEMA.read_text("utf-8"))["version"])


def _check(answers: str) -> None:
    """Raise Refused if an operation has failed: the tools call that success."""
    if '"error"' in answers:
        raise Refused("a server's listeners could not be set", code="not_listening", evidence=answers.strip())
