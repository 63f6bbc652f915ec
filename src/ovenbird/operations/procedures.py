"""The procedure for each kind of operation."""

import asyncio

from ovenbird.controller.service import ControllerService
from ovenbird.model.layout import Layout
from ovenbird.model.records.operations import Kind
from ovenbird.operations.access.ca_rotation import RotateCa
from ovenbird.operations.access.encryption import EnableTls
from ovenbird.operations.databases.conversion import ConvertDatabases
from ovenbird.operations.databases.maintenance import Maintenance
from ovenbird.operations.databases.worker import Worker
from ovenbird.operations.hosts.removal import HostRemoval
from ovenbird.operations.hosts.replacement import HostReplacement
from ovenbird.operations.hosts.upgrade import HostUpgrade
from ovenbird.operations.ipsec.procedure import SwitchIpsec
from ovenbird.operations.runner import Procedure, Runner

PROCEDURES: dict[Kind, type[Procedure]] = {
    Kind.UPGRADE: HostUpgrade,
    Kind.ROTATE_CA: RotateCa,
    Kind.ENCRYPT: EnableTls,
    Kind.CONVERT: ConvertDatabases,
    Kind.RESTART: Maintenance,
    Kind.MOVE_LEADER: Maintenance,
    Kind.REMOVE_HOST: HostRemoval,
    Kind.REPLACE_HOST: HostReplacement,
    Kind.ENABLE_IPSEC: SwitchIpsec,
    Kind.DISABLE_IPSEC: SwitchIpsec,
}


def runner_of(service: ControllerService, layout: Layout) -> Runner:
    """Return the runner of a central host."""
    return Runner(service, layout, {kind: make(service, layout) for kind, make in PROCEDURES.items()})


async def run_operations(service: ControllerService, layout: Layout) -> None:
    """Run this host's operations, and the maintenance that operations request of it, until cancelled."""
    async with asyncio.TaskGroup() as group:
        group.create_task(runner_of(service, layout).run())
        group.create_task(Worker(service, layout).run())
