"""Gives a standby the flows of the gateway ports that are active here."""

import time
from base64 import b64encode
from collections.abc import Iterable

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.chassis.ovn_controller import state
from ovenbird.host.gateways.announcing.announcer import Announcer
from ovenbird.host.gateways.takeover.catalog import Catalog
from ovenbird.host.openflow import flow_copies
from ovenbird.host.openflow.bridge_state import OPENFLOW15
from ovenbird.host.openflow.connection import Connection
from ovenbird.host.wire.replication_protocol import MAX_MESSAGE_BYTES, Channel, FlowCopy, FlowRequest
from ovenbird.model.cluster import INTEGRATION_BRIDGE
from ovenbird.model.layout import Layout
from ovenbird.plan.gateway_host.forwarding.takeover import Takeover


class Provider:
    """Answers only with flows that match the standby's view of SB."""

    def __init__(self, chassis: Chassis, layout: Layout, catalog: Catalog, announcer: Announcer) -> None:
        self._chassis = chassis
        self._socket = layout.openflow_socket(INTEGRATION_BRIDGE)
        self._catalog = catalog
        self._announcer = announcer

    async def answer(self, channel: Channel, request: FlowRequest) -> None:
        """Send one `FlowCopy` for each port. Raises one of `BROKEN`, `OvsdbError` or `Unavailable`."""
        if request.version != (version := self._chassis.assumptions.internals.version):
            for port in request.digests:
                await channel.send(FlowCopy(port=port, problem=f"the active gateway has OVN {version}"))
            return
        settled = {port for port, digest in request.digests.items() if self._has(port, digest)}
        if settled and not await self._has_processed_sb():
            settled = set()
        meters = await state.numbered(self._chassis.controller_spec, "meter") if settled else {}
        async with Connection(self._socket, OPENFLOW15) as bridge:
            for port, digest in request.digests.items():
                copy = FlowCopy(port=port)
                if port in settled and self._has(port, digest):
                    copy = await _read(bridge, self._catalog.ports[port], meters)
                await channel.send(copy if copy.problem or self._has(port, digest) else FlowCopy(port=port))

    async def _has_processed_sb(self) -> bool:
        """ovn-controller replies only between its passes. It may have postponed one, so the standby asks again."""
        controller, forwarding = self._chassis.controller_spec, self._chassis.forwarding
        if forwarding.decision.is_outdated or not await state.can_reinstall(controller):
            return False
        return (await state.usage(controller)).is_settled

    def _has(self, port: str, digest: str) -> bool:
        known = self._catalog.ports.get(port)
        if known is None or known.digest != digest or not self._catalog.is_current:
            return False
        return time.monotonic() >= self._catalog.settled_s(port) and self._announcer.is_installed(known.ingress)


async def _read(bridge: Connection, port: Takeover, meter_names: dict[int, str]) -> FlowCopy:
    flows = await flow_copies.describe_flows(bridge, (*port.logical, (port.redirect_cookie, port.ingress.datapath_key)))
    groups, meters = dict[int, int](), dict[int, int]()
    try:
        for flow in map(flow_copies.parse_flow, flows):
            flow_copies.renumbered(
                flow.actions, lambda at: groups.setdefault(at, at), lambda at: meters.setdefault(at, at)
            )
    except ValueError as error:
        return FlowCopy(port=port.port, problem=str(error))
    described = await flow_copies.describe_groups(bridge, groups)
    if sum(map(len, (*flows, *described))) > MAX_MESSAGE_BYTES // 2:
        return FlowCopy(port=port.port, problem="it has too many flows")
    names = {str(number): meter_names.get(number, "") for number in meters}
    return FlowCopy(port=port.port, flows=_encoded(flows), groups=_encoded(described), meters=names)


def _encoded(descriptions: Iterable[bytes]) -> tuple[str, ...]:
    return tuple(b64encode(each).decode() for each in descriptions)
