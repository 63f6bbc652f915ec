"""Deletes the preferred gateways of foreign routers that no longer exist, or that Ovenbird no longer manages."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection
from contextlib import suppress

from ovenbird.controller.store.records import preferred_gateway_uuid
from ovenbird.controller.store.store import Store
from ovenbird.ovsdb import OvsdbError, Transaction

CHECK_INTERVAL_S = 30.0
WRITE_S = 5.0


async def delete_stale_preferences(store: Store, ports: Callable[[], Collection[str] | None]) -> None:
    """Run until cancelled. `ports` returns all gateway ports, or None if they are unknown or this is a standby.

    A port must be missing in two consecutive checks, because its owner may be recreating it.
    """
    missing: set[str] = set()
    while True:
        await asyncio.sleep(CHECK_INTERVAL_S)
        known = ports()
        before, missing = missing, set(store.state.homes).difference(known) if known is not None else set()
        if stale := before & missing:
            txn = Transaction("preferred gateways of former foreign routers")
            for name in sorted(stale):
                txn.delete("Home", uuid=preferred_gateway_uuid(name))
            with suppress(OvsdbError):  # the next check retries
                await store.client.transact(txn, timeout_s=WRITE_S)
