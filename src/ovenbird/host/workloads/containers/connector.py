"""Connects and disconnects containers, and keeps their ports in br-int for as long as their interfaces exist.

A port that this host has had before is also connected while the databases are unreachable, because engines try only
once at boot. It is added to br-int only when SB shows that no other host has taken it meanwhile.
"""

import asyncio
import logging
import math
import os
import secrets
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple
from weakref import WeakValueDictionary

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.switch.database import view_of
from ovenbird.host.switch.link import give_to_userspace, has_interface, return_to_kernel, watch_links
from ovenbird.host.workloads.containers.holders import local_holder, remote_holder
from ovenbird.host.workloads.containers.records import MARK, Link, Records
from ovenbird.host.workloads.declared_port import read_port
from ovenbird.host.workloads.interface import is_admin_up
from ovenbird.host.workloads.unbound_guests import INSTALLED
from ovenbird.host.workloads.veth import Veth, delete_veth
from ovenbird.model.cluster import INTEGRATION_BRIDGE, Host
from ovenbird.model.errors import OvenbirdError, Refused, Timeout, Unavailable, UserError
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Client, NotConnected, OvsdbError
from ovenbird.plan.chassis.switch import Datapath, PortView
from ovenbird.plan.workloads.containers import (
    ContainerRequest,
    ContainerSettings,
    check_expectations,
    check_names,
    container_settings,
    in_use,
)
from ovenbird.process.agent_state import repair_pause
from ovenbird.process.command import CommandFailed
from ovenbird.process.tasks import first_of
from ovenbird.process.waiting import async_attempts, wait_event

CONNECTED, DISCONNECTED = "container.connected", "container.disconnected"
NOT_CONNECTED = "container.not_connected"

DATABASES_S = 10.0
"""How long a database is awaited. For a port that this host has had, it counts from the agent's start."""
RELEASE_S = 3.0
"""How long a workload that has just stopped may still have its port."""
FORWARD_S = 30.0
HANDOVER_S = 60.0
"""An interface that its engine has left on the host for this long is deleted."""
POLL_S, RETRY_S = 0.02, 1.0

_log = logging.getLogger(__name__)


class Connection(NamedTuple):
    """The result of connecting a container."""

    link: Link
    is_forwarding: bool


class Connector:
    """The containers of one chassis."""

    def __init__(self, host: Host, chassis: Chassis, layout: Layout, declared: Client, southbound: Client) -> None:
        self._host = host
        self._chassis = chassis
        self._declared = declared
        self._southbound = southbound
        self._links = Records(Link, layout.container_links)
        self._known = Records(ContainerSettings, layout.container_ports)
        self._locks = WeakValueDictionary[str, asyncio.Lock]()
        self._prepared_s: dict[str, float] = {}
        """By port: when an interface was prepared that its engine has not taken yet."""
        self._started_s = time.monotonic()
        self._changed = asyncio.Event()

    @property
    def refused(self) -> dict[str, str]:
        """Port -> why its container, which started without the databases, gets no network."""
        return {link.port: link.refusal for link in self._links.values() if link.refusal}

    def link_of(self, owner: str) -> Link | None:
        """Return the link of an engine's endpoint."""
        return next((link for link in self._links.values() if link.owner == owner), None)

    async def connect(self, request: ContainerRequest, namespace: Path) -> Connection:
        """Connect a namespace to a port, unless it is already. A failure leaves nothing behind."""
        with _opened(namespace) as (stable, owner):
            return await self._connect(request, owner, stable)

    async def prepare(self, request: ContainerRequest, owner: str) -> Connection:
        """Like `connect`, for an engine that moves the interface into the namespace and adds the addresses itself."""
        return await self._connect(request, owner, None)

    async def disconnect(self, port: str, namespace: Path) -> None:
        """Disconnect a namespace from a port. It is no error if it is not connected, or is gone."""
        if namespace.exists():
            with _opened(namespace) as (_, owner):
                await self.release(port, owner)

    async def release(self, port: str, owner: str) -> None:
        """Delete a port's link if it has this owner."""
        async with self._lock(port):
            if (link := self._links.get(port)) and link.owner == owner:
                await self._remove(link)

    def _lock(self, port: str) -> asyncio.Lock:
        return self._locks.setdefault(port, asyncio.Lock())

    async def _connect(self, request: ContainerRequest, owner: str, namespace: Path | None) -> Connection:
        check_names(request)
        try:
            async with self._lock(request.port):
                await self._maintain(request.port)
                link = self._links.get(request.port)
                if link and link.owner == owner and is_admin_up(link.host_end) and not link.refusal:
                    return await self._repeat(request, link)
                return await self._connect_anew(request, owner, namespace)
        finally:
            self._changed.set()  # `_follow` skips a port that is locked

    async def _repeat(self, request: ContainerRequest, link: Link) -> Connection:
        check_expectations(request, link.settings)
        if not link.is_handed_over and link.inner != request.interface:
            raise in_use(request.port, f"by the interface {link.inner} of this namespace")
        return Connection(link, await self._await_forwarding(link))

    async def _connect_anew(self, request: ContainerRequest, owner: str, namespace: Path | None) -> Connection:
        await self._require_free_here(request.port, owner)
        settings, may_plug = await self._settings(request)
        name = f"{request.port[:8]}-{secrets.token_hex(2)}"  # the userspace datapath does not reopen a name
        link = Link(
            port=request.port,
            owner=owner,
            host_end=f"c-{name}",
            inner=request.interface if namespace else f"d-{name}",
            settings=settings,
            is_handed_over=namespace is None,
        )
        try:
            return await self._establish(link, namespace, may_plug=may_plug)
        except Exception:
            await self._remove(link)
            raise

    async def _require_free_here(self, port: str, owner: str) -> None:
        async for _ in async_attempts(RELEASE_S, POLL_S):
            link = self._links.get(port)
            if link and (link.owner == owner or self._is_leftover(link)):
                await self._remove(link)
            holder = self._links[port].host_end if port in self._links else local_holder(self._chassis, port)
            if not holder:
                return
        raise in_use(port, f"on this host, by the interface {holder}")

    async def _settings(self, request: ContainerRequest) -> tuple[ContainerSettings, bool]:
        """Return a port's settings, and whether the databases have confirmed that this host may have it."""
        known = self._known.get(request.port)
        until_s = DATABASES_S + (self._started_s if known else time.monotonic())
        try:
            while time.monotonic() < until_s:
                with suppress(OvsdbError):  # the databases may be starting or failing over
                    return await self._confirmed_settings(request), True
                await asyncio.sleep(5 * POLL_S)
            return await self._confirmed_settings(request), True
        except OvsdbError as error:
            if known is None:
                message = f"Port/{request.port} cannot be read, because this host does not reach the databases"
                hint = "run `ovenbird status` on a central host; only ports that this host has had work without them"
                raise Unavailable(message, code="store_unavailable", evidence=str(error), hint=hint) from None
            check_expectations(request, known)
            return known, False

    async def _confirmed_settings(self, request: ContainerRequest) -> ContainerSettings:
        if not (self._declared.connected and self._southbound.connected):
            raise NotConnected("no connection to a database")
        port, view = request.port, await read_port(self._declared, request.port)
        try:
            settings = container_settings(request, view, self._host, self._chassis.cluster.underlay_mtu)
        except OvenbirdError:
            self._known.pop(port, None)
            raise
        check_expectations(request, settings)
        async for _ in async_attempts(RELEASE_S, 10 * POLL_S):
            if not (holder := await remote_holder(self._chassis, self._southbound, port)):
                return settings
        self._known.pop(port, None)
        raise in_use(port, f"on {holder}")

    async def _establish(self, link: Link, namespace: Path | None, *, may_plug: bool) -> Connection:
        self._links[link.port] = link
        veth = Veth(host_end=link.host_end, inner=link.inner, namespace=namespace)
        try:
            await veth.create(link.settings.link, is_userspace=self._chassis.datapath is Datapath.NETDEV)
            for address, gateway in link.settings.addresses.items() if namespace else ():
                await veth.add_address(address, gateway)
            if not may_plug:
                await give_to_userspace(link.host_end)  # outside br-int, it would reach the host's own services
            await veth.set_up()
        except CommandFailed as error:
            hint = f"check that it is a network namespace, has no {link.inner} yet, and allows the port's IP versions"
            message = f"the namespace cannot be given the interface of Port/{link.port}"
            raise UserError(message, code="bad_namespace", evidence=error.evidence, hint=hint) from None
        if may_plug:
            self._chassis.ports.attach(link.switch_port)
        is_forwarding = await self._await_forwarding(link)
        if not is_forwarding and link.port not in self._known:
            raise _not_forwarding(link.port)
        with suppress(OSError):  # a full disk must not keep a container from starting
            self._known[link.port] = link.settings
        if link.is_handed_over:
            self._prepared_s[link.port] = time.monotonic()
        _log.info(CONNECTED, extra={"port": link.port, "interface": link.host_end, "is_forwarding": is_forwarding})
        return Connection(link, is_forwarding)

    async def _await_forwarding(self, link: Link) -> bool:
        """Wait until ovn-controller has installed the flows of a link that has been added to br-int."""
        async for _ in async_attempts(FORWARD_S if self._is_plugged(link) else 0, POLL_S):
            if (port := self._switch_ports().get(link.host_end)) and INSTALLED in port.interface_ids:
                return True
        return False

    def _is_plugged(self, link: Link) -> bool:
        return link.switch_port.mark in self._chassis.ports.attached

    def _switch_ports(self) -> Mapping[str, PortView]:
        replica = self._chassis.replica
        bridge = view_of(replica).bridges.get(INTEGRATION_BRIDGE) if replica is not None else None
        return bridge.ports if bridge else {}

    async def _remove(self, link: Link) -> None:
        await self._unplug(link.host_end)
        await delete_veth(link.host_end)
        await return_to_kernel(link.host_end)
        for by_port in (self._links, self._prepared_s):
            by_port.pop(link.port, None)
        _log.info(DISCONNECTED, extra={"port": link.port, "interface": link.host_end})

    async def _unplug(self, interface: str) -> None:
        ports = self._chassis.ports
        ports.detach(MARK + interface)
        is_running = self._chassis.settled.is_set() and not repair_pause.is_active
        async for _ in async_attempts(RELEASE_S if is_running else 0, POLL_S):
            if is_running and interface not in self._switch_ports():
                ports.absent.discard(MARK + interface)  # no name is used twice
                return

    def _is_leftover(self, link: Link) -> bool:
        """Return whether a link is incomplete or gone, or its engine has not taken it or has given it back."""
        if not is_admin_up(link.host_end):
            return not has_interface(link.host_end) or not self._is_plugged(link)
        is_late = time.monotonic() - self._prepared_s.get(link.port, -math.inf) > HANDOVER_S
        return link.is_handed_over and has_interface(link.inner) and is_late

    async def run(self) -> None:
        """Follow the containers' interfaces until cancelled."""
        await first_of(watch_links(self._changed), self._follow())

    async def _follow(self) -> None:
        await self._chassis.settled.wait()
        own = {link.host_end for link in self._links.values()}
        for name, there in self._switch_ports().items():
            if there.mark.startswith(MARK) and name not in own:  # from before a reboot
                self._chassis.ports.detach(there.mark)
        while True:
            self._changed.clear()
            for port in list(self._links):
                if not (lock := self._lock(port)).locked():
                    async with lock:
                        await self._maintain(port)
            is_due = self._prepared_s or any(map(self._is_waiting, self._links.values()))
            await wait_event(self._changed, RETRY_S if is_due else None)

    def _is_waiting(self, link: Link) -> bool:
        return not self._is_plugged(link) and not link.refusal

    async def _maintain(self, port: str) -> None:
        if (link := self._links.get(port)) is None:
            return
        if link.host_end in self._switch_ports():
            self._chassis.ports.attach(link.switch_port)  # an earlier agent may have added it
        if not has_interface(link.inner):
            self._prepared_s.pop(port, None)
        if self._is_leftover(link):
            await self._remove(link)
        elif self._is_waiting(link):
            await self._plug_late(link)

    async def _plug_late(self, link: Link) -> None:
        """Add a link to br-int once its port is confirmed. A refusal is final, or it would win the port's next move."""
        old = link.settings.link
        request = ContainerRequest(port=link.port, network=old.network, mac=old.mac, addresses=(old.address,))
        try:
            if link.port not in self._chassis.ports_in_copy:
                settings = await self._confirmed_settings(request)
                with suppress(OSError):
                    self._known[link.port] = settings
            if self._chassis.datapath is not Datapath.NETDEV:
                await return_to_kernel(link.host_end)
            self._chassis.ports.attach(link.switch_port)
        except OvsdbError:
            pass
        except OvenbirdError as error:
            why = error.message.replace(";", ",")
            refusal = f"its container started without the databases, but {why}; restart or stop it"
            with suppress(OSError):  # it is then refused again
                self._links[link.port] = replace(link, refusal=refusal)
            self._chassis.news.set()
            _log.warning(NOT_CONNECTED, extra={"port": link.port, "error": error.message})


@contextmanager
def _opened(namespace: Path) -> Iterator[tuple[Path, str]]:
    """Yield a path that keeps its meaning even if the namespace's process exits, and the namespace's identity."""
    try:
        descriptor = os.open(namespace, os.O_RDONLY | os.O_NONBLOCK)
    except (OSError, ValueError) as error:
        hint = "give a path such as /run/netns/NAME or /proc/PID/ns/net"
        raise UserError(f"the namespace cannot be opened: {error}", code="bad_namespace", hint=hint) from None
    try:
        found, own = os.fstat(descriptor), Path("/proc/self/ns/net").stat()
        if found.st_dev != own.st_dev:
            hint = "create one with `ip netns add NAME`, and give /run/netns/NAME"
            raise UserError(f"{namespace} is not a namespace", code="bad_namespace", hint=hint)
        if found.st_ino == own.st_ino:
            hint = "give the container a network namespace of its own"
            raise Refused(f"{namespace} is the host's own namespace", code="bad_namespace", hint=hint)
        yield Path(f"/proc/{os.getpid()}/fd/{descriptor}"), f"net:[{found.st_ino}]"
    finally:
        os.close(descriptor)


def _not_forwarding(port: str) -> Timeout:
    cause = "repairs are paused" if repair_pause.is_active else "ovn-controller has not installed its flows"
    message = f"Port/{port} does not forward after {FORWARD_S:g} s: {cause}"
    return Timeout(message, code="not_attached", hint="nothing was left connected; see `ovenbird status`")
