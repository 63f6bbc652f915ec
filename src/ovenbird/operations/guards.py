"""Stops `apply` and `gateway undrain` from interfering with an operation in progress."""

from __future__ import annotations

from ovenbird.controller.declared.proposals import Guard
from ovenbird.controller.service import ControllerService
from ovenbird.model.operation import Activity
from ovenbird.operations.records import READY_S, Records
from ovenbird.plan.declared.change import Admission
from ovenbird.plan.operations.conflicts import conflict_error
from ovenbird.plan.operations.host_changes import changes_centrals, undrain_conflict


def without_conflicts(service: ControllerService, guard: Guard | None) -> Guard:
    """Return a guard that first consults the conflict table, which `force` does not override."""

    def check(admission: Admission) -> None:
        if any(one.old and one.new and changes_centrals(one.old.spec, one.new.spec) for one in admission.effective):
            Records(service).check_conflicts(Activity.CHANGE_CENTRALS)
        if guard is not None:
            guard(admission)

    return check


async def check_undrain(service: ControllerService, name: str) -> None:
    """Raise Refused if an operation needs a gateway to stay drained."""
    await service.store.ready(READY_S)
    running = undrain_conflict(name, Records(service).all())
    if running is not None and name in service.store.state.drained:
        raise conflict_error(running)
