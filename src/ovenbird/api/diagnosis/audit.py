"""The result of a full audit: everything that the active controller would still change in NB, with reasons."""

from ovenbird.api.diagnosis.schemas import Audit
from ovenbird.controller.election.leadership import LeadershipLost
from ovenbird.controller.service import ControllerService
from ovenbird.model.errors import Unavailable

MAX_LISTED = 100
"""Maximum number of steps, and of conflicts, that are listed. The counts cover all of them."""


async def audit_json(service: ControllerService) -> Audit:
    """Return the response to `GET /v1/audit`. Raises Unavailable (`not_acting`) on a standby controller."""
    try:
        plan = await service.reconciler.audit()
    except LeadershipLost as error:
        raise Unavailable(
            f"the controller on {service.node} cannot run an audit: {error}",
            code="not_acting",
            subject=service.node,
            evidence=f"active controller: {service.leadership.holder or 'unknown'}",
            hint="send the request to the host of the active controller; see `ovenbird status`",
        ) from None
    return {
        "revision": service.store.revision,
        "epoch": service.leadership.epoch,
        "holder": service.node,
        "steps": len(plan.steps),
        "conflicts": len(plan.conflicts),
        "shown": [
            *(f"{type(step).__name__} {step.table} {step.uuid}: {step.reason}" for step in plan.steps[:MAX_LISTED]),
            *(f"{each.owner}: {each.kind.value}: {each.detail}" for each in plan.conflicts[:MAX_LISTED]),
        ],
    }
