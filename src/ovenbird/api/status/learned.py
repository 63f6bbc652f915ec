"""Counts the addresses that each logical port has added to SB. OVN has no limit for them."""

import asyncio
import math
import time
from collections import Counter
from collections.abc import Mapping
from contextlib import suppress

from ovenbird.ovsdb import Client, OvsdbError, Transaction

EVERY_S, REST_FACTOR = 20.0, 100
"""OVSDB cannot count, so large tables are read less often."""
WAIT_S, QUERY_S = 0.5, 30.0
MAX_PORTS = 20


class LearnedAddresses:
    """Reads MAC_Binding and FDB on demand."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._counts: Mapping[str, Mapping[str, int]] = {}
        self._due_s = -math.inf
        self._reading: asyncio.Task[None] | None = None

    async def counts(self) -> Mapping[str, Mapping[str, int]]:
        """Return the ports with the most rows, by table. A slow query continues for the next caller."""
        if self._client.connected and time.monotonic() >= self._due_s:
            self._due_s = time.monotonic() + 2 * QUERY_S
            self._reading = asyncio.create_task(self._refresh())
            await asyncio.wait([self._reading], timeout=WAIT_S)
        return self._counts

    async def _refresh(self) -> None:
        began_s, rest_s = time.monotonic(), EVERY_S
        with suppress(OvsdbError):
            self._counts = await self._read()
            rest_s = min(30 * EVERY_S, max(EVERY_S, REST_FACTOR * (time.monotonic() - began_s)))
        self._due_s = began_s + rest_s

    async def _read(self) -> dict[str, Mapping[str, int]]:
        txn = Transaction()
        txn.select("MAC_Binding", columns=["logical_port"])
        txn.select("FDB", columns=["dp_key", "port_key"])
        result = await self._client.transact(txn, timeout_s=QUERY_S)
        neighbors = Counter(row["logical_port"] for row in result.rows(0)).most_common(MAX_PORTS)
        macs = Counter((row["dp_key"], row["port_key"]) for row in result.rows(1)).most_common(MAX_PORTS)
        return {"MAC_Binding": dict(neighbors), "FDB": await self._by_name(dict(macs)) if macs else {}}

    async def _by_name(self, counts: Mapping[tuple[int, int], int]) -> dict[str, int]:
        txn, keys = Transaction(), {key for _, key in counts}
        txn.select("Datapath_Binding", columns=["tunnel_key"])
        for key in keys:
            txn.select("Port_Binding", where=[("tunnel_key", "==", key)], columns=["logical_port", "datapath"])
        result = await self._client.transact(txn, timeout_s=QUERY_S)
        datapaths = {row.uuid: row["tunnel_key"] for row in result.rows(0)}
        return {
            row["logical_port"]: count
            for at, key in enumerate(keys, 1)
            for row in result.rows(at)
            if (count := counts.get((datapaths.get(row["datapath"], 0), key)))
        }
