"""Reference clients of the Ovenbird database: python-ovs, and a minimal client without error handling.

Each writes one small transaction after another and records when it was acknowledged.
"""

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
    """The python-ovs IDL, which ovsdbapp and Neutron are built on. It follows the leader automatically."""

    def __init__(self, sockets: Sequence[Path]) -> None:
        """`sockets` are the sockets of all members."""
        helper = ovs.db.idl.SchemaHelper(str(OVENBIRD_SCHEMA))
        helper.register_columns("Cluster", ["marks"])
        self._idl = ovs.db.idl.Idl(",".join(f"unix:{path}" for path in sockets), helper, leader_only=True)
        self._numbers = count(1)
        self.acknowledged_s: list[float] = []

    def once(self) -> None:
        """Write once, if a server is available."""
        self._idl.run()
        txn = ovs.db.idl.Transaction(self._idl)
        for row in self._idl.tables["Cluster"].rows.values():
            row.setkey("marks", MARK, str(next(self._numbers)))
        if txn.commit_block() == ovs.db.idl.Transaction.SUCCESS:
            self.acknowledged_s.append(time.monotonic())


class BareClient:
    """Raw JSON over a socket, retried every 10 ms. It keeps its server while that server commits, leader or not."""

    def __init__(self, sockets: Sequence[Path]) -> None:
        """`sockets` are the sockets of all members."""
        self._sockets = sockets
        self._connection: socket.socket | None = None
        self._numbers = count(1)
        self.acknowledged_s: list[float] = []

    def once(self) -> None:
        """Write once. If there is no connection, find the leader first."""
        try:
            self._connection = self._connection or self._leader()
            if self._connection is not None and self._write(self._connection):
                self.acknowledged_s.append(time.monotonic())
                return
        except OSError, ValueError:
            pass
        self.close()

    def close(self) -> None:
        """Close the connection, if there is one."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def _write(self, connection: socket.socket) -> bool:
        forget = {"op": "mutate", "table": "Cluster", "where": [], "mutations": [["marks", "delete", ["set", [MARK]]]]}
        mark = ["map", [[MARK, str(next(self._numbers))]]]
        note = {"op": "mutate", "table": "Cluster", "where": [], "mutations": [["marks", "insert", mark]]}
        response = transact(connection, [DATABASE, forget, note])
        return response["error"] is None and not any("error" in (each or {}) for each in response["result"])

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
    """Run a transaction. Raises OSError if the server disconnects, and ValueError on an unexpected response."""
    connection.sendall(json.dumps({"method": "transact", "params": params, "id": 0}).encode())
    text = b""
    while True:
        part = connection.recv(65536)
        if not part:
            raise ConnectionResetError
        text += part
        with suppress(ValueError):
            response: dict[str, Any] = json.loads(text)
            return response
