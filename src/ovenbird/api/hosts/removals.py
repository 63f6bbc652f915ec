"""Records which host's API is removing which host, so that of two crossed removals one is refused before it drains.

A removed host's API ends at once, and could not undo what it had begun.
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
"""Key in `Cluster.marks`; its value is a JSON list of [target, remover, Unix seconds at which the entry expires]."""
EXPIRES_S = 60
"""Longer than a removal may take; matters only if its API dies."""
RELEASE_S = 1.0


@asynccontextmanager
async def removing(store: Store, target: str, remover: str) -> AsyncIterator[None]:
    """Record a removal while it runs. Raises Refused if it crosses another one."""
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
                f"{other_remover} is removing {other_target}: nothing was changed",
                code="busy",
                subject=target,
                hint="wait for that to finish, then check `ovenbird host list`",
            )


def _put(state: DeclaredState, target: str, remover: str, until_s: int) -> Proposal[None]:
    if state.cluster is None or state.cluster.marks is None:
        return Proposal(None, None)
    others = [entry for entry in _running(state) if entry[:2] != (target, remover)]
    # A finished removal stays as an expired entry, so that a writer with an older state fails and checks again.
    text = json.dumps(sorted([*others, (target, remover, until_s)]))
    return replace(put_mark(state, MARK, text, f"removal of {target}"), is_final=False)  # no event of its own
