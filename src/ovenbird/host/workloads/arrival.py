"""Restores what OVN leaves out when this host becomes the main chassis of a migrated port (ADR 0042)."""

from __future__ import annotations

from contextlib import suppress

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.conntrack.table import COMMAND_S, UNAVAILABLE, Conntrack
from ovenbird.host.switch.pause import recompute_after
from ovenbird.host.wire.arp_probe import Target, request
from ovenbird.host.wire.openflow import CONTROLLER, PACKET_OUT, packet_out
from ovenbird.ovsdb import Client, Replica, Transaction
from ovenbird.plan.chassis.switch import Datapath
from ovenbird.plan.conntrack.migration import released_virtual_ips
from ovenbird.process.daemons import daemon

CLAIM_S = 60.0
DELAYS_S = (0.05, 2.0)
"""The second is for an ovn-controller whose SB member is behind the agent's."""
_PROBER = bytes.fromhex("026f76656e07")


async def complete_arrival(port: str, chassis: Chassis, conntrack: Conntrack, southbound: Client) -> None:
    """Wait until the port has only a main chassis, then restore its flows and its virtual IPs."""
    tables, where = {"Port_Binding": ("chassis", "additional_chassis")}, [("logical_port", "==", port)]
    with suppress(*UNAVAILABLE):
        async with Replica(southbound, tables, where={"Port_Binding": where}) as own:
            await own.wait_until(_is_claimed, timeout_s=CLAIM_S)
        for delay_s in DELAYS_S:
            # OVN 23.03.1 omits the flows that need a resident port if it claims the port during another transaction.
            await recompute_after(chassis.controller_spec, delay_s)
            await _probe_virtual_ips(port, chassis, conntrack, southbound)
            if chassis.datapath is Datapath.NETDEV:  # in 3.1.0, a megaflow that overlaps another can keep its `drop`
                await daemon.appctl(chassis.vswitchd_spec, "revalidator/purge", timeout_s=COMMAND_S)


def _is_claimed(replica: Replica) -> bool:
    return any(row["chassis"] and not row["additional_chassis"] for row in replica.table("Port_Binding").values())


async def _probe_virtual_ips(port: str, chassis: Chassis, conntrack: Conntrack, southbound: Client) -> None:
    """Ask the guest for the virtual IPs that its old host has released. OVN binds those that it answers for."""
    txn = Transaction()
    txn.select("Port_Binding", where=[("type", "==", "virtual")], columns=["options", "virtual_parent"])
    addresses = released_virtual_ips((await southbound.transact(txn)).rows(0), port)
    if number := chassis.port_number(chassis.workloads().get(port, "")):
        frames = (request(Target(address), _PROBER) for address in addresses)
        await conntrack.send([(PACKET_OUT, packet_out(CONTROLLER, frame, number)) for frame in frames])
