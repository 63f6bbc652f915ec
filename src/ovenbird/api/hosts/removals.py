"""Records which host is removing which, so that two hosts cannot remove each other at the same time.

One of the two removals is refused before it drains anything. This is needed because a removed host's API stops at once
and cannot undo what it has started.
"""

from __future__ import annotations

import json
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import replace

from ovenbird.controller.declared.maintenance_requests import put_mark
from ovenbird.controller.declared.state import DeclaredState
from ovenbird.controller.declared.store import Store
from ovenbird.controller.declared.writer import Proposal
from ovenbird.model.errors import OvenbirdError, Refused
from ovenbird.model.objects import Host

MARK = ":removals"
"""Key in `Cluster.marks`. The value is a JSON list of [target, remover, expiry time in Unix seconds]."""
EXPIRES_S = 60
"""Longer than any removal. The expiry matters only if the removing API dies."""
RELEASE_S = 1.0


@asynccontextmanager
async def removing(store: Store, target: str, remover: str) -> AsyncIterator[None]:
    """Record a removal while it runs. Raises Refused if it conflicts with another removal."""
    until_s = int(time.time()) + EXPIRES_S

    def begin() -> Proposal[None]:
        _check(store.state, target, remover)
        return _put(store.state, target, remover, until_s)

    await store.write(begin)
    try:
        yield
    finally:
        with suppress(OvenbirdError):
            await store.write(lambda: _put(store.state, target, remover, 0), timeout_s=RELEASE_S)


def _running(state: DeclaredState) -> list[tuple[str, str, int]]:
    marks = state.cluster.marks if state.cluster is not None else None
    try:
        entries = [(str(to), str(by), int(until_s)) for to, by, until_s in json.loads((marks or {}).get(MARK, "[]"))]
    except (ValueError, TypeError):
        return []
    return [entry for entry in entries if entry[2] > time.time() and state.inventory.spec(Host, entry[0])]


def _check(state: DeclaredState, target: str, remover: str) -> None:
    if state.inventory.spec(Host, remover) is None:
        message, hint = f"{remover} has been removed from the cluster", "run the command on another central host"
        raise Refused(message, code="own_host", subject=remover, hint=hint)
    for other_target, other_remover, _ in _running(state):
        if other_target == remover or other_remover == target:
            raise Refused(
                f"{other_remover} is removing {other_target}; nothing was changed",
                code="busy",
                subject=target,
                hint="wait for that removal to finish, then check `ovenbird db members`",
            )


def _put(state: DeclaredState, target: str, remover: str, until_s: int) -> Proposal[None]:
    if state.cluster is None or state.cluster.marks is None:
        return Proposal(None, None)
    others = [entry for entry in _running(state) if entry[:2] != (target, remover)]
    # A finished removal stays as an expired entry, so that a writer with stale state fails and checks again.
    text = json.dumps(sorted([*others, (target, remover, until_s)]))
    return replace(put_mark(state, MARK, text, f"removal of {target}"), is_final=False)  # not recorded in the event log
