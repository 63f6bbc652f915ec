"""Advertises this gateway's addresses on routed physical networks by installing kernel routes for BIRD.

A route is added as soon as the flows show that its address is served here, and removed as soon as they do not. Routes
survive an agent restart: none is removed just because the state is not known yet. A route is never added while hosts
still send to the previous gateway. While all gateways are isolated, each advertises what it will serve afterwards.
"""

import asyncio
import json
import logging
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import Any

from ovenbird.host.bgp import links as routed_links
from ovenbird.host.bgp import route_table
from ovenbird.host.chassis.chassis import Chassis
from ovenbird.model.cluster import Bgp, provider_bridge
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.model.objects.kinds import Assigned, Declared
from ovenbird.model.objects.stored import stored_spec
from ovenbird.model.untrusted_json import read_object
from ovenbird.ovsdb import Client, Replica
from ovenbird.plan.bgp.routes import (
    AdvertisedRoute,
    RouteChanges,
    RoutedNetwork,
    advertised_routes,
    changes,
    filter_chains,
    routed_networks,
)
from ovenbird.plan.gateway_host.announcing.schedule import ServedAddresses
from ovenbird.process.atomic_file import write_atomically
from ovenbird.process.daemons import daemon
from ovenbird.process.system.ruleset import ManagedTable, RulesetMonitor
from ovenbird.process.waiting import wait_event

ROUTES_SET = "routed.set"
NOT_SET = "routed.not_set"
READY = "routed.ready"
POLL_S = 2.0
RETRY_S = 0.05
"""Retry interval while a route is being held back."""
LINKS_S = 0.2
UNSURE_S = 15.0
"""After the agent starts, existing routes are kept until the served addresses are known, but at most this long."""
_OBJECTS = {"Object": ("kind", "name", "spec", "assigned", "revision")}
_WHERE = {"Object": [("kind", "==", kind) for kind in ("ExternalNetwork", "Network", "Router")]}

_log = logging.getLogger(__name__)


class Routed:
    """The routes of one gateway."""

    def __init__(self, bgp: Bgp, chassis: Chassis, layout: Layout, client: Client) -> None:
        self._bgp = bgp
        self._filter = ManagedTable("ip", routed_links.NFT_TABLE)
        self._chassis = chassis
        self._layout = layout
        self._client = client
        self._served = ServedAddresses()
        self._woken = asyncio.Event()
        self._networks: tuple[RoutedNetwork, ...] = _remembered(layout.routed_networks)
        self._installed: frozenset[AdvertisedRoute] = frozenset()
        self._last_error = ""

    def set_served(self, served: ServedAddresses) -> None:
        """Update the addresses that this host serves."""
        self._served = served
        self._woken.set()

    async def run(self) -> None:
        """Maintain the routes and their prerequisites until cancelled."""
        await self._chassis.settled.wait()
        async with asyncio.TaskGroup() as group:
            group.create_task(self._watch_networks())
            group.create_task(self._keep_links())
            group.create_task(self._keep_routes())

    # Declared networks.

    async def _watch_networks(self) -> None:
        async with Replica(self._client, _OBJECTS, where=_WHERE) as replica:
            async for _ in replica.changes():
                declared = [_declared(row) for row in replica.table("Object").values()]
                found = routed_networks([each for each in declared if each is not None], self._bgp.physnets)
                if found != self._networks:
                    self._networks = found
                    _remember(self._layout.routed_networks, found)
                    self._woken.set()

    # Links.

    async def _keep_links(self) -> None:
        """Configure the bridges' internal ports: immediately when ovs-vswitchd recreates them, and periodically."""
        seen: tuple[object, ...] = ()
        checked_s = 0.0
        with RulesetMonitor() as changes:
            while True:
                process, hosts = daemon.find(self._chassis.vswitchd_spec), self._chassis.cluster.hosts
                now = (self._networks, hosts, process, *map(_index, self._bgp.physnets))
                if now != seen or time.monotonic() - checked_s >= POLL_S:
                    done = await self._try(self._ready_links, first=now != seen, is_filtered=not changes.has_changed())
                    if done and now != seen:
                        _log.info(READY, extra={"physnets": list(self._bgp.physnets)})
                        self._woken.set()
                    seen, checked_s = (now if done else ()), time.monotonic()
                await asyncio.sleep(LINKS_S)

    async def _ready_links(self, *, first: bool, is_filtered: bool) -> None:
        physnets = self._bgp.physnets
        by_physnet: dict[str, set[str]] = {physnet: set() for physnet in physnets}
        for network in self._networks:
            by_physnet[network.physnet].add(network.gateway)
        await routed_links.ensure_sysctls(physnets, [each.address for each in self._bgp.neighbors])
        await routed_links.ensure_rules(physnets, self._networks)
        await routed_links.ensure_addresses(by_physnet)
        if first or not is_filtered:
            addresses = sorted({one for host in self._chassis.cluster.hosts for one in (host.address, host.endpoint)})
            await self._filter.ensure(filter_chains(self._bgp.physnets, addresses))
        if first:
            await routed_links.ensure_flows(self._layout, physnets)

    # Routes.

    async def _keep_routes(self) -> None:
        began_s = time.monotonic()
        checked_s = -POLL_S
        while True:
            self._woken.clear()
            if time.monotonic() - checked_s >= POLL_S and await self._try(self._read):
                checked_s = time.monotonic()
            wanted, waits = self._wanted(time.monotonic() - began_s)
            needed = changes(wanted, self._installed)
            if needed != RouteChanges() and not await self._try(self._change, needed=needed, wanted=wanted):
                checked_s, waits = -POLL_S, True
            await wait_event(self._woken, RETRY_S if waits else POLL_S)

    def _wanted(self, running_s: float) -> tuple[frozenset[AdvertisedRoute], bool]:
        """Return the desired routes, and whether others are being held back and need a check soon."""
        decision = self._chassis.forwarding.decision
        if decision.rules.is_blocked:
            return frozenset(), False
        if not self._served.is_known and running_s < UNSURE_S:
            return self._installed, False
        routes = advertised_routes(self._served.addresses, self._networks)
        if routes <= self._installed or decision.may_announce:
            return routes, False
        return routes & self._installed, True

    async def _read(self) -> None:
        self._installed = await route_table.read_routes()

    async def _change(self, needed: RouteChanges, wanted: frozenset[AdvertisedRoute]) -> None:
        began_s = time.monotonic()
        await route_table.change_routes(needed)
        new, gone = len(wanted - self._installed), len(self._installed - wanted)
        self._installed = wanted
        took_ms = round(1000 * (time.monotonic() - began_s))
        _log.info(ROUTES_SET, extra={"new": new, "gone": gone, "routes": len(wanted), "took_ms": took_ms})

    async def _try(self, act: Callable[..., Awaitable[None]], **options: Any) -> bool:
        """Run a kernel or Open vSwitch operation and return whether it succeeded. Each error is logged only once."""
        try:
            await act(**options)
        except (OvenbirdError, OSError, ValueError) as error:
            if str(error) != self._last_error:
                self._last_error = str(error)
                _log.warning(NOT_SET, extra={"error": self._last_error})
            return False
        self._last_error = ""
        return True


def _index(physnet: str) -> str:
    """Return the index of a bridge's internal port, which changes when it is recreated; "" if it does not exist."""
    try:
        return daemon.read_small_file(f"/sys/class/net/{provider_bridge(physnet)}/ifindex")
    except OSError:
        return ""


def _declared(row: Any) -> Declared | None:
    """Parse a stored object. Return None if it is unreadable, which is reported elsewhere."""
    try:
        assigned = read_object(row["assigned"])
        others = tuple(assigned.pop("others", ()))
        spec = stored_spec(row["kind"], row["spec"])
        return Declared(
            kind=row["kind"],
            name=row["name"],
            spec=spec,
            assigned=Assigned(**assigned, others=others),
            revision=row["revision"],
        )
    except ValueError, TypeError, KeyError:
        return None


def _remember(file: Path, networks: tuple[RoutedNetwork, ...]) -> None:
    with suppress(OSError):
        write_atomically(file, json.dumps([asdict(each) for each in networks]))


def _remembered(file: Path) -> tuple[RoutedNetwork, ...]:
    try:
        stored = json.loads(file.read_text())
        return tuple(RoutedNetwork(**{**each, "behind": tuple(map(tuple, each["behind"]))}) for each in stored)
    except OSError, ValueError, TypeError, KeyError:
        return ()
