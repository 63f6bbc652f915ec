"""Gathers what `plan.gateway_host.forwarding.yielding` needs to know while an uplink is dead or blocked."""

import asyncio
import secrets
from dataclasses import replace

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.chassis.southbound.rows import SouthboundRows
from ovenbird.host.gateways.announcing.announcer import Announcer
from ovenbird.host.gateways.probes.checks import GatewayHealthChecks
from ovenbird.plan.gateway_host.forwarding.decision import Tunnels
from ovenbird.plan.gateway_host.forwarding.yielding import Duty, Uplinks, first_among
from ovenbird.process.agent_state import repair_pause

POLL_S = 0.2


async def watch_uplinks(
    chassis: Chassis, health: GatewayHealthChecks, rows: SouthboundRows, announcer: Announcer
) -> None:
    """Watch until cancelled."""
    forwarding = chassis.forwarding
    while True:
        before = forwarding.seen.uplinks
        dead = frozenset(physnet for physnet, is_up in health.connected.items() if is_up is False)
        blocked = frozenset(physnet for physnet, is_blocked in health.blocked.items() if is_blocked)
        has_new_failure = bool(dead - before.dead or blocked - before.blocked)
        request = 1 + secrets.randbits(31) if has_new_failure else before.request
        seen = Uplinks(dead=dead, blocked=blocked, request=request)
        if (seen.failed and forwarding.seen.served) or forwarding.decision.tunnels is Tunnels.RECEIVE_ONLY:
            offers = {peer: message.offer for peer, message in health.peers.messages.items()}
            forwarding.observe(uplinks=_with_details(replace(seen, offers=offers), chassis, rows, announcer))
        elif seen != before:
            forwarding.observe(uplinks=seen)
        await asyncio.sleep(POLL_S / 2 if dead else POLL_S)


def _with_details(seen: Uplinks, chassis: Chassis, rows: SouthboundRows, announcer: Announcer) -> Uplinks:
    orders = {port: tuple(map(chassis.host_of, order)) for port, order in rows.managed_orders().items()}
    pinned = rows.declared_gateway_router_ports()
    ports = {(announcer.gateway_port(address), address.physnet) for address in chassis.forwarding.seen.served}
    duties = (
        Duty(port=port, physnet=physnet, standbys=frozenset(orders.get(port, ())), is_pinned=port in pinned)
        for port, physnet in ports
    )
    heard = frozenset(session.chassis for session in chassis.bfd_sessions() if session.state in ("init", "up"))
    return replace(
        seen,
        duties=frozenset(duties),
        is_needed=bool(chassis.ports.workloads()) or repair_pause.is_active,
        bound=rows.bound_to(chassis.name),
        heard=heard,
        first_for=first_among(chassis.host_of(chassis.name), heard, orders) if rows.is_current else None,
    )
