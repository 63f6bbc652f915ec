"""Finds the hosts that still run a build from before version 0.2.0. The migrations wait for them."""

import asyncio
import time
from collections.abc import Mapping
from typing import Any

from ovenbird.model.reports.facts import read_facts
from ovenbird.model.reports.heartbeat import HEARTBEAT_STALE_S, HELD, LOCKED_HEARTBEAT_S, REPORT_VALID_S
from ovenbird.model.versions import is_too_old
from ovenbird.ovsdb import Client, Transaction
from ovenbird.process.procfs import boot_id

READ_S = 2.0


async def running_too_old(client: Client, own: str = "") -> list[str]:
    """Return their names. This host, `own`, is one of them if such a build has started the daemons of this boot."""
    before = await _reports(client)
    if (report := before.pop(own, None)) and report["boot_id"] == boot_id():
        return sorted({own, *before})
    if not before:
        return []
    await asyncio.sleep(REPORT_VALID_S)
    after = await _reports(client)
    return sorted(name for name in before.keys() & after.keys() if before[name] != after[name] or _is_idle(after[name]))


def _is_idle(report: Mapping[str, Any]) -> bool:
    """Whether a host holds a lock in place of frequent heartbeats, and has not missed one of the rare ones."""
    age_s = time.time() - report["heartbeat_s"]
    return read_facts(report["facts"]).heartbeat_locks == HELD and age_s < LOCKED_HEARTBEAT_S + HEARTBEAT_STALE_S


async def _reports(client: Client) -> dict[str, Mapping[str, Any]]:
    txn = Transaction()
    txn.select("Node", columns=["name", "boot_id", "heartbeat_s", "facts"])
    rows = (await client.transact(txn, timeout_s=READ_S)).rows(0)
    return {row["name"]: row for row in rows if is_too_old(read_facts(row["facts"]).versions)}
