"""Gives VLAN networks their own bridge."""

import asyncio
import logging
from collections.abc import Mapping
from contextlib import suppress

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.switch.database import DATABASE, is_settled, root_row, transaction_of, view_of
from ovenbird.model.cluster import Cluster, Database, Host
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Client, OvsdbError, Replica, Transaction
from ovenbird.plan.chassis.switch import MAPPINGS, describe_steps, sharing_a_bridge
from ovenbird.plan.chassis.vlans import plan_vlan_move
from ovenbird.process.agent_state import repair_pause
from ovenbird.process.system.keys import tls_of

_log = logging.getLogger(__name__)

VLANS_MOVED = "switch.vlans_moved"
POLL_S, IDLE_POLL_S = 1.0, 10.0
TIMEOUT_S = 5.0


async def move_vlans(host: Host, layout: Layout, chassis: Chassis) -> None:
    """Move VLAN networks from the provider bridge, where earlier versions put them, to their own, until cancelled.

    If only the mapping changed, ovn-controller would recreate both ends of each patch port and their flows. A recently
    started ovn-controller deletes no ports, so all its transactions would then fail on duplicate names. The ports and
    the mapping therefore move in one transaction, which leaves br-int untouched. Only SB knows which ports to move, so
    nothing moves while it is unreachable.
    """
    await chassis.settled.wait()
    while host.uplinks:
        replica = chassis.replica
        root = root_row(replica) if replica is not None and replica.synced else None
        is_done = root is not None and not host.uplinks.keys() & sharing_a_bridge(
            root["external_ids"].get(MAPPINGS, "")
        )
        if replica and root and not is_done:
            with suppress(OvsdbError):  # the old layout keeps forwarding until the next attempt
                await _move(replica, await _localnets(chassis.cluster), layout)
        await asyncio.sleep(IDLE_POLL_S if is_done else POLL_S)


async def _localnets(cluster: Cluster) -> dict[str, str]:
    """Return the `network_name` of each port that ovn-controller patches to a provider bridge."""
    remotes = cluster.remotes(Database.SB)
    async with Client(Database.SB.value, remotes, tls=tls_of(cluster), leader_only=False) as client:
        await client.wait_connected(timeout_s=TIMEOUT_S)
        txn = Transaction()
        for kind in ("localnet", "l2gateway"):
            txn.select("Port_Binding", where=[("type", "==", kind)], columns=["logical_port", "options"])
        result = await client.transact(txn, timeout_s=TIMEOUT_S)
    rows = (*result.rows(0), *result.rows(1))
    return {row["logical_port"]: row["options"].get("network_name", "") for row in rows}


async def _move(replica: Replica, localnets: Mapping[str, str], layout: Layout) -> None:
    async with Client(DATABASE, [layout.ovs_socket], leader_only=False) as client:
        await client.wait_connected(timeout_s=TIMEOUT_S)
        view = view_of(replica)
        steps = plan_vlan_move(view, localnets)
        if steps and is_settled(replica) and not repair_pause.is_active:
            await client.transact(transaction_of(steps, view), timeout_s=TIMEOUT_S)
            _log.info(VLANS_MOVED, extra={"what": describe_steps(steps, view)})
