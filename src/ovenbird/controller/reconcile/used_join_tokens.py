"""Deletes a host's join token once the host has reported, because the join will not have to be repeated."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress

from ovenbird.controller.hosts import join_tokens
from ovenbird.controller.store.store import Store
from ovenbird.model.errors import Timeout, Unavailable

CHECK_INTERVAL_S = 1.0


async def delete_used_join_tokens(store: Store, is_leader: Callable[[], bool]) -> None:
    """Delete used join tokens while this process is the active controller, until cancelled."""
    while True:
        await asyncio.sleep(CHECK_INTERVAL_S)
        if is_leader() and store.synced and join_tokens.finished(store.state):
            with suppress(Timeout, Unavailable):  # the next round tries again
                await store.write(lambda: join_tokens.delete(store.state, join_tokens.finished(store.state)))
