"""Records which of the clients' changes each member of the Ovenbird database has received, by asking its server."""

import asyncio
import math
import threading
from collections import defaultdict
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress

from ovenbird.model.cluster import Database
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import OvsdbError, parse_remote
from ovenbird.ovsdb.connection import Connection
from ovenbird_lab.drill.soak.checks import Undo
from ovenbird_lab.lab.lab import Lab

EVERY_S = 0.5
TIMEOUT_S = 2.0
_PORTS = {"op": "select", "table": "Object", "where": [["kind", "==", "Port"]], "columns": ["name"]}


class Replicas:
    """The members on the central hosts."""

    def __init__(self, lab: Lab, hosts: Collection[str]) -> None:
        self._lab, self._hosts = lab, hosts
        self._received: dict[str, set[tuple[str, bool]]] = defaultdict(set)
        self._locks = {host: threading.Lock() for host in hosts}

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Read the members until the block ends. The previous round is forgotten."""

        def watch(host: str) -> None:
            while not stop.wait(EVERY_S):
                self.read(host)

        self._received.clear()
        stop = threading.Event()
        threads = [threading.Thread(target=watch, args=(host,), name=f"replica {host}") for host in self._hosts]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            stop.set()
            for thread in threads:
                thread.join()

    def read(self, host: str) -> None:
        """Read one member now, if it responds."""
        with self._locks[host], suppress(OvsdbError, OvenbirdError, OSError):
            self.note(host, asyncio.run(self._ports(host)))

    def note(self, host: str, ports: Collection[str]) -> None:
        """Take the ports that a member has. A port that it no longer has was deleted."""
        if ports:  # a standby is empty while it begins to replicate
            received = self._received[host]
            received |= {(port, True) for port, _ in received if port not in ports} | {(port, False) for port in ports}

    def forget(self, host: str) -> None:
        """Note that a host has lost its disk."""
        self._received[host].clear()

    def undo_beyond(self, survivor: str, until_s: float = math.inf) -> Undo:
        """Return the permission to lose the changes that never reach this member."""
        return Undo(until_s=until_s, forks=True, kept=self._received[survivor])

    async def _ports(self, host: str) -> set[str]:
        socket = self._lab.node(host).path(f"{Layout().database_run(Database.OVENBIRD)}.sock")
        remote = parse_remote(f"unix:{socket}")
        connection = await Connection.open(remote, None, probe_interval_ms=0, timeout_s=TIMEOUT_S)
        try:
            (result,) = await connection.call("transact", [Database.OVENBIRD.value, _PORTS], timeout_s=TIMEOUT_S)
        finally:
            await connection.close()
        return {row["name"] for row in result.get("rows", ())}
