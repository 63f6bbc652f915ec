"""Makes tunnel packets leave with this host's endpoint as their source, whichever network they cross (ADR 0051).

A peer accepts no other source. The route chooses another one while only some hosts have a tunnel address.
"""

import asyncio
import math
from collections.abc import Collection
from contextlib import suppress

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.chassis.startup_gate import GENEVE_PORT
from ovenbird.host.openflow.connection import Connection, change_flows, match_cookie, match_source
from ovenbird.host.switch.database import remote_addresses, tunnel_interfaces, view_of
from ovenbird.host.switch.underlay import interfaces_with_address
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Replica
from ovenbird.plan.chassis.switch import Datapath
from ovenbird.process.command import run
from ovenbird.process.system.addresses import is_local, source_address_to
from ovenbird.process.waiting import async_attempts

SET_LOCAL_IP = "ovn-set-local-ip"
COOKIE = 0x6F767372
RENEW_S, LOOK_AGAIN_S, RETRY_S = 2.0, 30.0, 0.2


async def keep_tunnel_source(chassis: Chassis, layout: Layout, endpoint: str) -> None:
    """Run until cancelled."""
    async for _ in async_attempts(math.inf, RETRY_S):  # until then, the peers expect the previous endpoint
        if chassis.replica is not None and view_of(chassis.replica).external_ids.get("ovn-encap-ip") == endpoint:
            break
    if chassis.datapath is Datapath.NETDEV:
        await chassis.settled.wait()
        for bridge in chassis.endpoint_ports().values():
            with suppress(OvenbirdError):  # another endpoint has left this flow
                await change_flows(
                    layout, bridge, [f"delete cookie={COOKIE}/-1,udp,nw_src={endpoint}"], timeout_s=RENEW_S
                )
    written: set[str] = set()
    while (replica := chassis.replica) is not None:
        remotes, pause_s = remote_addresses(replica), RETRY_S
        chassis.addresses.follow_tunnels(remotes)
        sources = set(map(source_address_to, remotes)) - {"", endpoint}
        with suppress(OvenbirdError, OSError, EOFError):  # a daemon is down, which other tasks report
            if not sources:
                pause_s = LOOK_AGAIN_S
            elif not is_local(endpoint):
                pause_s = RENEW_S
            elif chassis.datapath is Datapath.SYSTEM:
                await _set_local_ip(replica, layout, endpoint)
                pause_s = LOOK_AGAIN_S
            else:
                await _rewrite(replica, layout, endpoint, sources, written)
                pause_s = RENEW_S if not chassis.addresses.report() else RETRY_S
        await _await_change(chassis, replica, remotes, pause_s)


async def _await_change(chassis: Chassis, replica: Replica, remotes: Collection[str], timeout_s: float) -> None:
    running = chassis.vswitchd
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            async for _ in replica.changes():
                if (remote_addresses(replica), chassis.vswitchd) != (remotes, running):
                    return
            await asyncio.sleep(RETRY_S)  # the replica was closed


async def _set_local_ip(replica: Replica, layout: Layout, endpoint: str) -> None:
    """Change the tunnels in the same transaction, or ovn-controller would recreate them and restart BFD."""
    if view_of(replica).external_ids.get(SET_LOCAL_IP) != "true":
        words = ["set", "Open_vSwitch", ".", f"external_ids:{SET_LOCAL_IP}=true"]
        for _, row in tunnel_interfaces(replica):
            words += ["--", "--if-exists", "set", "Interface", row["name"], f"options:local_ip={endpoint}"]
        await run("ovs-vsctl", f"--db={layout.ovs_socket}", "--no-wait", *words)


async def _rewrite(
    replica: Replica, layout: Layout, endpoint: str, sources: Collection[str], written: set[str]
) -> None:
    """Rewrite with flows: with `local_ip`, the userspace datapath finds no route for marked packets.

    A source that is not in `written` may have the flow of a previous endpoint.
    """
    for source in sources:
        for bridge in filter(None, map(view_of(replica).bridge_of, await interfaces_with_address(source))):
            match = f"cookie={COOKIE},priority=62000,udp,nw_src={source},tp_dst={GENEVE_PORT}"
            async with Connection(layout.openflow_socket(bridge)) as switch:
                if source not in written or not await switch.flow_count(match_cookie(COOKIE) + match_source(source)):
                    flow = f"add {match},actions=mod_nw_src:{endpoint},NORMAL"
                    await change_flows(layout, bridge, [flow], timeout_s=RENEW_S)
        written.add(source)
