"""Finds out whether a workload on this host or on another one has a port. This module changes nothing."""

import asyncio
from contextlib import suppress

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.switch.link import has_interface
from ovenbird.host.workloads.guests import plugged_in
from ovenbird.model.cluster import MIGRATION_PORT
from ovenbird.model.errors import OvenbirdError
from ovenbird.ovsdb import Client, Transaction
from ovenbird.plan.chassis.guests import port_of
from ovenbird.process.command import run
from ovenbird.process.system.tcp import host_answers

READ_S = 5.0
SILENCE_S = 2
"""A host that answers nothing for this long is taken for dead. It leaves time for a repeated SYN."""


def local_holder(chassis: Chassis, port: str) -> str:
    """Return the live interface in br-int that names a port, or ""."""
    rows = plugged_in(chassis.replica) if chassis.replica is not None else ()
    named = (row["name"] for row in rows if port_of(row["name"], row["type"], row["external_ids"]) == port)
    return next(filter(has_interface, named), "")


async def remote_holder(chassis: Chassis, southbound: Client, port: str) -> str:
    """Return the other host that has claimed a port, or "" if there is none or it is dead. Raises `OvsdbError`."""
    query = Transaction()
    query.select("Port_Binding", where=[("logical_port", "==", port)], columns=["chassis"])
    query.select("Chassis", columns=["name"])
    found = await southbound.transact(query, timeout_s=READ_S)
    claimed = {row["chassis"] for row in found.rows(0)}
    name = next((row["name"] for row in found.rows(1) if row.uuid in claimed), chassis.name)
    if name == chassis.name:
        return ""
    host = chassis.cluster.host(chassis.host_of(name))
    if host is None:
        return str(name)
    return host.name if await _is_alive({host.address, host.endpoint}) else ""


async def _is_alive(addresses: set[str]) -> bool:
    """Return whether a host's kernel answers in any way. SB keeps the bindings of a host that has lost its power."""
    probes = [asyncio.create_task(probe(address)) for address in addresses for probe in (_answers_tcp, _answers_ping)]
    try:
        async for answered in asyncio.as_completed(probes):
            if await answered:
                return True
        return False
    finally:
        for probe in probes:
            probe.cancel()


async def _answers_tcp(address: str) -> bool:
    return await host_answers(address, MIGRATION_PORT, timeout_s=SILENCE_S)


async def _answers_ping(address: str) -> bool:
    with suppress(OvenbirdError):
        return bool(await run("ping", "-n", "-c", "1", "-i", "0.2", "-w", str(SILENCE_S), address))
    return False
