"""The endpoints behind `ovenbird db lost` and `ovenbird db acknowledge`."""

from starlette.requests import Request

from ovenbird.api.http.calls import Call, Permission
from ovenbird.api.operations.pause import READ_S, READY_S
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.marks import drop_mark
from ovenbird.model.errors import UserError
from ovenbird.model.records.losses import Loss, read_losses
from ovenbird.model.replies import Reply


class Losses(Reply):
    """The losses that have not been acknowledged, oldest first."""

    losses: list[Loss]


def loss_calls(service: ControllerService) -> list[Call]:
    """Return the endpoints for lost changes."""
    store = service.store

    async def losses(_request: Request) -> Losses:
        """List the losses of changes that have not been acknowledged, oldest first.

        See `ovenbird docs OvenbirdChangesLost`.
        """
        await store.ready(READY_S)
        return {"losses": list(read_losses(store.state.marks))}

    async def acknowledge(request: Request) -> Loss:
        """Acknowledge a loss of changes, which ends its warning and its alert."""
        await store.ready(READY_S)
        wanted = request.path_params["id"]
        loss = next((each for each in read_losses(store.state.marks) if each.id == wanted), None)
        if loss is None:
            hint = "`ovenbird db lost` lists them"
            raise UserError(f"there is no unacknowledged loss {wanted}", code="not_found", subject=wanted, hint=hint)
        await store.write(lambda: drop_mark(store.state, loss.mark, f"acknowledged the loss {loss.id}"))
        return loss

    return [
        Call("/v1/losses", losses, Permission.READ, timeout_s=READ_S),
        Call("/v1/losses/{id}", acknowledge, Permission.OPERATE, timeout_s=READ_S, method="DELETE"),
    ]
