"""Reads the Open vSwitch database, and turns the steps of `plan.chassis.switch` into one transaction."""

from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Any

from ovenbird.ovsdb import Client, ConstraintViolation, Replica, Row, Transaction
from ovenbird.plan.chassis.switch import (
    INTERNAL,
    MARK,
    AddBridge,
    AddPort,
    BridgeView,
    PortView,
    RemoveBridge,
    RemovePort,
    SetBridge,
    SetInterface,
    SetKeys,
    SwitchStep,
    SwitchView,
    WantedBridge,
    WantedPort,
)
from ovenbird.process.atomic_file import read_or_empty, write_atomically

DATABASE = "Open_vSwitch"
TABLES: Mapping[str, tuple[str, ...]] = {
    "Open_vSwitch": ("bridges", "external_ids", "other_config", "cur_cfg", "next_cfg", "ovs_version"),
    "Bridge": ("name", "ports", "datapath_type", "fail_mode", "protocols", "other_config", "external_ids"),
    "Port": ("name", "interfaces", "external_ids", "tag"),
    "Interface": ("name", "type", "external_ids", "bfd_status", "error", "link_state", "mac_in_use", "ofport"),
    "SSL": ("private_key",),
}
"""The monitored columns. Interface.statistics is omitted because it changes constantly."""


def root_row(replica: Replica) -> Row | None:
    """Return the single row of the Open_vSwitch table, or None if the database is new."""
    return next(iter(replica.table("Open_vSwitch").values()), None)


def is_offloaded(replica: Replica | None, pidfile: Path) -> bool:
    """Return whether ovs-vswitchd may hand flows to the NIC. It goes on with that until it restarts."""
    root = root_row(replica) if replica is not None else None
    mark, pid = pidfile.with_suffix(".offloaded"), read_or_empty(pidfile)
    is_marked = bool(pid) and read_or_empty(mark) == pid
    is_set = root is not None and root["other_config"].get("hw-offload", "").lower() == "true"
    if is_set and pid and not is_marked:
        with suppress(OSError):
            write_atomically(mark, pid)
    return is_set or is_marked


def remote_chassis(port: Row) -> str:
    """Return the chassis at the other end of a tunnel port, or "" for any other port."""
    return str(port["external_ids"].get("ovn-chassis-id", "").partition("@")[0])


def remote_address(port: Row) -> str:
    """Return the address at the other end of a tunnel port, which ovn-controller marks CHASSIS@REMOTE[%LOCAL]."""
    return str(port["external_ids"].get("ovn-chassis-id", "").partition("@")[2].partition("%")[0])


def per_version[T](read: Callable[[Replica], T]) -> Callable[[Replica], T]:
    """Cache a result until the replica changes, for polled functions: a host has a port for each other host."""
    cached = lru_cache(maxsize=2)(lambda replica, _version: read(replica))
    return lambda replica: cached(replica, replica.version)


@per_version
def tunnel_interfaces(replica: Replica) -> tuple[tuple[str, Row], ...]:
    """Return the interface of each tunnel, with the chassis at its other end."""
    interfaces = replica.table("Interface")
    tunnels = ((remote_chassis(port), port["interfaces"]) for port in replica.table("Port").values())
    return tuple((peer, interfaces[uuid]) for peer, uuids in tunnels if peer for uuid in uuids if uuid in interfaces)


@per_version
def remote_addresses(replica: Replica) -> Mapping[str, str]:
    """Return the remote IPv4 addresses of the tunnels, each with its chassis."""
    found = {remote_address(port): remote_chassis(port) for port in replica.table("Port").values()}
    return {remote: name for remote, name in found.items() if remote and ":" not in remote}


@per_version
def bfd_interfaces(replica: Replica) -> tuple[tuple[str, Row], ...]:
    """Return the `tunnel_interfaces` that have a BFD session."""
    return tuple(each for each in tunnel_interfaces(replica) if each[1]["bfd_status"])


@per_version
def localnet_ports(replica: Replica) -> frozenset[str]:
    """Return the localnet ports that ovn-controller has connected to bridges."""
    rows = replica.table("Port").values()
    return frozenset(name for row in rows if (name := row["external_ids"].get("ovn-localnet-port")))


@per_version
def workload_interfaces(replica: Replica) -> Mapping[str, str]:
    """Return the logical ports that are plugged in, each with its interface name."""
    rows = replica.table("Interface").values()
    return {row["external_ids"]["iface-id"]: row["name"] for row in rows if "iface-id" in row["external_ids"]}


@per_version
def bond_members(replica: Replica) -> Mapping[str, tuple[str, ...]]:
    """Return the interfaces of each bond, which may have been reduced to one."""
    interfaces = replica.table("Interface")
    ports = {row["name"]: row["interfaces"] for row in replica.table("Port").values()}
    found = {
        name: tuple(sorted(interfaces[one]["name"] for one in uuids if one in interfaces))
        for name, uuids in ports.items()
    }
    return {name: members for name, members in found.items() if members != (name,)}


@per_version
def view_of(replica: Replica) -> SwitchView:
    """Return the current Open vSwitch configuration."""
    root = root_row(replica)
    if root is None:
        return SwitchView(uuid="", external_ids={}, bridges={})
    bridges = replica.table("Bridge")
    return SwitchView(
        uuid=root.uuid,
        external_ids=root["external_ids"],
        bridges={
            bridge["name"]: BridgeView(
                uuid=bridge.uuid,
                datapath_type=bridge["datapath_type"],
                secure=bridge["fail_mode"] == "secure",
                mac=bridge["other_config"].get("hwaddr", ""),
                ports=(ports := _ports(replica, bridge)),
                lacks_own_port=bridge["name"] not in ports,
                protocols=bridge["protocols"],
            )
            for bridge in (bridges[uuid] for uuid in root["bridges"] if uuid in bridges)
        },
    )


def _ports(replica: Replica, bridge: Row) -> dict[str, PortView]:
    ports, interfaces = replica.table("Port"), replica.table("Interface")
    views: dict[str, PortView] = {}
    for port in (ports[uuid] for uuid in bridge["ports"] if uuid in ports):
        interface = next((interfaces[uuid] for uuid in _set(port["interfaces"]) if uuid in interfaces), None)
        views[port["name"]] = PortView(
            uuid=port.uuid,
            mark=port["external_ids"].get(MARK, ""),
            interface_uuid=interface.uuid if interface else "",
            interface_ids=interface["external_ids"] if interface else {},
        )
    return views


def _set(value: Any) -> frozenset[str]:
    return frozenset({value}) if isinstance(value, str) else frozenset(value or ())


def is_settled(replica: Replica) -> bool:
    """Return whether ovs-vswitchd has applied all requested changes (ovs-vswitchd.conf.db(5), `cur_cfg`)."""
    root = root_row(replica)
    return root is not None and int(root["cur_cfg"]) >= int(root["next_cfg"])


async def commit(client: Client, replica: Replica, steps: tuple[SwitchStep, ...], view: SwitchView) -> bool:
    """Perform the steps. Return False if they must be planned again, because another client has added the same row.

    Every ovs-vsctl command creates the root row of an empty database.
    """
    try:
        await client.transact(transaction_of(steps, view))
    except ConstraintViolation:
        if view_of(replica) == view:
            raise
        return False
    return True


def transaction_of(steps: tuple[SwitchStep, ...], view: SwitchView) -> Transaction:
    """Return one transaction that performs the steps and increments `next_cfg`."""
    txn = Transaction("ovenbird agent")
    root = view.uuid
    keys = next((step for step in steps if isinstance(step, SetKeys)), None)
    added = frozenset(_insert_bridge(txn, step.bridge) for step in steps if isinstance(step, AddBridge))
    if not root:
        txn.insert("Open_vSwitch", {"external_ids": dict(keys.set) if keys else {}, "bridges": added, "next_cfg": 1})
        return txn
    if keys is not None:
        set_keys(txn, "Open_vSwitch", "external_ids", keys.set, uuid=root, remove=keys.remove)
    if added:
        txn.mutate("Open_vSwitch", "bridges", "insert", added, uuid=root)
    for step in steps:
        _add_step(txn, step, root)
    txn.mutate("Open_vSwitch", "next_cfg", "+=", 1, uuid=root)
    return txn


def _add_step(txn: Transaction, step: SwitchStep, root: str) -> None:
    match step:
        case SetBridge(uuid, bridge, protocols):
            txn.update("Bridge", {**_bridge_columns(bridge), "protocols": protocols}, uuid=uuid)
            gone = () if bridge.mac else ("hwaddr",) if bridge.not_mac else ()
            set_keys(txn, "Bridge", "other_config", _bridge_config(bridge), uuid=uuid, remove=gone)
        case AddPort(bridge_uuid, port):
            txn.mutate("Bridge", "ports", "insert", frozenset({_insert_port(txn, port)}), uuid=bridge_uuid)
        case SetInterface(interface_uuid, keys):
            set_keys(txn, "Interface", "external_ids", keys, uuid=interface_uuid)
        case RemovePort(bridge_uuid, port_uuid, _):
            txn.mutate("Bridge", "ports", "delete", frozenset({port_uuid}), uuid=bridge_uuid)
        case RemoveBridge(uuid):
            txn.mutate("Open_vSwitch", "bridges", "delete", frozenset({uuid}), uuid=root)
        case SetKeys() | AddBridge():
            pass


def set_keys(
    txn: Transaction,
    table: str,
    column: str,
    keys: Mapping[str, str],
    *,
    uuid: str,
    remove: Collection[str] = (),
) -> None:
    """Set and remove keys of a map column, leaving all other keys untouched."""
    if keys or remove:
        txn.mutate(table, column, "delete", [*keys, *remove], uuid=uuid)
    if keys:
        txn.mutate(table, column, "insert", dict(keys), uuid=uuid)


def _bridge_columns(bridge: WantedBridge) -> dict[str, Any]:
    return {"datapath_type": bridge.datapath.value, "fail_mode": "secure" if bridge.secure else None}


def _bridge_config(bridge: WantedBridge) -> dict[str, str]:
    """Return our keys of a bridge's `other_config`."""
    ours = {"hwaddr": bridge.mac} if bridge.mac else {}
    return {**ours, "disable-in-band": "true"} if bridge.secure else ours


def _insert_bridge(txn: Transaction, bridge: WantedBridge) -> str:
    interface = txn.insert("Interface", {"name": bridge.name, "type": "internal"})
    own = txn.insert("Port", {"name": bridge.name, "interfaces": frozenset({interface})})
    ports = frozenset({own, *(_insert_port(txn, port) for port in bridge.ports)})
    columns = {**_bridge_columns(bridge), "other_config": _bridge_config(bridge)}
    return txn.insert("Bridge", {"name": bridge.name, "ports": ports, **columns})


def _insert_port(txn: Transaction, port: WantedPort) -> str:
    kind: dict[str, Any] = {"type": INTERNAL} if port.mark == INTERNAL else {}
    kind |= {"type": "patch", "options": {"peer": port.peer}} if port.peer else {}
    interface = txn.insert("Interface", {"name": port.name, "external_ids": dict(port.interface_ids), **kind})
    columns = {"name": port.name, "interfaces": frozenset({interface}), "external_ids": {MARK: port.mark}}
    return txn.insert("Port", columns)
