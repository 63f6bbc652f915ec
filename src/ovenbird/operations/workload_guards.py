"""Guards that stop commands from disconnecting running workloads."""

import time
from collections.abc import Awaitable, Callable

from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.proposals import Guard, is_machine
from ovenbird.controller.store.state import DeclaredState
from ovenbird.model.errors import Problem, Refused
from ovenbird.model.objects.kinds import Port
from ovenbird.model.reports.heartbeat import is_reporting
from ovenbird.plan.admission.uplinks import HostLinks
from ovenbird.plan.objects.change import Admission, new_underlay_mtu
from ovenbird.plan.workloads.disruptions import disruptions_of
from ovenbird.plan.workloads.guard import OVERRIDE, Disruptions, attach_refusal, change_refusal
from ovenbird.plan.workloads.inventory import WorkloadInventory
from ovenbird.plan.workloads.warnings import (
    foreign_mtu_warnings,
    guest_warnings,
    newly_tracked,
    outdated_settings,
    tracking_warnings,
)
from ovenbird.process.waiting import async_attempts

SETTLE_S = 3.0
"""A guest stays in the inventory briefly after it stops, so a guard waits this long before it refuses."""
POLL_S = 0.2


class _Threatened(Exception):
    def __init__(self, threats: Disruptions) -> None:
        self.threats = threats


async def require_safe(service: ControllerService, refusal: Callable[[WorkloadInventory], Refused | None]) -> None:
    """Raise the error that `refusal` returns for the inventory, unless it clears within `SETTLE_S`."""
    async for _ in async_attempts(SETTLE_S, POLL_S):
        if (found := refusal(service.running.now())) is None:
            break
    if found is not None:
        raise found


async def guarded[T](
    service: ControllerService,
    change: Callable[[Guard | None], Awaitable[T]],
    *,
    force: bool,
    detaches: bool = False,
    override: str = OVERRIDE,
) -> T:
    """Change the desired state. Raises Refused if that would disconnect running workloads, unless forced.

    `detaches` extends this to the attachments of deleted ports. `override` tells the user how to force the change.
    """
    cluster = service.cluster

    def guard(admission: Admission, state: DeclaredState) -> None:
        namespaces = {port for port, each in state.attachments.items() if not is_machine(each)}
        threats = disruptions_of(admission, state.inventory, cluster, namespaces, detaches=detaches)
        if (threats.ports or threats.hosts) and change_refusal(threats, service.running.now(), cluster):
            raise _Threatened(threats)

    try:
        return await change(None if force else guard)
    except _Threatened as first:
        threats = first.threats
    await require_safe(service, lambda running: change_refusal(threats, running, cluster, override))
    return await change(None)


async def guarded_join(service: ControllerService, host: str, join: Callable[[Guard | None], Awaitable[None]]) -> None:
    """Let a host join. Raises Refused if a running host has its name, and its workloads would be disconnected.

    The workloads of a host that is down, such as one that was reinstalled, are disconnected already.
    """
    node = service.store.state.nodes.get(host)
    is_down = node is None or not is_reporting(node.age_s(time.time()))
    override = f"`ovenbird apply --force` to change Host/{host} before it joins"
    await guarded(service, join, force=is_down, override=override)


def with_workload_warnings(service: ControllerService, guard: Guard) -> Guard:
    """Return a guard that runs another one, and then warns about running workloads, in a forced change too."""

    def inspect(admission: Admission, state: DeclaredState) -> tuple[Problem, ...]:
        guard(admission, state)
        mtu = service.cluster.underlay_mtu
        ports = newly_tracked(admission, state.inventory)
        outdated = tuple(outdated_settings(admission, state.inventory, mtu))
        new_mtu = new_underlay_mtu(admission.effective, mtu)
        if not (ports or outdated or new_mtu < mtu):
            return ()
        running = service.running.now()
        foreign = foreign_mtu_warnings(new_mtu, running) if new_mtu < mtu else ()
        return (*tracking_warnings(ports, running), *guest_warnings(outdated, running), *foreign)

    return inspect


async def require_no_guest(service: ControllerService, port: str, node: str) -> None:
    """Raise Refused if attaching a port would take it away from a running guest."""
    spec = service.store.inventory.spec(Port, port)
    if spec is not None and port not in service.store.state.attachments:
        moves = len(spec.hosts) > 1
        await require_safe(service, lambda now: attach_refusal(port, node, now, service.cluster, is_migration=moves))


def reported_interfaces(service: ControllerService) -> dict[str, HostLinks]:
    """Return the interfaces of each host that has reported recently."""
    now_s = time.time()
    return {
        name: HostLinks(usable=node.facts.interfaces, bond_of=node.facts.bond_members)
        for name, node in service.store.state.nodes.items()
        if is_reporting(node.age_s(now_s))
    }
