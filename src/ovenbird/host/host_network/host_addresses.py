"""Keeps the host's IP addresses on the bridges to which their interfaces were added.

The host's IP stack receives nothing on an Open vSwitch port. This affects every uplink that has addresses. With the
userspace datapath it also affects the interface with the host's cluster address, which is added to `br-phy` unless it
is an uplink, and those in a separate tunnel network. Such an interface becomes a port only through an `AddressMove`.
"""

import asyncio
import json
import logging
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from functools import lru_cache
from pathlib import Path

from ovenbird.host.host_network import link_services
from ovenbird.host.host_network.move import AddressMove, Moved, permanent_config
from ovenbird.host.host_network.rollback import moves_dir
from ovenbird.host.switch.link import has_interface, watch_ip_config
from ovenbird.host.switch.underlay import Underlay, own_interface, read_underlay, write_underlay
from ovenbird.install.firewall import check_host
from ovenbird.model.cluster import UNDERLAY_BRIDGE, Cluster, Host, tunnel_bridge
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.model.reports.facts import CheckResult, State
from ovenbird.plan.chassis import links as plan
from ovenbird.plan.chassis.evidence import MOVE
from ovenbird.plan.chassis.links import (
    Config,
    KernelState,
    addresses_of,
    config_of,
    configured_addresses,
    has_address,
    uses_ra,
)
from ovenbird.plan.chassis.switch import (
    Datapath,
    SwitchView,
    WantedBridge,
    WantedPort,
    WantedSwitch,
    wanted_switch,
    wanted_tunnel_bridge,
)
from ovenbird.plan.firewall.findings import Severity
from ovenbird.process.atomic_file import write_atomically
from ovenbird.process.daemons import unit
from ovenbird.process.system.abandoned_moves import OWN_UPLINK, AbandonedMove, read_abandoned_move
from ovenbird.process.system.addresses import is_local
from ovenbird.process.system.links import find_obstacles, has_addresses, read_state
from ovenbird.process.task_health import task_health
from ovenbird.process.waiting import wait_event

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class LastMove:
    """The configuration to wait for at the next boot."""

    bridge: str = ""
    slots: Sequence[str] = ()
    uses_ra: bool = False

    def is_complete(self, config: Config) -> bool:
        """Return whether the interface has all of its recorded configuration again."""
        return {item.slot for item in config}.issuperset(self.slots)


def last_move(layout: Layout, interface: str) -> LastMove | None:
    """Return the last move of an interface, if there was one."""
    try:
        return LastMove(**json.loads(layout.last_move_file(interface).read_text()))
    except FileNotFoundError, ValueError:
        return None


def forget_move(layout: Layout, interface: str) -> None:
    """Delete the record of an interface."""
    layout.last_move_file(interface).unlink(missing_ok=True)
    remembered = layout.state_dir / "underlay.json"
    if (known := read_underlay(remembered)) and known.interface == interface:
        remembered.unlink()


def remember_move(layout: Layout, interface: str, moved: Moved, *, mtu: int) -> None:
    """Record a move. A move of the host's cluster address is also recorded in `underlay.json`."""
    config = plan.movable(permanent_config(moved))
    last = LastMove(bridge=moved.bridge, slots=[item.slot for item in config], uses_ra=moved.uses_ra)
    if last != last_move(layout, interface):
        write_atomically(layout.last_move_file(interface), json.dumps(asdict(last)))
    if moved.own_address:
        simple = (item.words for item in config if item.kind == plan.ROUTE and " nexthop " not in item.words)
        routes = tuple(words.replace(f" dev {plan.LINK}", "") for words in simple if plan.LINK in words)
        addresses = plan.addresses_of(config)
        known = Underlay(
            interface=interface, mac=moved.mac, mtu=mtu, addresses=addresses, routes=routes, home=moved.bridge
        )
        write_underlay(known, layout.state_dir / "underlay.json")


UPLINK_GIVEN_UP = "uplink.given_up"
NOT_ASSERTED = "underlay.not_asserted"

COMPLETE_S = 10.0
"""How long to wait for the network manager to finish, and to configure all that the interface had at its last move."""
ANY_ADDRESS_S = 60.0
"""How long to wait for the first address of an uplink that had one before. After that, it is treated as having none."""
QUIET_S, QUIET_TRIES = 0.5, 4
"""A network manager fails if the address vanishes before it has added the routes."""
BUSY_POLL_S, IDLE_POLL_S = 0.25, 2.0


@lru_cache(maxsize=16)
def _failure_files(layout: Layout, bridges: tuple[str, ...], *, is_own: bool, in_userspace: bool) -> Mapping[str, Path]:
    found = {bridge: layout.state_dir / (OWN_UPLINK if is_own else f"{bridge}-given-up.json") for bridge in bridges}
    if is_own and in_userspace:
        found[UNDERLAY_BRIDGE] = layout.state_dir / f"{UNDERLAY_BRIDGE}-given-up.json"
    return found


def _tunnel_addresses(cluster: Cluster) -> set[str]:
    return {host.tunnel_address for host in cluster.hosts if host.is_chassis and host.tunnel_address}


class HostAddresses:
    """The addresses of one chassis host. `own` is the interface with the cluster address, if that must move."""

    def __init__(self, cluster: Cluster, host: Host, layout: Layout, datapath: Datapath, own: str) -> None:
        self.own = own
        self.cluster = cluster
        self._host = host
        self._layout = layout
        self._datapath = datapath
        self._in_userspace = datapath is Datapath.NETDEV
        self._moves = {name: self._move_of(name) for name in (own, *host.uplinks.values()) if name}
        self._addressed = {own} if own else set()
        """The interfaces that have addresses, or are expected to."""
        self._in_tunnel_network: set[str] = set()
        """With the userspace datapath: the interfaces that get a `tunnel_bridge`."""
        self._remotes: Collection[str] = ()
        self._ports: set[str] = set()
        """The ports of all bridges, as last seen."""
        self._began_s = time.monotonic()
        self._addressed_s: dict[str, float] = {}
        """When each interface was first seen with its address."""
        self._lock = asyncio.Lock()
        self._changed = asyncio.Event()
        self._is_stale = True
        """Whether a bridge may have lost routes."""
        self._logged: set[AbandonedMove] = set()

    @classmethod
    async def prepare(cls, cluster: Cluster, host: Host, layout: Layout, datapath: Datapath) -> HostAddresses:
        """Inspect the host's interfaces without changing them. Raises `Refused` for a bad underlay."""
        state, in_userspace = await read_state(), datapath is Datapath.NETDEV
        bridges = {}
        for name in (folder.name for folder in moves_dir(layout).glob("*")):
            # An agent that stopped during its first move has not recorded it, and the bridge would look foreign.
            moved = AddressMove(name, layout, in_userspace=in_userspace).moved
            if moved is not None and last_move(layout, name) is None:
                remember_move(layout, name, moved, mtu=state.links.get(name, {}).get("mtu", 0))
            bridges[name] = moved.bridge if moved and in_userspace else ""
        own = await own_interface(host, layout.state_dir / "underlay.json", in_userspace=in_userspace)
        made = cls(cluster, host, layout, datapath, own)
        for name, bridge in bridges.items():  # other hosts may still have their endpoints there
            if bridge == tunnel_bridge(name) or (bridge == UNDERLAY_BRIDGE and host.has_tunnel_network):
                made._use_for_tunnels(name, is_own=bridge == UNDERLAY_BRIDGE)
        made._find_tunnel_links(state)
        for name, move in made._moves.items():
            if move.moved is not None and has_address(move.moved.config, host.address):
                made.own = name
            if move.moved or last_move(layout, name) or await has_addresses(state, name):
                made._addressed.add(name)
        return made

    def follow_tunnels(self, remotes: Collection[str]) -> None:
        """Take the remote endpoints. While a cluster changes to a tunnel network, they are in two networks."""
        if self._in_userspace and remotes != self._remotes:
            self._remotes = remotes
            self._changed.set()

    def follow_hosts(self, cluster: Cluster) -> None:
        """Take a configuration with other hosts."""
        if self._in_userspace and _tunnel_addresses(cluster) != _tunnel_addresses(self.cluster):
            self._changed.set()
        self.cluster = cluster

    def _find_tunnel_links(self, state: KernelState) -> None:
        # A declared address counts before its host uses it, because a move to a bridge takes seconds.
        endpoints = (self._host.endpoint, *self._remotes, *_tunnel_addresses(self.cluster))
        for name in plan.links_towards(state, endpoints) if self._in_userspace else ():
            config = config_of(state, name)
            # A second interface in the subnet of the own endpoint carries no tunnels.
            is_spare = name in plan.links_towards(state, [self._host.endpoint])
            if plan.can_be_port(state.links[name]) and (has_address(config, self._host.endpoint) or not is_spare):
                self._use_for_tunnels(name, is_own=has_address(config, self._host.address))

    def _use_for_tunnels(self, interface: str, *, is_own: bool) -> None:
        if interface not in self._moves:
            self._moves = {**self._moves, interface: self._move_of(interface)}
            self._addressed.add(interface)
            if is_own:
                self.own = interface
            else:
                self._in_tunnel_network.add(interface)

    def moved_from(self, address: str) -> str:
        """Return the interface from which an address was moved to a bridge, or ""."""
        moves = self._moves.items()
        return next((name for name, move in moves if (moved := move.moved) and has_address(moved.config, address)), "")

    def ports_with(self, address: str, links: Sequence[str], view: SwitchView | None) -> dict[str, str]:
        """Return the internal port that has or will get an address, with its bridge. `links` had it at first."""
        own = self.own if address == self._host.address else ""
        for name in filter(None, (own, self.moved_from(address), *links)):
            if bridge := self.bridge_for(name):
                return {bridge: bridge}
            if view is not None and (bridge := view.bridge_of(name)):  # an operator has put it there
                return {name: bridge}
        return {}

    def _move_of(self, interface: str) -> AddressMove:
        return AddressMove(interface, self._layout, in_userspace=self._in_userspace, virtual_ip=self.cluster.address)

    def _candidate_bridges(self, interface: str) -> Mapping[str, Path]:
        """Return an interface's candidate bridges, best first, each with the file that records a failed move."""
        bridges = tuple(self._host.bridge(physnet) for physnet, name in self._host.uplinks.items() if name == interface)
        bridges += (tunnel_bridge(interface),) if interface in self._in_tunnel_network else ()
        return _failure_files(self._layout, bridges, is_own=interface == self.own, in_userspace=self._in_userspace)

    def _given_up(self, interface: str) -> list[AbandonedMove]:
        found = (
            read_abandoned_move(file, interface, bridge) for bridge, file in self._candidate_bridges(interface).items()
        )
        return [each for each in found if each is not None and each.interface == interface]

    def bridge_for(self, interface: str) -> str:
        """Return the bridge that an interface should be added to, or "" if all moves failed."""
        failed = {each.file for each in self._given_up(interface)}
        return next((bridge for bridge, file in self._candidate_bridges(interface).items() if file not in failed), "")

    def _is_done(self, interface: str) -> bool:
        return self._moves[interface].is_confirmed and self._moves[interface].is_on(self.bridge_for(interface))

    @property
    def bridges(self) -> set[str]:
        """The bridges that may receive host addresses."""
        return {bridge for name in self._addressed for bridge in self._candidate_bridges(name)}

    @property
    def ports(self) -> list[str]:
        """The interfaces that are permanently ports, so no rollback can return them to the kernel."""
        plain = (name for name in self.host.uplinks.values() if name not in self._addressed)
        return [*plain, *(name for name in self._moves if self._is_done(name))]

    @property
    def host(self) -> Host:
        """The host as Open vSwitch should be configured for it: without the uplinks whose move failed.

        A port stays in its bridge for as long as its addresses are there.
        """
        now = {
            name: moved.bridge if (moved := move.moved) else self.bridge_for(name) for name, move in self._moves.items()
        }
        uplinks = {net: name for net, name in self._host.uplinks.items() if now[name] == self._host.bridge(net)}
        underlay = self.own if now.get(self.own) == UNDERLAY_BRIDGE else ""
        return replace(self._host, uplinks=uplinks, underlay_interface=underlay)

    def wanted_switch(
        self, view: SwitchView, attached: tuple[WantedPort, ...], absent: Collection[str], southbound: str
    ) -> WantedSwitch:
        """Return the desired Open vSwitch configuration. An interface with addresses is added only by its move."""
        self._ports = {name for bridge in view.bridges.values() for name in bridge.ports}
        confirmed = {name: moved for name, move in self._moves.items() if self._is_done(name) and (moved := move.moved)}
        own = confirmed.get(self.own)
        wanted = wanted_switch(
            self.cluster,
            replace(self.host, tunnel_address=self._usable_endpoint(view)),
            self._datapath,
            underlay_bridge=own.bridge if own else "",
            underlay_mac=own.mac if own else "",
            attached=attached,
            absent=frozenset(absent),
            southbound=southbound,
        )

        def adjusted(bridge: WantedBridge) -> WantedBridge:
            present = view.bridges[bridge.name].ports if bridge.name in view.bridges else {}
            macs = {name: moved.mac for name, moved in confirmed.items() if moved.bridge == bridge.name}
            withheld = self._addressed.difference(macs, present)
            # A missing uplink may be an Open vSwitch bond, whose name must stay free for the operator.
            withheld |= {name for name in self._host.uplinks.values() if not (name in present or has_interface(name))}
            ports = tuple(port for port in bridge.ports if port.name not in withheld)
            return replace(bridge, ports=ports, mac=next(iter(macs.values()), bridge.mac))

        bridges = (*wanted.bridges, *map(wanted_tunnel_bridge, sorted(self._in_tunnel_network)))
        return replace(wanted, bridges=tuple(map(adjusted, bridges)))

    def _usable_endpoint(self, view: SwitchView) -> str:
        """Keep the previous endpoint until the new one is on its bridge. The peers create theirs in the same time."""
        previous = view.external_ids.get("ovn-encap-ip", "")
        is_moving = any(self.bridge_for(name) and not self._is_done(name) for name in self._in_tunnel_network)
        return previous if is_moving and previous and is_local(previous) else self._host.endpoint

    def report(self) -> dict[str, CheckResult]:
        """Return the failed and the unconfirmed moves, for the host report."""
        found = {}
        for name in self._moves:
            if failed := self._given_up(name):
                found[MOVE + name] = CheckResult(State.BAD, "; ".join(each.message for each in failed))
            elif name in self._addressed and not self._is_done(name):
                why = f"the move of the addresses of {name} to {self.bridge_for(name)} is not confirmed yet"
                found[MOVE + name] = CheckResult(State.UNKNOWN, why)
        return found

    async def take_over(self) -> None:
        """Resume the moves that earlier agents made in this boot. Call it before removing ports from bridges."""
        async with self._lock:
            for folder in sorted(moves_dir(self._layout).glob("*")):
                move = self._move_of(folder.name)
                if move.moved is not None and not move.is_on(self.bridge_for(folder.name)):
                    await move.revert()
                    forget_move(self._layout, folder.name)

    def recheck(self) -> None:
        """Make `run` restore any configuration that the bridges have lost, for example by being recreated."""
        self._is_stale = True
        self._changed.set()

    async def place_own(self, reconcile: Callable[[], None]) -> None:
        """Wait until the host's cluster address is on its bridge, or is known to stay on its interface. Idempotent.

        `reconcile` triggers a reconciliation of the switch settings. `run` handles the other interfaces.
        """
        while await self._waits_for_network_manager():  # or a gateway could take routers while its uplink waits
            await asyncio.sleep(BUSY_POLL_S)
        for name in sorted(self._in_tunnel_network):  # not awaited: the host is of use without its tunnels
            with suppress(OvenbirdError):  # `run` retries and reports the error
                async with self._lock:
                    await self._advance(self._moves[name], await read_state(), is_forced=True)
        with task_health.step(f"{self.own} to get the address {self._host.address}"):
            while self.own:
                try:
                    async with self._lock:
                        if await self._advance(self._moves[self.own], await read_state(), is_forced=True):
                            return
                except OvenbirdError as error:
                    if not self._moves[self.own].is_confirmed:
                        raise
                    _log.warning(NOT_ASSERTED, extra={"error": str(error)})  # `run` retries and reports the error
                    return
                reconcile()  # to create another bridge if the move failed
                await asyncio.sleep(BUSY_POLL_S)

    async def run(self, reconcile: Callable[[], None]) -> None:
        """Perform and confirm the moves, and follow the network manager. `reconcile` applies the switch settings."""
        self._is_stale = True
        async with asyncio.TaskGroup() as group:
            links: set[str] = set()
            group.create_task(watch_ip_config(self._changed, links))
            services: dict[tuple[str, str], asyncio.Task[None]] = {}
            is_busy, has_endpoint, seen = True, False, None
            while self._moves or self._in_userspace:
                links.update(self._moves, *map(self._candidate_bridges, self._moves))
                # The tunnel address may appear late, on any interface.
                has_appeared = has_endpoint != (has_endpoint := is_local(self._host.endpoint))
                if is_busy or has_appeared or self._changed.is_set():
                    is_busy = not await self._advance_all()
                moved = {(name, found.bridge) for name, move in self._moves.items() if (found := move.moved)}
                for each in services.keys() - moved:
                    services.pop(each).cancel()
                for each in moved - services.keys():
                    services[each] = group.create_task(link_services.while_moved(*each, self._layout))
                if (now := (self.host, self.report())) != seen:  # the watchdog and the operator act through files
                    is_busy, seen = True, now
                    reconcile()
                await self._await_change(BUSY_POLL_S if is_busy else IDLE_POLL_S)

    async def _await_change(self, timeout_s: float) -> None:
        """Wait for the timeout, or until the IP configuration has changed and is stable again."""
        await wait_event(self._changed, timeout_s)
        if self._changed.is_set():
            for _ in range(QUIET_TRIES):
                self._changed.clear()
                await asyncio.sleep(QUIET_S)
                if not self._changed.is_set():
                    break
            self._changed.set()

    async def _advance_all(self) -> bool:
        """Take the next step for every interface; return whether all are done."""
        self._changed.clear()
        is_forced, self._is_stale, is_done = self._is_stale, False, True
        state = await read_state()
        self._find_tunnel_links(state)
        for name, move in self._moves.items():
            async with self._lock:
                if configured_addresses(config_of(state, name)):
                    self._addressed.add(name)
                is_done &= await self._advance(move, state, is_forced=is_forced)
            if move.is_pending and not await move.confirm():
                is_done = False
        return is_done

    async def _advance(self, move: AddressMove, state: KernelState, *, is_forced: bool) -> bool:
        """Take the next step for one interface; return whether its configuration is now in the right place."""
        moved, name = move.moved, move.interface
        bridge = self.bridge_for(name)  # read after `moved`, because a rollback writes its reason first
        if moved is not None and moved.bridge != bridge:
            await move.revert()
        elif moved is not None and bridge in state.links and (is_forced or move.has_drifted(state)):
            await move.converge()
        elif moved is not None:
            return True
        elif name in self._addressed and bridge in state.links and await self._is_configured(name, state):
            await self._begin(move, bridge, state)
        await move.renumber(self._host.address if name == self.own else "")
        if (moved := move.moved) is not None:
            remember_move(self._layout, name, moved, mtu=state.links.get(name, {}).get("mtu", 0))
        for each in set(self._given_up(name)) - self._logged:
            _log.error(UPLINK_GIVEN_UP, extra={"interface": name, "error": each.message, "hint": each.hint})
        self._logged |= set(self._given_up(name))
        return moved is not None or name not in self._addressed or not self.bridge_for(name)

    async def _is_configured(self, interface: str, state: KernelState) -> bool:
        """Return whether the network manager has finished. Once the interface is a port, DHCP gets no replies on it."""
        config = config_of(state, interface)
        if not self._is_addressed(interface, state):
            if interface != self.own and time.monotonic() - self._began_s > ANY_ADDRESS_S:
                forget_move(self._layout, interface)
                self._addressed.discard(interface)
            return False
        last = last_move(self._layout, interface)
        waited_s = time.monotonic() - self._addressed_s.setdefault(interface, time.monotonic())
        if waited_s > COMPLETE_S:
            return True
        # A manager that loses the address before it has reported it delays the boot until its timeout.
        return (last is None or last.is_complete(config)) and not await unit.is_network_starting()

    def _is_addressed(self, interface: str, state: KernelState) -> bool:
        """Return whether an interface has an address. The host's own interface must have the cluster address."""
        config = config_of(state, interface)
        return has_address(config, self._host.address) if interface == self.own else bool(addresses_of(config))

    async def _waits_for_network_manager(self) -> bool:
        """Return whether a move must still wait for the boot of the network."""
        unmoved = [name for name in self._addressed if self._moves[name].moved is None]
        if not unmoved or not await unit.is_network_starting():
            return False
        state, now_s = await read_state(), time.monotonic()
        for name in unmoved:
            if self._is_addressed(name, state):
                self._addressed_s.setdefault(name, now_s)
        return any(now_s - self._addressed_s.get(name, self._began_s) <= COMPLETE_S for name in unmoved)

    async def _begin(self, move: AddressMove, bridge: str, state: KernelState) -> None:
        name, file = move.interface, self._candidate_bridges(move.interface)[bridge]
        config, last = config_of(state, name), last_move(self._layout, name) or LastMove()
        # A move that worked before is not refused at boot, when no operator is there to fix the problem.
        is_new = last.bridge != bridge and name not in self._ports
        if is_new and (reason := await self._refusal(state, name, bridge)):
            write_atomically(file, AbandonedMove(file=file, interface=name, bridge=bridge, reason=reason).to_json())
            return
        moved = Moved(
            bridge=bridge,
            mac=state.links[name]["address"],
            config=config,
            given_up=str(file),
            own_address=self._host.address if name == self.own else "",
            uses_ra=last.uses_ra or uses_ra(config),
        )
        others = (each for each in self.cluster.hosts if each.name != self._host.name)
        peers = [each.address if name == self.own else each.endpoint for each in others]
        await move.begin(moved, peers, has_worked=last.bridge == bridge)

    async def _refusal(self, state: KernelState, interface: str, bridge: str) -> str:
        """Return the preflight blockers, if any. An uplink that was added later has not had a preflight check."""
        cluster = replace(self.cluster, datapath=self._datapath.value)
        findings = await asyncio.to_thread(check_host, self.host, cluster, is_new=True)
        lockouts = [each for each in findings if each.severity is Severity.LOCKOUT and bridge in each.bridges]
        problems = await find_obstacles(state, interface, bridge, in_userspace=self._in_userspace)
        return "; ".join([each.render() for each in lockouts] + [each.render() for each in problems])
