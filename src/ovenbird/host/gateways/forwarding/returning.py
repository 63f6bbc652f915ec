"""Gathers what `plan.gateway_host.forwarding.returning` needs to know, for this gateway and for the others."""

import asyncio

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.chassis.southbound.rows import SouthboundRows
from ovenbird.host.gateways.announcing.announcer import Announcer
from ovenbird.host.gateways.probes.peers import Peers
from ovenbird.plan.gateway_host.forwarding.orders import Orders
from ovenbird.plan.gateway_host.forwarding.returning import Ranks, grants_of, ranks_of
from ovenbird.process.tasks import run_together

POLL_S = 0.05
REREAD_S = 0.2
"""Changes of SB within this time are read together."""


class RankWatch:
    """Follows the priorities in SB, and the messages of the other gateways."""

    def __init__(self, chassis: Chassis, rows: SouthboundRows, announcer: Announcer, peers: Peers) -> None:
        self._chassis = chassis
        self._rows = rows
        self._announcer = announcer
        self._peers = peers
        self._orders: Orders = {}

    async def run(self) -> None:
        """Watch until cancelled."""
        await run_together(self._follow_orders, self._watch_ranks)

    async def _follow_orders(self) -> None:
        chassis = self._chassis
        async for _ in self._rows.changes("HA_Chassis", "HA_Chassis_Group", "Port_Binding"):
            orders = {port: tuple(map(chassis.host_of, order)) for port, order in self._rows.orders().items()}
            self._orders = {port: orders[port] for port in self._rows.managed_orders()}
            own, others = chassis.host_of(chassis.name), chassis.forwarding.seen.gateways
            # They cover all ports, because a gateway that has missed a change may still manage foreign routers.
            self._peers.grants = {peer: grants_of(own, peer, orders) for peer in others}
            self._peers.sb = self._rows.identity
            await asyncio.sleep(REREAD_S)

    async def _watch_ranks(self) -> None:
        forwarding, own = self._chassis.forwarding, self._chassis.host_of(self._chassis.name)
        while True:
            await forwarding.until(lambda decision: decision.needs_ranks)
            inputs: object = None
            while forwarding.decision.needs_ranks:
                self._peers.outdated_at = self._rows.nb_cfg if forwarding.decision.is_outdated else None
                filters = {peer: self._peers.heard_grants[peer] for peer in self._peers.messages}
                known = self._announcer.known
                if inputs != (self._orders, known, filters):
                    inputs = self._orders, known, filters
                    ports = {address: self._announcer.gateway_port(address) for address in known}
                    forwarding.observe(ranks=ranks_of(own, self._orders, ports, filters))
                await asyncio.sleep(POLL_S)
            self._peers.outdated_at = None
            forwarding.observe(ranks=Ranks())
