"""Clients of the Ovenbird database that are not ours: python-ovs, and one without any care.

Each writes one small transaction after the other, and notes when it was acknowledged.
"""

from __future__ import annotations

import json
import socket
import time
from collections.abc import Sequence
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Any

import ovs.db.idl
from tests.raft_cluster import OVENBIRD_SCHEMA

DATABASE = "Ovenbird"
MARK = "bench"
RESPONSE_TIMEOUT_S = 5.0


class StockClient:
    """What ovsdbapp and Neutron are made of. It follows the leader by itself."""

    def __init__(self, sockets: Sequence[Path]) -> None:
        """Take the sockets of all members."""
        helper = ovs.db.idl.SchemaHelper(str(OVENBIRD_SCHEMA))
        helper.register_columns("Cluster", ["marks"])
        self._idl = ovs.db.idl.Idl(",".join(f"unix:{path}" for path in sockets), helper, leader_only=True)
        self._numbers = count(1)
        self.acknowledged_s: list[float] = []

    def once(self) -> None:
        """Write once, if there is a server to write to."""
        self._idl.run()
        txn = ovs.db.idl.Transaction(self._idl)
        for row in self._idl.tables["Cluster"].rows.values():
            row.setkey("marks", MARK, str(next(self._numbers)))
        if txn.commit_block() == ovs.db.idl.Transaction.SUCCESS:
            self.acknowledged_s.append(time.monotonic())


class BareClient:
    """JSON over a socket, and every 10 ms another try. It stays with a server that commits, whoever leads."""

    def __init__(self, sockets: Sequence[Path]) -> None:
        """Take the sockets of all members."""
        self._sockets = sockets
        self._connection: socket.socket | None = None
        self._numbers = count(1)
        self.acknowledged_s: list[float] = []

    def once(self) -> None:
        """Write once; look for the leader first if there is no server to write to."""
        try:
            self._connection = self._connection or self._leader()
            if self._connection is not None and self._write(self._connection):
                self.acknowledged_s.append(time.monotonic())
                return
        except (OSError, ValueError):
            pass
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def _write(self, connection: socket.socket) -> bool:
        forget = {"op": "mutate", "table": "Cluster", "where": [], "mutations": [["marks", "delete", ["set", [MARK]]]]}
        mark = ["map", [[MARK, str(next(self._numbers))]]]
        note = {"op": "mutate", "table": "Cluster", "where": [], "mutations": [["marks", "insert", mark]]}
        answer = transact(connection, [DATABASE, forget, note])
        return answer["error"] is None and not any("error" in (each or {}) for each in answer["result"])

    def _leader(self) -> socket.socket | None:
        leads = {"op": "select", "table": "Database", "where": [["name", "==", DATABASE]], "columns": ["leader"]}
        for path in self._sockets:
            connection = socket.socket(socket.AF_UNIX)
            connection.settimeout(RESPONSE_TIMEOUT_S)
            with suppress(OSError, ValueError, LookupError):
                connection.connect(str(path))
                if transact(connection, ["_Server", leads])["result"][0]["rows"][0]["leader"]:
                    return connection
            connection.close()
        return None


def transact(connection: socket.socket, params: list[Any]) -> dict[str, Any]:
    """Run a transaction. Raises OSError when the server has gone, ValueError when it says something else."""
    connection.sendall(json.dumps({"method": "transact", "params": params, "id": 0}).encode())
    text = b""
    while True:
        part = connection.recv(65536)
        if not part:
            raise ConnectionResetError
        text += part
        with suppress(ValueError):
            answer: dict[str, Any] = json.loads(text)
            return answer
