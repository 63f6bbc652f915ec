"""Compares all of NB with the desired state, in slices so that other tasks can run in between.

It must never write, nor block the event loop for longer than one slice.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Sequence
from itertools import batched
from typing import Any

from ovenbird.model.objects.kinds import Key
from ovenbird.plan.objects.rows import Conflict, Plan, Step

SLICE = 20
"""Objects compared before yielding to the event loop."""
SHOWN = 20
"""Maximum number of repair steps included in an event."""

Planner = Callable[[Collection[Key]], Plan]
"""Returns the plan that reconciles NB for some objects."""


async def whole_plan(keys: Iterable[Key], planner: Planner) -> Plan:
    """Return the plan that reconciles NB for all these objects."""
    steps: list[Step] = []
    conflicts: list[Conflict] = []
    async for _part, plan in _slices(keys, planner):
        steps += plan.steps
        conflicts += plan.conflicts
    return Plan(tuple(steps), tuple(conflicts))


async def differing(keys: Iterable[Key], planner: Planner) -> set[Key]:
    """Return the objects that have conflicts, and all objects of each slice whose NB rows differ."""
    found: set[Key] = set()
    async for part, plan in _slices(keys, planner):
        if plan.steps:
            found.update(part)
        found.update(conflict.owner for conflict in plan.conflicts)
    return found


async def _slices(keys: Iterable[Key], planner: Planner) -> AsyncIterator[tuple[Sequence[Key], Plan]]:
    for part in batched(sorted(keys), SLICE, strict=False):
        began_s = time.monotonic()
        yield part, planner(part)
        # A failover takes many turns of the loop, and must not wait for a slice in each of them.
        await asyncio.sleep((time.monotonic() - began_s) / 2)


def drift(repairs: Plan, repaired: Sequence[Key]) -> dict[str, Any]:
    """Return the event fields for a drift repair."""
    return {
        "objects": [str(key) for key in repaired[:SHOWN]],
        "steps": [f"{type(step).__name__} {step.table} {step.uuid}: {step.reason}" for step in repairs.steps[:SHOWN]],
        "count": len(repairs.steps),
    }
