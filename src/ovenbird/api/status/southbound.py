"""Reads chassis and gateway bindings from SB in a single transaction. Nothing is cached."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain
from typing import Any

from ovenbird.controller.ovn.sb_watch import GATEWAY_BINDING_TYPES
from ovenbird.model.cluster import ChassisNames, Database
from ovenbird.ovsdb import Client, NotConnected, Row, Transaction
from ovenbird.plan.objects.rows import CHASSIS_NAME_KEY, VACANT

READ_TIMEOUT_S = 2.0
CONNECT_TIMEOUT_S = 1.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Binding:
    """The binding of a gateway port: a chassisredirect port, or a gateway router's port."""

    active: str = ""
    """The chassis that has claimed it."""
    gateways: tuple[tuple[str, int], ...] = ()
    """(chassis, priority), highest priority first."""
    peers: frozenset[str] = frozenset()
    """The chassis that have workloads behind it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Southbound:
    """The state of SB."""

    chassis: frozenset[str] = frozenset()
    """Chassis with both a Chassis and a Chassis_Private row. The host of an orphan with only one gets no service."""
    orphans: frozenset[str] = frozenset()
    """Chassis that have only a Chassis row."""
    addresses: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """Chassis -> its tunnel endpoints."""
    nb_cfg: Mapping[str, int] = field(default_factory=dict)
    """Chassis -> the nb_cfg that it has confirmed."""
    bindings: Mapping[str, Binding] = field(default_factory=dict)
    """By logical port; see `plan.objects.gateway_ports`."""


async def read_southbound(client: Client, answering: Sequence[str], hosts: ChassisNames) -> Southbound:
    """Read SB from a member in `answering`: over `client` if it is connected to one, else over a new connection.

    A connection to a member that has just become unreachable hangs until its inactivity probe fails. Raises OvsdbError
    if SB does not respond within `READ_TIMEOUT_S`.
    """
    if not answering:
        raise NotConnected("no reachable member is in contact with a majority")
    if client.remote and _address(client.remote) in map(_address, answering):
        return await _read(client, hosts)
    async with Client(Database.SB.value, answering, tls=client.tls, leader_only=False) as fresh:
        await fresh.wait_connected(timeout_s=CONNECT_TIMEOUT_S)
        return await _read(fresh, hosts)


def _address(remote: str) -> str:
    """Return a remote without its port. Central hosts use another port of the same member than the probes do."""
    return remote.rpartition(":")[0]


async def _read(client: Client, hosts: ChassisNames) -> Southbound:
    txn = Transaction()
    txn.select("Chassis", columns=["name", "encaps"])
    txn.select("Encap", columns=["ip"])
    txn.select("Chassis_Private", columns=["name", "nb_cfg"])
    txn.select("HA_Chassis_Group", columns=["ha_chassis", "ref_chassis"])
    txn.select("HA_Chassis", columns=["chassis", "priority", "external_ids"])
    for kind in GATEWAY_BINDING_TYPES:
        txn.select(
            "Port_Binding", where=[("type", "==", kind)], columns=["logical_port", "chassis", "ha_chassis_group"]
        )
    result = await client.transact(txn, timeout_s=READ_TIMEOUT_S)
    chassis, encaps, private, groups, members, *bindings = (
        result.rows(index) for index in range(5 + len(GATEWAY_BINDING_TYPES))
    )
    ips = {row.uuid: row["ip"] for row in encaps}
    addresses = {hosts.host(row["name"]): frozenset(ips[uuid] for uuid in row["encaps"]) for row in chassis}
    found = southbound(chassis, private, chain.from_iterable(bindings), groups, members, hosts)
    return replace(found, addresses=addresses)


def southbound(
    chassis: Iterable[Row],
    private: Iterable[Row],
    bindings: Iterable[Row],
    groups: Iterable[Row],
    members: Iterable[Row],
    hosts: ChassisNames,
) -> Southbound:
    """Convert SB rows to a `Southbound`, in which a chassis has the name of its host."""
    names = {row.uuid: hosts.host(row["name"]) for row in chassis}
    by_member = {row.uuid: _gateway(row, names, hosts) for row in members}
    by_group = {row.uuid: row for row in groups}
    private_by_name = {hosts.host(row["name"]): row["nb_cfg"] for row in private}
    return Southbound(
        chassis=frozenset(names.values()) & private_by_name.keys(),
        orphans=frozenset(names.values()) - private_by_name.keys(),
        nb_cfg={name: private_by_name[name] for name in names.values() if name in private_by_name},
        bindings={
            row["logical_port"]: _binding(row, by_group.get(row["ha_chassis_group"] or ""), by_member, names)
            for row in bindings
        },
    )


def _gateway(row: Row, names: Mapping[str, str], hosts: ChassisNames) -> tuple[str, int]:
    name = names.get(row["chassis"] or "") or hosts.host(row["external_ids"].get(CHASSIS_NAME_KEY, ""))
    return name, row["priority"]


def _binding(
    row: Row, group: Row | None, by_member: Mapping[str, tuple[str, int]], names: Mapping[str, str]
) -> Binding:
    active = names.get(row["chassis"] or "", "")
    if group is None:
        return Binding(active=active)
    members = [by_member[uuid] for uuid in _set(group["ha_chassis"]) if uuid in by_member]
    gateways = [member for member in members if not member[0].startswith(VACANT)]
    return Binding(
        active=active,
        gateways=tuple(sorted(gateways, key=lambda gateway: (-gateway[1], gateway[0]))),
        peers=frozenset(names[uuid] for uuid in _set(group["ref_chassis"]) if uuid in names),
    )


def _set(value: Any) -> Iterable[str]:
    return value if isinstance(value, frozenset) else ()
