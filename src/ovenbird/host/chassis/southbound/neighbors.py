"""Lets a chassis learn MAC bindings without SB, for as long as it reaches no member (ADR 0041).

The flows are never deleted. They expire when they are no longer renewed, which also covers the death of the agent.
"""

import asyncio
import logging
import time

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.chassis.ovn_controller.assumptions import Assumptions
from ovenbird.host.openflow.connection import change_flows
from ovenbird.host.openflow.neighbor_flows import LEASE_S, flows, is_known_layout
from ovenbird.model.cluster import INTEGRATION_BRIDGE, Host
from ovenbird.model.errors import OvenbirdError, Unavailable
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Client
from ovenbird.plan.chassis.assumptions import Feature
from ovenbird.plan.chassis.southbound_path import LOST_S
from ovenbird.process.command import run

LEARNING = "neighbors.learning_without_sb"
NOT_LEARNING = "neighbors.cannot_learn_without_sb"
POLL_S = 1.0
RENEW_S = LEASE_S / 5
COMMAND_S = 5.0

_log = logging.getLogger(__name__)


async def learn_neighbors(southbound: Client, layout: Layout, chassis: Chassis, host: Host) -> None:
    """Run until cancelled."""
    connected_s, logged = time.monotonic(), None
    while True:
        await asyncio.sleep(POLL_S if logged is None else RENEW_S)
        if southbound.connected:
            connected_s, logged = time.monotonic(), None
        # The startup gate would mistake these flows for ovn-controller's.
        elif time.monotonic() - connected_s >= LOST_S and chassis.held is False:
            try:
                await _renew(host.endpoint, layout, chassis.assumptions)
                obstacle = ""
            except OvenbirdError as error:
                obstacle = error.message
            if obstacle != logged:
                _log.warning(NOT_LEARNING if obstacle else LEARNING, extra={"error": obstacle} if obstacle else {})
            logged = obstacle


async def _renew(address: str, layout: Layout, assumptions: Assumptions) -> None:
    if not assumptions.internals.version or Feature.NEIGHBORS in assumptions.off:
        raise Unavailable(assumptions.off.get(Feature.NEIGHBORS, "the version of ovn-controller is unknown"))
    tables = assumptions.internals.neighbor_tables
    bridge = f"unix:{layout.openflow_socket(INTEGRATION_BRIDGE)}"
    for table in tables:
        if not is_known_layout(await run("ovs-ofctl", "dump-flows", bridge, f"table={table}", timeout_s=COMMAND_S)):
            raise Unavailable(f"this version of OVN does not keep MAC bindings in OpenFlow table {table}")
    await change_flows(layout, INTEGRATION_BRIDGE, flows(address, *tables), timeout_s=COMMAND_S)
