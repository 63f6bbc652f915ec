"""Moves the IP configuration of one interface to a bridge of Open vSwitch, as a transaction (ADR 0031).

All state is in files, so a restarted agent continues where the last one stopped.
"""

import json
import logging
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field, replace
from functools import lru_cache
from pathlib import Path

from ovenbird.host.host_network import link_services
from ovenbird.host.host_network.reachability import Responders, find_responders, unresponsive
from ovenbird.host.host_network.rollback import CONFIRM_TIMEOUT_S, Rollback, script_of
from ovenbird.host.switch.daemons import vswitchd
from ovenbird.host.switch.link import NFT_TABLE, give_to_userspace, has_checksum_offload
from ovenbird.host.switch.megaflows import purge_stale_megaflows
from ovenbird.model.cluster import UNDERLAY_BRIDGE, tunnel_bridge
from ovenbird.model.errors import Down, OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.plan.chassis import links as plan
from ovenbird.plan.chassis.links import Config, Item, KernelState, config_of
from ovenbird.plan.chassis.switch import MARK, Datapath
from ovenbird.process.atomic_file import write_atomically
from ovenbird.process.command import run
from ovenbird.process.system.abandoned_moves import AbandonedMove, read_abandoned_move
from ovenbird.process.system.links import SYSCTL, read_state, read_sysctls

UNDERLAY_MOVED = "underlay.moved"
MOVE_CONFIRMED = "underlay.confirmed"
MOVE_RETRIED = "underlay.retried"
MOVE_RETURNED = "underlay.returned"
NOT_RESTORED = "underlay.not_restored"
_ACCEPT_RA = "ipv6/conf/{}/accept_ra"

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class Moved:
    """The record of a move made in this boot, with everything needed to undo it."""

    bridge: str
    mac: str
    config: Config
    """The interface's original configuration."""
    given_up: str
    """The file in which a rollback records its reason."""
    own_address: str = ""
    """The host's cluster address, if it is one of the moved addresses."""
    former: Sequence[str] = ()
    """Addresses that the interface no longer had when its network manager assigned a new one."""
    uses_ra: bool = False
    """Whether IPv6 router advertisements configure the interface."""
    fills_checksums: bool = False
    witnesses: Responders = field(default_factory=dict)
    undo_services: Sequence[Sequence[str]] = ()


@lru_cache(maxsize=16)
def _parse_move(record: bytes, virtual_ip: str) -> Moved:
    stored = json.loads(record)
    config = tuple(Item(**item) for item in stored["config"])
    return Moved(**{**stored, "config": plan.without_address(config, virtual_ip)})


class AddressMove:
    """Moves the configuration of one interface."""

    def __init__(self, interface: str, layout: Layout, *, in_userspace: bool, virtual_ip: str = "") -> None:
        """Move `virtual_ip` with the other addresses, but never restore it: Pacemaker decides where it belongs."""
        self.interface = interface
        self._virtual_ip = virtual_ip
        self._layout = layout
        self._in_userspace = in_userspace
        self._rollback = Rollback(interface, layout)
        self._vsctl = ("ovs-vsctl", f"--db={layout.ovs_socket}")

    @property
    def moved(self) -> Moved | None:
        """The record of the move; None while the interface has its own configuration."""
        try:
            return _parse_move(self._rollback.moved.read_bytes(), self._virtual_ip)
        except FileNotFoundError:
            return None

    @property
    def is_pending(self) -> bool:
        """Whether the watchdog will roll the move back."""
        return self._rollback.pending is not None

    @property
    def is_confirmed(self) -> bool:
        """Whether the move is complete and will not be rolled back."""
        return (
            not self.is_pending and self._rollback.moved.exists()
        )  # a rollback deletes these two files in the reverse order

    def is_on(self, bridge: str) -> bool:
        """Return whether the configuration was moved to this bridge."""
        return (moved := self.moved) is not None and moved.bridge == bridge

    def save(self, moved: Moved) -> None:
        """Record the bridge's current or intended configuration, and write the rollback script."""
        self._rollback.prepare(self._undo(moved), Path(moved.given_up))
        write_atomically(self._rollback.moved, json.dumps(asdict(moved)))

    async def begin(self, moved: Moved, hosts: Sequence[str], *, has_worked: bool) -> None:
        """Perform the move, or roll it back and record the reason. It stays pending until `confirm` succeeds.

        If it `has_worked` in an earlier boot, the first failure in this one is not final: a booting host may be short
        of CPU, and after a power cut its peers come and go.
        """
        first_failure = self._rollback.folder / "first-failure.json"
        if has_worked and not self._rollback.was_prepared:
            moved = replace(moved, given_up=str(first_failure))
        elif failed := read_abandoned_move(first_failure):
            _log.warning(MOVE_RETRIED, extra={"interface": self.interface, "error": failed.reason})
            first_failure.unlink()
        moved = replace(
            moved,
            witnesses=await find_responders(self.interface, plan.gateways_of(moved.config), hosts),
            fills_checksums=self._in_userspace and await has_checksum_offload(self.interface),
            undo_services=await link_services.before_move(self.interface, moved.bridge, self._layout),
        )
        responders = "; ".join(f"{how}: {', '.join(addresses)}" for how, addresses in moved.witnesses.items())
        reason = (
            f"the move was rolled back: not confirmed within {CONFIRM_TIMEOUT_S} s (reachable before: "
            f"{responders or 'none'})"
        )
        self._rollback.disarm(Path(moved.given_up))  # left by an agent that died before it changed anything
        self._rollback.prepare(self._undo(moved), Path(moved.given_up))
        try:
            await self._rollback.arm(self._failure(moved, reason))
        except OvenbirdError:
            self._rollback.disarm(Path(moved.given_up))
            raise
        self.save(moved)
        await self.converge()

    def has_drifted(self, state: KernelState) -> bool:
        """Return whether the interface was reconfigured, or the bridge has lost an address.

        A route that was deleted from the bridge, or a link that was set down, does not count as drift.
        """
        if (moved := self.moved) is None or moved.bridge not in state.links:
            return False
        lost = plan.missing(permanent_config(moved), config_of(state, moved.bridge))
        return bool(plan.addresses_of(lost) or plan.movable(config_of(state, self.interface)))

    async def converge(self) -> None:
        """Move the interface's configuration to the bridge and restore lost items.

        An error rolls back a pending move.
        """
        moved = None
        try:
            async with self._rollback.locked():
                if (moved := self.moved) is not None:  # unless the watchdog has already rolled back
                    await self._apply(moved)
        except (OvenbirdError, OSError) as error:
            if moved is None or not self.is_pending:
                raise
            await self._rollback.run(self._failure(moved, f"the move was rolled back after an error: {error}"))

    async def confirm(self) -> bool:
        """Stop the watchdog if the peers that responded before the move respond again; return whether they do."""
        if self._in_userspace:
            await self._purge_datapath_flows()
        if (moved := self.moved) is None or await unresponsive(moved.bridge, moved.witnesses):
            return False
        async with self._rollback.locked():
            if not self.is_pending:
                return False
            self._rollback.disarm(Path(moved.given_up))
        _log.info(MOVE_CONFIRMED, extra={"interface": self.interface, "answered": moved.witnesses})
        return True

    async def _purge_datapath_flows(self) -> None:
        """Delete the flows that were cached while the interface was a port and had an address.

        Tunnel packets then enter the bridge at that port, so it learns the host's MAC address there and drops frames
        for it.
        """
        await purge_stale_megaflows(vswitchd(self._layout, Datapath.NETDEV), Datapath.NETDEV)

    async def revert(self) -> None:
        """Move the bridge's current configuration back to the interface."""
        async with self._rollback.locked():
            if (moved := self.moved) is None:
                return
            if not self.is_pending:
                present = plan.movable(config_of(await read_state(), moved.bridge))
                self.save(replace(moved, config=plan.merged(permanent_config(moved), present)))
            self._rollback.disarm(Path(moved.given_up))
        await self._rollback.run()
        await link_services.after_return(self.interface, moved.bridge, self._layout)
        _log.info(MOVE_RETURNED, extra={"interface": self.interface, "from": moved.bridge})

    async def renumber(self, own_address: str) -> None:
        """Record the host's cluster address, and remove the previous one if the network manager replaced it."""
        if (moved := self.moved) is None or moved.own_address == own_address:
            return
        gone = [one for one in moved.former if one.partition("/")[0] == moved.own_address]
        stale = [
            item for item in moved.config if item.slot in gone or (gone and item.value("src") == moved.own_address)
        ]
        config = tuple(item for item in moved.config if item not in stale)
        self.save(replace(moved, config=config, own_address=own_address))
        if stale:
            await _run_all(list(plan.removals(stale, moved.bridge)))
            await self.converge()  # deleting a primary address also deletes its secondaries and routes

    def _failure(self, moved: Moved, reason: str) -> AbandonedMove:
        return AbandonedMove(file=Path(moved.given_up), interface=self.interface, bridge=moved.bridge, reason=reason)

    async def _apply(self, moved: Moved) -> None:
        state = await read_state()
        if moved.bridge not in state.links:
            raise Down(f"{moved.bridge} does not exist", code="no_underlay_bridge", subject=moved.bridge)
        fresh, present = config_of(state, self.interface), config_of(state, moved.bridge)
        before, moved = moved, _with_fresh(moved, plan.without_address(fresh, self._virtual_ip))
        self.save(moved)
        if self.is_pending:
            await self._attach(moved)
        if self._in_userspace and self.interface in state.links:
            await give_to_userspace(self.interface)
        is_empty = not plan.addresses_of(present)
        if is_empty or plan.movable(fresh):
            _copy_sysctls(self.interface, moved)
        wanted = plan.on_bridge(moved.config, moved.mac)
        replaced = [item for item in plan.on_bridge(before.config, moved.mac) if item not in wanted]
        added = plan.merged(
            plan.missing(wanted if is_empty else permanent_config(moved), present), plan.on_bridge(fresh, moved.mac)
        )
        errors = await _run_all(
            [
                *self._links_up(moved, state, is_empty=is_empty),
                *plan.removals([item for item in replaced if item.kind == plan.ROUTE], moved.bridge),
                *plan.additions(added, moved.bridge),
            ]
        )
        await self._verify(moved, errors)
        # Last, because an item that the bridge rejects may not be restorable.
        await _run_all(list(plan.removals(fresh, self.interface)))
        if self._in_userspace and plan.movable(fresh) and not self.is_pending:  # otherwise, `confirm` does it
            await self._purge_datapath_flows()
        await link_services.after_move(self.interface, moved.bridge, self._layout)
        if addresses := plan.addresses_of(added):
            _log.info(UNDERLAY_MOVED, extra={"interface": self.interface, "to": moved.bridge, "addresses": addresses})

    async def _attach(self, moved: Moved) -> None:
        """Add the interface to the bridge as a port, which disconnects it from the host's IP stack."""
        mark = "underlay" if moved.bridge in (UNDERLAY_BRIDGE, tunnel_bridge(self.interface)) else "uplink"
        await run(
            *(*self._vsctl, "--timeout=20", "--", "--may-exist", "add-port", moved.bridge, self.interface),
            *("--", "set", "Port", self.interface, f"external_ids:{MARK}={mark}"),
            *("--", "set", "Bridge", moved.bridge, f'other_config:hwaddr="{moved.mac}"'),
            timeout_s=25,
        )
        error = (await run(*self._vsctl, "--timeout=5", "get", "Interface", self.interface, "error")).strip()
        if error != "[]":
            raise Down(f"Open vSwitch cannot use {self.interface}: {error}", subject=self.interface)

    def _links_up(self, moved: Moved, state: KernelState, *, is_empty: bool) -> Iterator[plan.Command]:
        if is_empty and moved.uses_ra:  # the bridge sends a router solicitation when it comes up
            yield ("ip", "link", "set", "dev", moved.bridge, "down")
        mtu = ("mtu", str(state.links[self.interface]["mtu"])) if self.interface in state.links else ()
        yield ("ip", "link", "set", "dev", self.interface, "up")
        yield ("ip", "link", "set", "dev", moved.bridge, *mtu, "up")

    async def _verify(self, moved: Moved, errors: str) -> None:
        """Check the result, not the commands: a deletion fails harmlessly if the item was removed implicitly."""
        lost = plan.missing(permanent_config(moved), config_of(await read_state(), moved.bridge))
        what = "; ".join(plan.describe(item, moved.bridge) for item in lost[:3])
        if plan.addresses_of(lost) or (lost and self.is_pending):
            raise Down(f"{moved.bridge} did not get {what}: {errors}", code="not_moved", subject=self.interface)
        if lost:  # for example, a route whose next hop is on a deleted link
            _log.warning(NOT_RESTORED, extra={"bridge": moved.bridge, "missing": what, "error": errors})

    def _undo(self, moved: Moved) -> Iterator[Sequence[str]]:
        interface, bridge = self.interface, moved.bridge
        forget_mac = ("--if-exists", "remove", "Bridge", bridge, "other_config", "hwaddr")
        yield (*self._vsctl, "--timeout=5", "--", "--if-exists", "del-port", interface, "--", *forget_mac)
        if self._in_userspace:
            yield ("nft", "delete", "chain", "netdev", NFT_TABLE, f"on-{interface}")
        else:  # in case ovs-vswitchd is not running
            yield ("ovs-dpctl", "del-if", "ovs-system", interface)
        if moved.fills_checksums:
            yield ("ethtool", "-K", interface, "tx", "on")
        yield ("ip", "link", "set", "dev", interface, "up")
        config = plan.movable(moved.config)
        accepts_ra = _sysctl(_ACCEPT_RA, interface) not in ("", "0")
        yield from plan.additions(plan.behind_ra(config) if accepts_ra else config, interface)
        yield from plan.removals(plan.on_bridge(config, moved.mac), bridge)
        yield ("ip", "link", "set", "dev", bridge, "down")
        yield ("ip", "address", "flush", "dev", bridge)
        yield from moved.undo_services


def permanent_config(moved: Moved) -> Config:
    """Return the items that the bridge must always have: those that do not expire or come from advertisements."""
    config = plan.on_bridge(moved.config, moved.mac)
    return tuple(item for item in config if not item.lifetime and item.value("proto") != "ra")


def _with_fresh(moved: Moved, fresh: Config) -> Moved:
    """Return the record, extended by the items that the network manager has since added to the interface."""
    known, given = plan.addresses_of(moved.config), plan.addresses_of(fresh)
    former = known if set(given) - set(known) else moved.former
    return replace(moved, config=plan.merged(moved.config, fresh), former=[one for one in former if one not in given])


async def _run_all(commands: Sequence[plan.Command]) -> str:
    """Run all commands, even if the agent dies in the meantime, and return their error messages."""
    if not commands:
        return ""
    errors = await run("sh", stdin=f"exec 2>&1\n{script_of(commands)}true\n", timeout_s=CONFIRM_TIMEOUT_S / 2)
    return " ".join(dict.fromkeys(errors.splitlines()))


def _sysctl(path: str, link: str) -> str:
    try:
        return (SYSCTL / path.format(link)).read_text(encoding="ascii").strip()
    except OSError:
        return ""


def _copy_sysctls(interface: str, moved: Moved) -> None:
    wanted = read_sysctls(interface)
    if moved.uses_ra and wanted.get(_ACCEPT_RA) == "0":
        # The network manager processed the advertisements, and no longer receives them: the kernel takes over.
        leased = [item for item in moved.config if item.kind == plan.ADDRESS and item.family == 6 and item.lifetime]
        uses_slaac = not leased or any(plan.is_slaac(item, moved.mac) for item in leased)
        settings = {"accept_ra": 2, "accept_ra_rt_info_max_plen": 128, "autoconf": int(uses_slaac)}
        wanted |= {f"ipv6/conf/{{}}/{name}": str(value) for name, value in settings.items()}
    for path, value in wanted.items():
        if _sysctl(path, moved.bridge) != value:
            with suppress(OSError):  # this kernel lacks the setting, or it is read-only in a container
                (SYSCTL / path.format(moved.bridge)).write_text(f"{value}\n", encoding="ascii")
