"""Lets each host receive only what concerns it: its own requests, and the hosts that it must know (ADR 0044)."""

import asyncio
import json
from collections.abc import Callable, Collection
from contextlib import suppress

from ovenbird.controller.store.marks import propose_marks
from ovenbird.controller.store.state import DeclaredState
from ovenbird.controller.store.store import Store
from ovenbird.model.cluster import Role
from ovenbird.model.errors import Timeout, Unavailable
from ovenbird.model.objects.kinds import Host
from ovenbird.model.records.marks import SHARED_HOSTS_MARK
from ovenbird.model.reports.heartbeat import LARGE_CLUSTER
from ovenbird.ovsdb import Transaction
from ovenbird.process.waiting import wait_event

TABLE = "Request"
CHECK_INTERVAL_S = 1.0


def request_text(state: DeclaredState, key: str) -> str:
    """Return the stored request of one kind, or ""."""
    return state.requests.get(key, "")


def set_request(txn: Transaction, key: str, text: str, hosts: Collection[str]) -> None:
    """Add operations that replace the request of one kind by one that only these hosts monitor. "" deletes it."""
    txn.delete(TABLE, where=[("key", "==", key)])
    if text:
        txn.insert(TABLE, {"key": key, "hosts": frozenset(hosts), "value": text})


def require_same_request(txn: Transaction, state: DeclaredState, key: str) -> None:
    """Make a transaction commit only if no other central host has changed the request of this kind."""
    rows = [{"value": state.requests[key]}] if key in state.requests else []
    txn.wait(TABLE, where=[("key", "==", key)], columns=["value"], rows=rows)


def shared_hosts(state: DeclaredState) -> str | None:
    """Return the mark that names the hosts whose changes concern every compute host, or None if all do.

    Every host must know a chassis name that differs from its host's name, to name the ends of its tunnels. `size`
    changes when a large cluster doubles, because the pace of a host's reconnections depends on it.
    """
    hosts = {name: each.spec for name, each in state.inventory.of_kind("Host").items() if isinstance(each.spec, Host)}
    centrals = [name for name, host in hosts.items() if Role.CENTRAL.value in host.roles]
    shared = {*centrals, *(name for name, host in hosts.items() if Role.GATEWAY.value in host.roles)}
    if not centrals or state.unreadable:
        return None
    if any(host.chassis not in (None, "", name) for name, host in hosts.items() if name not in shared):
        return None
    return json.dumps({"hosts": sorted(shared), "size": (len(hosts) // LARGE_CLUSTER).bit_length()})


async def keep_shared_hosts(store: Store, is_leader: Callable[[], bool]) -> None:
    """Keep that mark current until cancelled."""
    hosts_changed = asyncio.Event()
    store.subscribe(lambda change: hosts_changed.set() if any(key.kind == "Host" for key in change.objects) else None)
    while True:
        await wait_event(hosts_changed, CHECK_INTERVAL_S)
        hosts_changed.clear()
        wanted = shared_hosts(store.state)
        if store.synced and wanted != store.state.marks.get(SHARED_HOSTS_MARK) and is_leader():
            with suppress(Timeout, Unavailable):  # the next round tries again
                await store.write(
                    lambda: propose_marks(store.state, {SHARED_HOSTS_MARK: shared_hosts(store.state)}, "shared hosts")
                )
