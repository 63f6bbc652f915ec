"""Reconciles this host's `Attachment` rows: creates, updates and removes workload interfaces, and reports their status.

The rows are the desired state. The record on disk and the ownership tags in Open vSwitch show what was created.
Deleting a row removes only the resources of that row. Nothing is removed while the database is unreachable.
"""

import asyncio
import json
import logging
import math
import re
import time
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.switch.database import view_of
from ovenbird.host.switch.link import give_to_userspace, has_interface, return_to_kernel
from ovenbird.host.workloads import namespace
from ovenbird.host.workloads.declared_port import DeclaredPorts, ObjectWatch
from ovenbird.host.workloads.interface import host_usage, responds_to_arp
from ovenbird.host.workloads.namespace import InterfaceState, Workload
from ovenbird.host.workloads.record import Record
from ovenbird.model.cluster import INTEGRATION_BRIDGE, Cluster
from ovenbird.model.errors import OvenbirdError, Refused
from ovenbird.model.layout import Layout
from ovenbird.model.names import NAME_PATTERN
from ovenbird.model.untrusted_json import read_object
from ovenbird.ovsdb import OvsdbError, Replica, Row, Transaction
from ovenbird.ovsdb.signal import Signal
from ovenbird.plan.chassis.attaching import why_not_interface
from ovenbird.plan.chassis.guests import BIND_GRACE_S, MAX_REPORTED
from ovenbird.plan.chassis.switch import Datapath
from ovenbird.plan.objects.port_settings import PortSettings
from ovenbird.process.task_health import task_health
from ovenbird.process.waiting import async_attempts, wait_event

ATTACHED = "attachment.attached"
DETACHED = "attachment.detached"
ATTACH_FAILED = "attachment.failed"

TABLES = {"Attachment": ("port", "node", "spec", "status")}
RETRY_S = 1.0
CHECK_S = 5.0
"""The interval for checking that the created resources still exist."""

SWITCH_S, POLL_S = 3.0, 0.02
NOT_IN_SWITCH = "Open vSwitch does not have its port yet"

_log = logging.getLogger(__name__)


class Attachments:
    """The attachments of one host."""

    def __init__(self, cluster: Cluster, node: str, chassis: Chassis, objects: ObjectWatch, layout: Layout) -> None:
        self._cluster = cluster
        self._node = node
        self._chassis = chassis
        self._client = objects.client
        self._path = layout.state_dir / "attachments.json"
        self._record = Record(self._path)
        self._script = layout.state_dir / "udhcpc.sh"  # Debian mounts /run with noexec
        self._rows: dict[str, Row] = {}
        """Port -> its row in the database. A write counts only once it appears here."""
        self._tasks: dict[str, tuple[str, asyncio.Task[None]]] = {}
        """Port -> (spec, the task that creates and maintains the attachment)."""
        self._declared_change = Signal()
        self._declared = DeclaredPorts(objects, self._rows.keys, cluster.underlay_mtu, self._declared_change.fire)
        self._failing_since_s: dict[str, float] = {}
        self.kept: tuple[str, ...] = ()
        """The ports that recreated databases lack. Reported, so that a restore does not take them for guests."""

    def unattached(self) -> tuple[str, ...]:
        """Return the first few ports that keep failing to attach, except those whose machine is powered off."""
        before_s = time.monotonic() - BIND_GRACE_S
        return tuple(sorted(port for port, since_s in self._failing_since_s.items() if since_s <= before_s))[
            :MAX_REPORTED
        ]

    async def run(self) -> None:
        """Reconcile the attachments until cancelled."""
        await self._chassis.settled.wait()
        self._record = Record.load(self._path)
        where = {"Attachment": [("node", "==", self._node)]}
        try:
            async with Replica(self._client, TABLES, where=where) as replica:
                version = 0
                await self._restore_without_database(replica)
                while True:
                    version = await _next_version(replica, version)
                    session = await self._client.session_after(None)
                    rows = dict(replica.table("Attachment"))
                    self._bind(session.server.cid or "", {row["port"] for row in rows.values()})
                    await self._reconcile(rows)
        finally:
            for _, task in self._tasks.values():
                task.cancel()
            self._tasks.clear()

    async def _restore_without_database(self, replica: Replica) -> None:
        """Until the rows arrive, recreate the recorded workloads that a copy of SB has bound to this host."""
        pending = {port: (made, self._record.settings(port)) for port, made in self._record.made.items()}
        while pending and not replica.synced:
            for port in sorted(pending.keys() & self._chassis.ports_in_copy):
                made, settings = pending[port]
                if settings is not None and made["type"] == "namespace":
                    workload = Workload(
                        port=port, type=made["type"], interface=made["interface"], settings=settings, dhcp=False
                    )
                    with suppress(OvenbirdError, OSError):
                        if (await self._attach_namespace(workload))["state"] == "attached":
                            del pending[port]
            with suppress(OvsdbError):
                await replica.wait_until(lambda _: replica.synced, timeout_s=RETRY_S)  # `ready` would not suspend

    def _bind(self, cluster_id: str, attached: Collection[str]) -> None:
        before, self.kept = self.kept, self._record.orphans(cluster_id, attached)
        if self.kept != before:
            self._chassis.news.set()
        self._record.bind_to_cluster(cluster_id, attached)

    async def _reconcile(self, rows: Mapping[str, Row]) -> None:
        wanted = {row["port"]: row for row in rows.values() if row["node"] == self._node}
        self._rows.clear()
        self._rows.update(wanted)
        unwanted = self._known_ports() - wanted.keys()
        for port in unwanted:
            with task_health.step(f"Port/{port} to be detached"):
                await self._detach(port)
        for port, row in wanted.items():
            spec, task = self._tasks.get(port, ("", None))
            if task is None or spec != row["spec"]:
                if task is not None:
                    await self._detach(port)
                self._tasks[port] = (row["spec"], asyncio.create_task(self._maintain(port), name=f"attachment {port}"))
        if unwanted:
            await self._declared.drop_detached()

    def _known_ports(self) -> set[str]:
        """Return the ports for which this agent or an earlier one created resources."""
        known = set(self._tasks) | set(self._record.made)
        if self._chassis.replica is not None:
            bridge = view_of(self._chassis.replica).bridges.get(INTEGRATION_BRIDGE)
            marks = [port.mark for port in bridge.ports.values()] if bridge else []
            known |= {mark.partition(":")[2] for mark in marks if mark.startswith("attachment:")}
        return known

    async def _maintain(self, port: str) -> None:
        """Create one attachment, report its status, and repair it whenever it breaks or its declaration changes."""
        while (row := self._rows.get(port)) is not None:
            version, pause_s = self._declared.version, RETRY_S
            # An unreachable database does not mean that the workload is broken.
            with suppress(OvsdbError):
                status = await self._attach(port, read_object(row["spec"]))
                await self._write_status(port, status)
                pause_s = CHECK_S if status["state"] == "attached" else RETRY_S
            if version == self._declared.version:
                await wait_event(self._declared_change, pause_s)

    async def _attach(self, port: str, spec: Mapping[str, Any]) -> dict[str, Any]:
        """Reconcile one attachment and return its status; fast if nothing changed. Raises `OvsdbError`."""
        try:
            if not re.fullmatch(NAME_PATTERN, port):
                raise Refused(f"{port!r} is not a valid port name", code="bad_name", subject=port)
            settings = await self._declared.settings(port)
            kind, dhcp = spec.get("type", "namespace"), spec.get("address", "dhcp") == "dhcp"
            interface = namespace.host_end(port) if kind == "namespace" else spec.get("interface", "")
            if kind == "namespace":
                workload = Workload(port=port, type=kind, interface=interface, settings=settings, dhcp=dhcp)
                status = await self._attach_namespace(workload)
            elif kind == "interface":
                await self._check_interface(port, interface)
                workload = Workload(port=port, type=kind, interface=interface, settings=settings)
                status = await self._attach_interface(workload)
            else:
                raise Refused(f"unknown attachment type {kind!r}", code="unknown_attachment_type", subject=port)
            # A pending interface attachment is waiting for its machine, which is not a failure.
            is_failing = status["state"] != "attached" and kind == "namespace"
        except (OvenbirdError, OSError, ValueError) as error:
            status = {"state": "failed", "address": "", "detail": str(error)}
            is_failing = not (isinstance(error, Refused) and error.code == "no_interface")
        if is_failing:
            self._failing_since_s.setdefault(port, time.monotonic())
        else:
            self._failing_since_s.pop(port, None)
        had = self._record.settings(port)
        return {**status, "settings": had.to_json()} if had else status

    async def _attach_interface(self, workload: Workload) -> dict[str, Any]:
        name, wanted = workload.interface, workload.settings
        self._record.add(workload.port, workload.type, name)
        if self._chassis.datapath is Datapath.NETDEV:
            await give_to_userspace(name)
        if why := await self._why_not_in_switch(workload):
            return _pending(f"interface {name}: {why}")
        had, address = self._record.settings(workload.port), wanted.address.partition("/")[0]
        # The machine configures its own address. It has adopted a new one once it answers ARP for it.
        moved = had and (had.network, had.mac, had.address) != (wanted.network, wanted.mac, wanted.address)
        if had and moved and not await responds_to_arp(name, address, wanted.mac):
            return _pending(_required_change(name, had, wanted), had.address)
        self._record.set_up(workload.port, wanted)
        return {"state": "attached", "address": address, "detail": name}

    async def _attach_namespace(self, workload: Workload) -> dict[str, Any]:
        port, detail = workload.port, f"namespace {workload.port}"
        ours = port in self._record.made
        if not namespace.is_namespace_complete(workload):
            if ours or not (namespace.NAMESPACES / port).exists():
                self._record.add(port, workload.type, workload.interface)
                self._record.set_up(port, None)
            await namespace.make_namespace(workload, ours=ours, is_userspace=self._chassis.datapath is Datapath.NETDEV)
        if why := await self._why_not_in_switch(workload):
            return _pending(f"{detail}: {why}")
        inside, had = await namespace.read_interface(port), self._record.settings(port)
        if not (inside.addresses and had == workload.settings):
            if why := await self._set_up(workload, inside, had):
                return _pending(f"{detail}: {why}", *inside.addresses[:1])
            inside = await namespace.read_interface(port)
        address = workload.settings.address
        shown = address if address in inside.addresses else inside.addresses[0]
        return {"state": "attached", "address": shown.partition("/")[0], "detail": detail}

    async def _set_up(self, workload: Workload, inside: InterfaceState, had: PortSettings | None) -> str:
        """Configure a namespace's interface as declared; return what is still missing, or ""."""
        port, wanted = workload.port, workload.settings
        has_address = wanted.address in inside.addresses and wanted.mac == inside.mac
        if had is None and has_address and await namespace.default_gateway(port) == wanted.gateway:
            self._record.set_up(port, wanted)  # the agent has exited before it recorded that
            return ""
        instead_of = next(iter(inside.addresses), "")
        if had is not None and had.address in inside.addresses:
            instead_of = had.address
        if had is not None and had != wanted:  # if this is interrupted, a return to the old settings is a change too
            self._record.set_up(port, replace(had, mtu=0))
        if had is not None or inside.mac != wanted.mac:  # the agent may have exited between creating and configuring it
            await namespace.change_link(workload, inside, had or wanted, self._script)
        await namespace.configure_address(workload, self._script, instead_of=instead_of)
        inside = await namespace.read_interface(port)
        if wanted.address not in inside.addresses:
            still = f"it has {instead_of}, but {wanted.address} is declared: " if instead_of else ""
            return f"{still}no DHCP response yet"
        # After a change, DHCP may offer the new address before the other new settings.
        if had is not None and (await namespace.default_gateway(port), inside.mtu) != (wanted.gateway, wanted.mtu):
            return f"has {wanted.address}; DHCP does not offer the declared gateway and MTU yet"
        self._record.set_up(port, wanted)
        return ""

    async def _why_not_in_switch(self, workload: Workload) -> str:
        """Request the workload's port and wait briefly for Open vSwitch; return why it is missing, or ""."""
        port = workload.switch_port()
        self._chassis.ports.attach(port)
        async for _ in async_attempts(SWITCH_S, POLL_S):
            if there := self._chassis.ports.has(port):
                break
        if not there or self._chassis.replica is None:
            return NOT_IN_SWITCH
        interfaces = self._chassis.replica.table("Interface").values()
        error = next((row["error"] for row in interfaces if row["name"] == port.name), None)
        return f"Open vSwitch cannot use it: {error}" if error else ""

    async def _check_interface(self, port: str, name: object) -> None:
        """Raise `Refused` if the interface does not exist or is already in use."""
        host = self._cluster.host(self._node)
        why = why_not_interface(name, host) if host is not None else ""
        if why or not isinstance(name, str):
            raise Refused(why, code="interface_taken", subject=port, hint="attach the workload's own interface")
        if not has_interface(name):
            raise Refused(f"interface {name!r} does not exist on {self._node}", code="no_interface", subject=port)
        used = next((each for each, made in self._record.made.items() if made["interface"] == name), "")
        if used not in ("", port):
            raise Refused(f"interface {name} is attached to port {used}", code="interface_taken", subject=port)
        if self._chassis.replica is not None:
            for bridge_name, bridge in view_of(self._chassis.replica).bridges.items():
                there = bridge.ports.get(name)
                if name == bridge_name or (there is not None and there.mark != namespace.mark_of(port)):
                    message = f"interface {name} is in use by bridge {bridge_name}"
                    raise Refused(message, code="interface_taken", subject=port)
        if not used and (why := await host_usage(name)):
            raise Refused(
                f"interface {name} is in use by the host {self._node}: it {why}",
                code="interface_taken",
                subject=port,
                hint="attach the workload's own interface, or remove that address or route first",
            )

    async def _detach(self, port: str) -> None:
        _, task = self._tasks.pop(port, ("", None))
        if task is not None:
            task.cancel()
            await asyncio.wait([task])
        self._failing_since_s.pop(port, None)
        made = self._record.made.get(port)
        self._chassis.ports.detach(namespace.mark_of(port))
        if made and made["type"] == "namespace":
            await namespace.remove_namespace(port, made["interface"])
        elif made:
            await return_to_kernel(made["interface"])
        self._record.remove(port)
        _log.info(DETACHED, extra={"port": port})

    async def _write_status(self, port: str, status: Mapping[str, Any]) -> None:
        """Write an attachment's status, unless the database already has it. Raises `OvsdbError`.

        The status is compared with the row, not with the last write, because an unconfirmed write may have failed.
        """
        row = self._rows.get(port)
        if row is None or read_object(row["status"]) == status:
            return
        txn = Transaction("ovenbird agent: attachment")
        txn.update("Attachment", {"status": json.dumps(status, sort_keys=True)}, uuid=row.uuid)
        await self._client.transact(txn, timeout_s=5)
        level = logging.WARNING if status["state"] == "failed" else logging.INFO
        event = ATTACH_FAILED if status["state"] == "failed" else ATTACHED
        if status["state"] != "pending":
            _log.log(level, event, extra={"port": port, **status})


async def _next_version(replica: Replica, version: int) -> int:
    """Wait for newer content from the connected server, even if no row differs: a recovery changes the cluster ID."""
    await replica.wait_until(lambda _: replica.synced and replica.version > version, timeout_s=math.inf)
    return replica.version


def _pending(detail: str, address: str = "") -> dict[str, Any]:
    """Return the status of an attachment that is being created or changed. Only the latter has an address."""
    return {"state": "pending", "address": address.partition("/")[0], "detail": detail}


def _required_change(interface: str, had: PortSettings, wanted: PortSettings) -> str:
    """Describe what the machine behind an interface must change."""
    takes = [f"the MAC address {wanted.mac}"] if had.mac != wanted.mac else []
    takes.append(f"the address {wanted.address}" + (f" with the gateway {wanted.gateway}" if wanted.gateway else ""))
    return (
        f"interface {interface}: its machine must use {' and '.join(takes)}: renew its DHCP lease, or configure "
        "it manually"
    )
