"""Turns a requested change into a proposal, away from the event loop. This module neither writes nor retries."""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, replace
from functools import partial

from ovenbird.controller.store.proposals import ApplyOutcome, Guard
from ovenbird.controller.store.state import DeclaredState
from ovenbird.controller.store.writer import Proposal
from ovenbird.plan.admission.ownership.limited_tokens import require_within
from ovenbird.plan.objects.change import Admission, Change
from ovenbird.plan.objects.inventory import Draft
from ovenbird.process.background import lane_of_change
from ovenbird.process.forked import in_child

MAX_PLANNING_CHILDREN = 2


@dataclass(frozen=True, slots=True)
class Large[T]:
    """The items of a request that is too large for a thread. Only a child process reads them."""

    read: Callable[[], Sequence[T]]
    render: Callable[[ApplyOutcome], object]
    """If there is nothing to write, the child also calls this for `ApplyOutcome.rendered`."""


def items_of[T](items: Sequence[T] | Large[T]) -> Sequence[T]:
    """Return the items of a request."""
    return items.read() if isinstance(items, Large) else items


@dataclass(frozen=True, slots=True, kw_only=True)
class Validation:
    """The steps from a request to its proposal."""

    admit: Callable[[DeclaredState], Callable[[], Admission]]
    """Gathers on the loop what is needed from NB, and returns the admission to run."""
    guard: Guard | None
    propose: Callable[[DeclaredState, Admission], Proposal[ApplyOutcome]]
    dry_run: bool
    render: Callable[[ApplyOutcome], object] | None = None
    """That of a `Large` request."""
    sets: frozenset[str] = frozenset()
    """The sets to which the requester is limited, if any."""

    def admission(self, state: DeclaredState) -> Callable[[], Admission]:
        """Return `admit` with the check of the requester's sets, which nothing overrides."""
        admit = self.admit(state)

        def admitted() -> Admission:
            admission = admit()
            if self.sets:
                require_within(admission, state.inventory, self.sets)
            return admission

        return admitted


class Validator:
    """Validates small requests in a thread, and large ones in a child process."""

    def __init__(self) -> None:
        self._planning = asyncio.Semaphore(MAX_PLANNING_CHILDREN)

    async def proposal(self, state: DeclaredState, steps: Validation) -> Proposal[ApplyOutcome]:
        """Return the proposal for the state as it is when the validation begins."""
        lane = lane_of_change(dry_run=steps.dry_run)
        # Real changes take turns anyway.
        async with self._planning if steps.render and steps.dry_run else nullcontext():
            with state.snapshot() as frozen:
                if steps.render is None:
                    admission = await lane.run(steps.admission(frozen))
                elif isinstance(found := await in_child(partial(_in_child, frozen, steps)), Admission):
                    admission = await lane.run(_with_view, found, frozen)
                else:
                    return Proposal(found, None)
                # Workloads may have started since the validation began, so the guard must run here and now.
                return await lane.run(steps.propose, frozen, _guarded(admission, frozen, steps.guard))


def _guarded(admission: Admission, state: DeclaredState, guard: Guard | None) -> Admission:
    warnings = guard(admission, state) if guard is not None else None
    return replace(admission, warnings=(*admission.warnings, *warnings)) if warnings else admission


def _in_child(state: DeclaredState, steps: Validation) -> Admission | ApplyOutcome:
    """Return the rendered outcome, or no more of the admission than is needed to write it."""
    assert steps.render is not None
    admission = steps.admission(state)()
    if steps.dry_run or not admission:
        outcome = steps.propose(state, _guarded(admission, state, steps.guard)).outcome
        return ApplyOutcome(revision=outcome.revision, changes=(), rendered=steps.render(outcome))
    changes = (
        Change(action=each.action, key=each.key) if each.action == "unchanged" else each for each in admission.changes
    )
    return replace(admission, changes=tuple(changes), view=None)


def _with_view(admission: Admission, state: DeclaredState) -> Admission:
    return replace(admission, view=Draft(state.inventory, {each.key: each.new for each in admission.effective}))
