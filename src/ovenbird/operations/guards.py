"""Stops `apply`, a restore and a rollback from interfering with an operation in progress."""

from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.proposals import Guard
from ovenbird.controller.store.state import DeclaredState
from ovenbird.model.records.operations import Activity
from ovenbird.operations.records import Records
from ovenbird.plan.ipsec.stages import check_same_stage
from ovenbird.plan.objects.change import Admission
from ovenbird.plan.operations.conflicts import changes_centrals


def without_conflicts(service: ControllerService, guard: Guard | None, activity: Activity | None = None) -> Guard:
    """Return a guard that first consults the conflict table, which `force` does not override.

    Without an `activity`, only a change of the central hosts can conflict.
    """

    def check(admission: Admission, state: DeclaredState) -> None:
        check_same_stage(admission.effective)
        if activity is not None:
            Records(service).check_conflicts(activity)
        elif any(one.old and one.new and changes_centrals(one.old.spec, one.new.spec) for one in admission.effective):
            Records(service).check_conflicts(Activity.CHANGE_CENTRALS)
        if guard is not None:
            guard(admission, state)

    return check
