"""Tells upstream what this gateway carries, where it shares no layer 2 with it: by routes of the kernel.

As soon as the flows say that an address is carried here its route is there, and BIRD tells the neighbors; as soon as
it is not, the route goes. What is known of it is kept when this agent starts anew: no route is taken away because
nobody could be asked yet. It must never add a route while others still send to the gateway that carried before.
"""

from __future__ import annotations

import asyncio
import json
import logging
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import Any

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.gateway import routed_links
from ovenbird.model.cluster import Bgp, Cluster
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.model.objects import KINDS, Assigned, Declared
from ovenbird.model.untrusted_json import read_object
from ovenbird.ovsdb import Client, Replica
from ovenbird.plan.host.announcing import ServedAddresses
from ovenbird.plan.host.routed import (
    AdvertisedRoute,
    RoutedNetwork,
    advertised_routes,
    changes,
    filter_chains,
    routed_networks,
)
from ovenbird.plan.host.switch import provider_bridge
from ovenbird.process import daemon
from ovenbird.process.ruleset import ManagedTable, RulesetMonitor

ROUTES_SET = "routed.set"
NOT_SET = "routed.not_set"
READY = "routed.ready"
POLL_S = 2.0
RETRY_S = 0.05
"""While something is not to be told yet."""
LINKS_S = 0.2
UNSURE_S = 15.0
"""After this agent's start: what is there stays until it is known what is carried, but no longer than this."""
_OBJECTS = {"Object": ("kind", "name", "spec", "assigned", "revision")}
_WHERE = {"Object": [("kind", "==", kind) for kind in ("ExternalNetwork", "Network", "Router")]}

_log = logging.getLogger(__name__)


class Routed:
    """The routes of one gateway."""

    def __init__(
        self,
        bgp: Bgp,
        cluster: Cluster,
        chassis: Chassis,
        layout: Layout,
        client: Client,
        *,
        may_add: Callable[[], bool],
        is_silent: Callable[[], bool],
    ) -> None:
        """`may_add`: whether what is new may be told; `is_silent`: whether nothing may be told at all."""
        self._bgp = bgp
        self._filter_chains = filter_chains(bgp.physnets, [host.address for host in cluster.hosts])
        self._filter = ManagedTable("ip", routed_links.NFT_TABLE)
        self._chassis = chassis
        self._layout = layout
        self._client = client
        self._may_add = may_add
        self._is_blocked = is_silent
        self._served = ServedAddresses()
        self._woken = asyncio.Event()
        self._networks: tuple[RoutedNetwork, ...] = _remembered(layout.routed_networks)
        self._installed: frozenset[AdvertisedRoute] = frozenset()
        self._last_error = ""

    def set_served(self, held: ServedAddresses) -> None:
        """Take in what is carried from now on."""
        self._served = held
        self._woken.set()

    async def run(self) -> None:
        """Keep the routes, and what they need, until cancelled."""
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
        """Have the bridges' ports ready: at once when ovs-vswitchd has made them anew, and else now and then."""
        seen: tuple[object, ...] = ()
        looked_s = 0.0
        with RulesetMonitor() as news:
            while True:
                now = (self._networks, daemon.find(self._chassis.vswitchd_spec), *map(_index, self._bgp.physnets))
                if now != seen or time.monotonic() - looked_s >= POLL_S:
                    done = await self._try(self._ready_links, first=now != seen, is_filtered=not news.has_changed())
                    if done and now != seen:
                        _log.info(READY, extra={"physnets": list(self._bgp.physnets)})
                        self._woken.set()
                    seen, looked_s = (now if done else ()), time.monotonic()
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
            await self._filter.ensure(self._filter_chains)
        if first:
            await routed_links.ensure_flows(self._layout, physnets)

    # Routes.

    async def _keep_routes(self) -> None:
        began_s = time.monotonic()
        looked_s = -POLL_S
        while True:
            self._woken.clear()
            if time.monotonic() - looked_s >= POLL_S and await self._try(self._read):
                looked_s = time.monotonic()
            wanted, waits = self._wanted(time.monotonic() - began_s)
            lines = changes(wanted, self._installed)
            if lines and not await self._try(self._change, lines=lines, wanted=wanted):
                looked_s, waits = -POLL_S, True
            with suppress(TimeoutError):
                async with asyncio.timeout(RETRY_S if waits else POLL_S):
                    await self._woken.wait()

    def _wanted(self, running_s: float) -> tuple[frozenset[AdvertisedRoute], bool]:
        """Return the routes to have, and whether there are more that are to be looked at again soon."""
        if self._is_blocked():
            return frozenset(), False
        if not self._served.is_known and running_s < UNSURE_S:
            return self._installed, False
        routes = advertised_routes(self._served.addresses, self._networks)
        if routes <= self._installed or self._may_add():
            return routes, False
        return routes & self._installed, True

    async def _read(self) -> None:
        self._installed = await routed_links.read_routes()

    async def _change(self, lines: tuple[str, ...], wanted: frozenset[AdvertisedRoute]) -> None:
        began_s = time.monotonic()
        await routed_links.change_routes(lines)
        new, gone = len(wanted - self._installed), len(self._installed - wanted)
        self._installed = wanted
        took_ms = round(1000 * (time.monotonic() - began_s))
        _log.info(ROUTES_SET, extra={"new": new, "gone": gone, "routes": len(wanted), "took_ms": took_ms})

    async def _try(self, act: Callable[..., Awaitable[None]], **options: Any) -> bool:
        """Do something of the kernel's or Open vSwitch's; what fails is told once, and done again later."""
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
    """Return the number of a bridge's port, another one each time that it is made; "" while there is none."""
    try:
        return daemon.read_small_file(f"/sys/class/net/{provider_bridge(physnet)}/ifindex")
    except OSError:
        return ""


def _declared(row: Any) -> Declared | None:
    """Return a stored object; None for one that cannot be read, which others tell of."""
    try:
        assigned = read_object(row["assigned"])
        others = tuple(assigned.pop("others", ()))
        spec = KINDS[row["kind"]].model_validate_json(row["spec"])
        return Declared(
            kind=row["kind"],
            name=row["name"],
            spec=spec,
            assigned=Assigned(**assigned, others=others),
            revision=row["revision"],
        )
    except (ValueError, TypeError, KeyError):
        return None


def _remember(file: Path, networks: tuple[RoutedNetwork, ...]) -> None:
    with suppress(OSError):
        file.parent.mkdir(parents=True, exist_ok=True)
        new = file.with_suffix(".new")
        new.write_text(json.dumps([asdict(each) for each in networks]), encoding="utf-8")
        new.replace(file)


def _remembered(file: Path) -> tuple[RoutedNetwork, ...]:
    try:
        stored = json.loads(file.read_text(encoding="utf-8"))
        return tuple(RoutedNetwork(**{**each, "behind": tuple(map(tuple, each["behind"]))}) for each in stored)
    except (OSError, ValueError, TypeError, KeyError):
        return ()
