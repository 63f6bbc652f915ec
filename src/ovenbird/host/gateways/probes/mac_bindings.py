"""Verifies the MAC bindings of the declared routers on a gateway's uplinks, and corrects stale ones (ADR 0059).

The next hop probes verify the bindings of next hops, and `plan.gateway_host.probes.mac_bindings` decides about all
others. Each write is conditional on the MAC address that was read, so it never undoes what OVN has learned since.
"""

import asyncio
import logging
import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from ipaddress import ip_address

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.chassis.southbound.rows import SouthboundRows
from ovenbird.host.chassis.southbound.source import Southbound
from ovenbird.host.gateways.announcing.announcer import Announcer
from ovenbird.host.gateways.probes.uplink_probes import UplinkProbes
from ovenbird.host.openflow.connection import LOCAL, Connection
from ovenbird.host.wire.arp_probe import BROADCAST, AllReplies, Target, request
from ovenbird.model.cluster import Database, Host
from ovenbird.model.errors import Unavailable
from ovenbird.model.layout import Layout
from ovenbird.model.names import VLAN_SUFFIX
from ovenbird.ovsdb import Client, OvsdbError, Replica, Row, Transaction
from ovenbird.plan.gateway_host.announcing.schedule import Announcement
from ovenbird.plan.gateway_host.probes.mac_bindings import Neighbor, NeighborChecks, Request
from ovenbird.plan.objects.rows import OWNER

MOVED = "neighbor.moved"
GONE = "neighbor.gone"
NOT_CHECKED = "neighbors.not_checked"
TABLE = "MAC_Binding"
TICK_S = 0.25
WRITE_S = 5.0

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class _Port:
    """A declared router's port in a physical network."""

    source: Announcement
    """Its own MAC and IPv4 address."""
    is_gateway_port: bool
    """Otherwise it is in a VLAN network, and every host has it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Binding:
    uuid: str
    neighbor: Neighbor
    port: _Port
    at_ms: int


class NeighborVerification:
    """The checks on all uplinks of one gateway."""

    def __init__(
        self,
        host: Host,
        chassis: Chassis,
        layout: Layout,
        southbound: Southbound,
        rows: SouthboundRows,
        announcer: Announcer,
        probes: Mapping[str, UplinkProbes],
    ) -> None:
        self._chassis = chassis
        self._southbound = southbound
        self._rows = rows
        self._announcer = announcer
        self._uplinks = {name: _Uplink(name, host, chassis, layout, announcer, probes[name]) for name in host.uplinks}
        self._ports: Mapping[str, _Port] = {}
        self._last_error = ""

    async def run(self) -> None:
        """Run until cancelled."""
        await self._chassis.settled.wait()
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._watch_ports())
                while True:
                    if remote := self._southbound.copy_remote():
                        async with Client(Database.SB.value, [remote], leader_only=False) as copy:
                            await self._verify(copy, remote)
                    else:
                        await self._verify(self._southbound.shared, remote)
        finally:
            for uplink in self._uplinks.values():
                uplink.close()

    async def _watch_ports(self) -> None:
        async for replica in self._rows.changes("Port_Binding"):
            self._ports = dict(_router_ports(replica.table("Port_Binding").values()))

    async def _verify(self, client: Client, copy_remote: str) -> None:
        """Verify the bindings in the database that ovn-controller uses, until it uses another one."""
        seen: object = None
        async with Replica(client, {TABLE: ("logical_port", "ip", "mac", "timestamp")}) as replica:
            while self._southbound.copy_remote() == copy_remote:
                await asyncio.sleep(TICK_S)
                if not replica.synced:
                    continue
                served, known = self._chassis.forwarding.decision.answering, self._announcer.known
                state = replica.version, self._ports, served, known, [one.next_hops for one in self._uplinks.values()]
                if state != seen:
                    seen = state
                    self._distribute(list(_bindings(replica, self._ports)), served, known)
                for uplink in self._uplinks.values():
                    await self._tick(uplink, client)

    def _distribute(
        self, bindings: Sequence[_Binding], served: Collection[Announcement], known: Collection[Announcement]
    ) -> None:
        served_macs = {(address.localnet, address.mac) for address in served}
        routers = {Neighbor(vlan=address.vlan, address=address.address, mac=address.mac) for address in known}

        def is_own(port: _Port) -> bool:
            return not port.is_gateway_port or (port.source.localnet, port.source.mac) in served_macs

        for physnet, uplink in self._uplinks.items():
            here = [one for one in bindings if one.port.source.physnet == physnet and one.neighbor not in routers]
            uplink.follow(here)
            uplink.set_bindings([one for one in here if is_own(one.port)])

    async def _tick(self, uplink: _Uplink, client: Client) -> None:
        try:
            await uplink.probe()
            await uplink.correct(client)
        except (OSError, EOFError, TimeoutError, Unavailable, OvsdbError) as error:
            uplink.close()
            if str(error) != self._last_error:
                self._last_error = str(error)
                _log.info(NOT_CHECKED, extra={"error": self._last_error})


class _Uplink:
    """The bindings on one physical network."""

    def __init__(
        self, physnet: str, host: Host, chassis: Chassis, layout: Layout, announcer: Announcer, probes: UplinkProbes
    ) -> None:
        self._physnet = physnet
        self._bridge = layout.openflow_socket(host.bridge(physnet))
        self._chassis = chassis
        self._announcer = announcer
        self._probes = probes
        self._checks = NeighborChecks()
        self._bindings: dict[Neighbor, list[_Binding]] = {}
        self._followed: set[tuple[str, str]] = set()
        self._replies: AllReplies | None = None

    @property
    def next_hops(self) -> dict[Target, str]:
        """The MAC address at which each next hop is probed."""
        return {hop.subject.target: hop.mac for hop in self._probes.prober.hops.values()}

    def follow(self, bindings: Sequence[_Binding]) -> None:
        """Probe each next hop at the MAC address that OVN has learned last, also for the routers of other gateways."""
        hops = {hop.subject.target: hop for hop in self._probes.prober.hops.values()}
        of_hops = [(binding, hop) for binding in bindings if (hop := hops.get(_target(binding.neighbor)))]
        for binding, hop in sorted(of_hops, key=lambda pair: pair[0].at_ms):
            if (binding.uuid, binding.neighbor.mac) not in self._followed:
                hop.follow(binding.neighbor.mac)
        self._followed = {(binding.uuid, binding.neighbor.mac) for binding, _ in of_hops}
        self._probes.compared = hops.keys()

    def set_bindings(self, bindings: Sequence[_Binding]) -> None:
        """Set the bindings that this gateway is responsible for."""
        self._bindings = {}
        for binding in bindings:
            self._bindings.setdefault(binding.neighbor, []).append(binding)
        next_hops = self.next_hops
        unprobed = [neighbor for neighbor in self._bindings if next_hops.get(_target(neighbor)) != neighbor.mac]
        doubted = [neighbor for neighbor in unprobed if next_hops.get(_target(neighbor))]
        self._checks.set_neighbors(unprobed, time.monotonic(), doubted=doubted)
        self._probes.checks_neighbors = bool(unprobed)

    async def probe(self) -> None:
        """Read the replies, and send the requests that are due."""
        now_s = time.monotonic()
        if self._replies is not None:
            replies = ((reply.responder, reply.mac.hex(":")) for reply in self._replies.replies())
            senders = {Neighbor(vlan=target.vlan, address=target.address, mac=mac) for target, mac in replies}
            self._checks.note_replies(senders, now_s)
            if not self._checks.awaits_replies(now_s):
                self.close()
        if not self._chassis.forwarding.decision.may_probe:
            return
        if requests := self._checks.due(self._probes.spare_frames_per_s, now_s):
            self._replies = self._replies or AllReplies(self._chassis.bonds.link(self._physnet))
            await self._send(requests, self._replies.own)

    async def _send(self, requests: Sequence[Request], uplink_mac: bytes) -> None:
        async with Connection(self._bridge) as bridge:
            for one in requests:
                port = self._bindings[one.neighbor][0].port
                destination = BROADCAST if one.is_broadcast else _packed(one.neighbor.mac)
                frame = request(_target(one.neighbor), _packed(port.source.mac), destination, port.source.address)
                if not port.is_gateway_port:  # no switch may learn the MAC address that all hosts have
                    await bridge.send([(LOCAL, frame[:6] + uplink_mac + frame[12:])])
                elif patch := (await self._announcer.patches_to_send_from([port.source]))[0]:
                    await bridge.send([(patch, frame)])

    async def correct(self, client: Client) -> None:
        """Write the new MAC addresses of replaced neighbors, and delete the bindings of those that are gone."""
        replaced, next_hops = self._checks.replaced(), self.next_hops
        for hop in self._probes.prober.hops.values():
            target = hop.subject.target
            previous = Neighbor(vlan=target.vlan, address=target.address, mac=hop.replaced_mac)
            if previous in self._bindings:
                replaced[previous] = hop.mac
        gone = [
            neighbor
            for neighbor, has_answered in self._checks.gone(time.monotonic()).items()
            # A gateway whose switch port lacks a VLAN hears none of its machines.
            if _target(neighbor) not in next_hops and (has_answered or self._bindings[neighbor][0].port.is_gateway_port)
        ]
        if not replaced and not gone:
            return

        txn, now_ms = Transaction("ovenbird agent: stale MAC bindings"), round(1000 * time.time())
        for neighbor in (*replaced, *gone):
            for binding in self._bindings[neighbor]:
                as_read = [("_uuid", "==", binding.uuid), ("mac", "==", neighbor.mac)]
                if neighbor in replaced:
                    txn.update(TABLE, {"mac": replaced[neighbor], "timestamp": now_ms}, where=as_read)
                else:
                    txn.delete(TABLE, where=as_read)
        await client.transact(txn, timeout_s=WRITE_S)
        for neighbor, mac in replaced.items():
            _log.info(MOVED, extra={"address": neighbor.address, "before": neighbor.mac, "after": mac})
        for neighbor in gone:
            _log.info(GONE, extra={"address": neighbor.address, "mac": neighbor.mac})

    def close(self) -> None:
        """Stop reading replies."""
        if self._replies is not None:
            self._replies.close()
            self._replies = None


def _router_ports(rows: Collection[Row]) -> Iterator[tuple[str, _Port]]:
    localnets = {row["datapath"]: row for row in rows if row["type"] == "localnet"}
    by_name = {row["logical_port"]: row for row in rows}
    for switch_port in rows:
        localnet, port = localnets.get(switch_port["datapath"]), by_name.get(switch_port["options"].get("peer"))
        if localnet is None or port is None or OWNER not in port["external_ids"]:
            continue
        mac, *networks = min(port["mac"], default="").split() or [""]
        if address := next((network.partition("/")[0] for network in networks if "." in network), ""):
            name, vlan = localnet["options"].get("network_name", ""), localnet["tag"] or 0
            source = Announcement(localnet["logical_port"], name.removesuffix(VLAN_SUFFIX), vlan, mac.lower(), address)
            yield port["logical_port"], _Port(source=source, is_gateway_port=not name.endswith(VLAN_SUFFIX))


def _bindings(replica: Replica, ports: Mapping[str, _Port]) -> Iterator[_Binding]:
    for uuid, row in replica.table(TABLE).items():
        if (port := ports.get(row["logical_port"])) and _is_well_formed(row["ip"], row["mac"]):
            neighbor = Neighbor(vlan=port.source.vlan, address=row["ip"], mac=row["mac"])
            yield _Binding(uuid=uuid, neighbor=neighbor, port=port, at_ms=row["timestamp"])


@lru_cache(maxsize=4096)  # each router has a binding for the same next hop, and every change rereads them all
def _is_well_formed(address: str, mac: str) -> bool:
    """Return whether both have the form that ovn-controller writes. Any chassis can write any text to SB."""
    try:
        return str(ip_address(address)) == address and len(mac) == 17 and _packed(mac).hex(":") == mac
    except ValueError:
        return False


def _target(neighbor: Neighbor) -> Target:
    return Target(neighbor.address, neighbor.vlan)


def _packed(mac: str) -> bytes:
    return bytes.fromhex(mac.replace(":", ""))
