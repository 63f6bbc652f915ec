"""Configures the listeners of this host's database servers: the RBAC role and the inactivity probe of their clients.

By default a server drops a client after 10 s of inactivity. With very many ports, ovn-northd computes for longer than
that and would never commit a change. A server reads the inactivity probe and the role of a listener only from a
database that it serves (ovsdb-server(1), `--remote=db:`), so it gets a small private database when one is needed. That
database has empty RBAC tables, so clients with a role cannot write to it.

This module must never disconnect a client unnecessarily, nor write to a replicated database.
"""

import json
import logging
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from ovenbird.install.programs import version_in
from ovenbird.model.cluster import Access, Cluster, Database, Host, bracketed
from ovenbird.model.errors import OvenbirdError, Refused
from ovenbird.model.records.clients import PORTS, DatabaseClient, probe_ms
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.capabilities import listener_dscp
from ovenbird.plan.objects.rbac import ROLE
from ovenbird.plan.raft.election_timer import MAX_TIMER_MS, MIN_INACTIVITY_MS
from ovenbird.process.command import run
from ovenbird.process.daemons import daemon

SILENCE_CHANGED = "silent_clients.changed"
SCHEMA = Path(__file__).with_suffix(".ovsschema")
NAME = "Listening"
REMOTES = f"db:{NAME},Server,remotes"
DEADLINE_S = 5.0
ROLES = {Database.SB: "ovn-controller", Database.OVENBIRD: ROLE}
"""RBAC roles of clients other than central hosts. ovn-northd creates the SB role (ovn-sb(5), RBAC_Role)."""
CHASSIS_PROBE_MS = MAX_TIMER_MS // 2
"""ovn-controller does not answer while it computes, or is paused for a planned move, and it holds no lock.

If it is disconnected meanwhile, its next commit fails, and it computes everything again.
"""
ANOTHER_DSCP = {0: 48, 48: 0}

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Listener:
    """One listening address of a server, in the syntax of ovsdb-server(1)."""

    target: str
    role: str = ""
    """RBAC role of every client that connects here. "" allows all writes."""
    probe_ms: int = 0
    """Its own inactivity probe; 0 selects that of the server."""


def listeners(cluster: Cluster, host: Host, database: Database) -> tuple[Listener, ...]:
    """Return the listeners of a host's server for remote clients."""

    def at(port: int, role: str = "") -> Listener:
        return Listener(f"{'pssl' if cluster.is_encrypted(host) else 'ptcp'}:{port}:{bracketed(host.address)}", role)

    if not cluster.has_host_identities or database.central_port == database.client_port:
        return (at(database.client_port),)
    if cluster.access is not Access.BY_ROLE:
        return (at(database.client_port), at(database.central_port))
    chassis = at(database.client_port, ROLES[database])
    return (replace(chassis, probe_ms=CHASSIS_PROBE_MS if database is Database.SB else 0), at(database.central_port))


def client_listeners(host: Host, database: Database, clients: Iterable[DatabaseClient]) -> tuple[Listener, ...]:
    """Return the listener for a database's clients, if it has any."""
    interval_ms = probe_ms(database, clients)
    return (Listener(f"pssl:{PORTS[database]}:{bracketed(host.address)}", probe_ms=interval_ms),) if interval_ms else ()


class Listening:
    """The listeners of one server. `stem` is the common path prefix of its sockets."""

    def __init__(
        self, server: daemon.DaemonSpec, stem: Path, wanted: Sequence[Listener], min_probe_ms: int = 0
    ) -> None:
        self._min_probe_ms = min_probe_ms
        self._server = server
        self._stem = stem
        self._own = tuple(wanted)
        self.for_clients: tuple[Listener, ...] = ()
        self._silence_ms = max(MIN_INACTIVITY_MS, 2 * min_probe_ms)
        self._last: tuple[daemon.Running, int, tuple[Listener, ...]] | None = None
        self.trouble = ""
        """The error that kept the listeners from being configured, or ""."""

    @property
    def _wanted(self) -> tuple[Listener, ...]:
        return (*self._own, *self.for_clients)

    async def prepare(self) -> None:
        """Write the listener database for a server that is about to start. Raises `OvenbirdError`.

        The file is replaced atomically, because systemd may start the server at any moment.
        """
        file = listening_file(self._stem)
        new = file.with_suffix(".new")
        await _create(new)
        rows = self._listener_transaction(await run("ovsdb-server", "--version"))
        _check(await run("ovsdb-tool", "transact", str(new), rows))
        new.replace(file)

    async def keep(self, silence_ms: int = MIN_INACTIVITY_MS) -> None:
        """Configure the listeners of the running server to drop clients after `silence_ms` of inactivity.

        Raises `OvsdbError`, `OSError` or `OvenbirdError`.
        """
        try:
            await self._keep(max(silence_ms, 2 * self._min_probe_ms))
        except (OvsdbError, OSError, OvenbirdError) as error:
            self.trouble = str(error)
            raise
        self.trouble = ""

    async def _keep(self, silence_ms: int) -> None:
        self._silence_ms = silence_ms
        running, wanted = daemon.find(self._server), self._wanted
        if running is None or self._last == (running, silence_ms, wanted):
            return
        is_known = await self._has_database()
        if is_known or silence_ms != MIN_INACTIVITY_MS or len(self._wanted) > 1:
            if not is_known:
                await _create(listening_file(self._stem))
                await daemon.appctl(self._server, "ovsdb-server/add-db", str(listening_file(self._stem)))
            rows = self._listener_transaction(await daemon.appctl(self._server, "version"))
            _check(await run("ovsdb-client", "transact", f"unix:{self._stem}.sock", rows, timeout_s=DEADLINE_S))
            if REMOTES not in await self._network_remotes():
                await daemon.appctl(self._server, "ovsdb-server/add-remote", REMOTES)
            if silence_ms != (self._last[1] if self._last is not None else MIN_INACTIVITY_MS):
                _log.info(SILENCE_CHANGED, extra={"server": self._server.name, "silence_ms": silence_ms})
        self._last = running, silence_ms, wanted

    async def _network_remotes(self) -> list[str]:
        remotes = (await daemon.appctl(self._server, "ovsdb-server/list-remotes")).split()
        return [remote for remote in remotes if not remote.startswith("punix:")]

    async def _has_database(self) -> bool:
        return NAME in (await daemon.appctl(self._server, "ovsdb-server/list-dbs")).split()

    def _listener_transaction(self, version: str) -> str:
        """Return the transaction that replaces all listeners, for a server of this version."""
        operations: list[Any] = [NAME, {"op": "delete", "table": "Server", "where": []}]
        remotes = [["named-uuid", f"remote{number}"] for number in range(len(self._wanted))]
        operations.append({"op": "insert", "table": "Server", "row": {"remotes": ["set", remotes]}})
        for (_, name), wanted in zip(remotes, self._wanted, strict=True):
            row: dict[str, Any] = {"target": wanted.target, "other_config": ["map", [["dscp", _dscp(version, wanted)]]]}
            if wanted.probe_ms:
                row["inactivity_probe"] = max(wanted.probe_ms, self._min_probe_ms)
            elif self._silence_ms != MIN_INACTIVITY_MS:
                row["inactivity_probe"] = self._silence_ms // 2  # the server probes after half the timeout
            if wanted.role:
                row["role"] = wanted.role
            operations.append({"op": "insert", "table": "Remote", "uuid-name": name, "row": row})
        return json.dumps(operations)


async def _create(file: Path) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.unlink(missing_ok=True)
    await run("ovsdb-tool", "create", str(file), str(SCHEMA))


def listening_file(stem: Path) -> Path:
    """Return the path of a server's listener database. It is recreated for each server process."""
    return Path(f"{stem}.listening.db")


def _dscp(version: str, listener: Listener) -> str:
    """Return the DSCP value that leaves a listener unchanged, or that closes its connections if it gets a role.

    A server applies a new role to a listener from its command line only when it reopens the socket, which it does when
    the DSCP value changes.
    """
    there = listener_dscp(version_in(version))
    return str(ANOTHER_DSCP[there] if listener.role else there)


def _check(answers: str) -> None:
    """Raise Refused if an operation failed. The OVSDB tools exit with status 0 in that case."""
    if '"error"' in answers:
        raise Refused(
            "cannot configure the listeners of a database server", code="not_listening", evidence=answers.strip()
        )
