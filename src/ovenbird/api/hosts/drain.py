"""The part of a drain's response that says whether the host is safe to switch off."""

from ovenbird.api.gateways.schemas import SwitchOff
from ovenbird.api.status.status import StatusReporter
from ovenbird.controller.gateways.operations import GatewayOperations
from ovenbird.controller.service import ControllerService
from ovenbird.model.errors import Timeout, Unavailable
from ovenbird.plan.status.impact.drain import Dependent, Kind, dependents, is_safe
from ovenbird.plan.status.views.failure_impact import Impact, database_consequences


async def switch_off_json(
    service: ControllerService, reporter: StatusReporter, host: str, *, dry_run: bool
) -> SwitchOff:
    """Return what depends on a gateway now. The verdict of a dry run is for the time after the moves."""
    try:
        found = [*await _traffic(service, host), *await _databases(service, reporter, host)]
    except (Unavailable, Timeout) as error:  # the drain is recorded, so the request must not fail
        found = [Dependent(Kind.UNKNOWN, "", error.message)]
    return {
        "safe_to_switch_off": is_safe(each for each in found if not (dry_run and each.is_moving)),
        "dependents": [
            {"kind": each.kind.value, "name": each.name, "reason": each.reason, "moving": each.is_moving}
            for each in found
        ],
    }


async def _traffic(service: ControllerService, host: str) -> list[Dependent]:
    operations = GatewayOperations(service)
    view = await operations.view()
    found = dependents(
        host,
        view.routers,
        view.gateways,
        service.running.now(),
        paired=[name for name, pair in operations.bfd_pairs().items() if host in pair],
        manages_foreign=service.gateways.foreign.is_on,
    )
    if any(name == host for name, _ in service.store.state.handovers):
        found.append(Dependent(Kind.HANDOVER, "", f"{host} is still forwarding for routers that moved", is_moving=True))
    return found


async def _databases(service: ControllerService, reporter: StatusReporter, host: str) -> list[Dependent]:
    if not any(each.name == host for each in service.cluster.centrals):
        return []
    snapshot, _ = await reporter.cached_status()
    found = database_consequences(snapshot.databases, [host])
    return [Dependent(Kind.DATABASES, "", each.text) for each in found if each.fate is Impact.STOPS]
