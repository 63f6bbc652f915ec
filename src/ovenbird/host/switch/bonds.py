"""Watches the Linux and Open vSwitch bonds below a host's uplinks and addresses. Their settings are the operator's.

When a Linux bond changes its active member, it announces only its own addresses. The switches would keep sending
everything else to the old member, so this module sends a frame from each MAC address that this host serves
(`host.gateways.announcing.bonded_uplinks`).
"""

import asyncio
import logging
import math
import time
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping
from contextlib import closing, suppress
from pathlib import Path

from ovenbird.host.switch.database import bond_members, view_of
from ovenbird.host.switch.link import SYSFS, watch_links
from ovenbird.host.switch.underlay import interfaces_with_address
from ovenbird.host.switch.uplinks import carrier
from ovenbird.host.wire.icmpv6 import frame
from ovenbird.host.wire.packet_socket import DROP, BondLink, Link, PacketSocket
from ovenbird.model.addresses import derived_mac
from ovenbird.model.cluster import Host
from ovenbird.model.reports.facts import CheckResult, State
from ovenbird.model.reports.sections import BondReport
from ovenbird.ovsdb import OvsdbError, Replica
from ovenbird.plan.chassis import bonds as plan
from ovenbird.plan.gateway_host.announcing.schedule import Announcement
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.daemon import DaemonSpec
from ovenbird.process.tasks import first_of
from ovenbird.process.waiting import wait_event

BOND_CHANGED = "bond.changed"
LINUX_BONDS = Path("/proc/net/bonding")
POLL_S, SWITCHING_POLL_S, NO_BONDS_S, ADDRESSES_S = 1.0, 0.05, 5.0, 30.0
ANNOUNCE_AFTER_S = (0.0, 0.3, 1.0)

_log = logging.getLogger(__name__)


class Bonds:
    """The bonds of one host. The methods for uplinks also accept plain interfaces."""

    def __init__(
        self,
        host: Host,
        news: asyncio.Event,
        replica: Callable[[], Replica | None] = lambda: None,
        vswitchd: DaemonSpec | None = None,
    ) -> None:
        self.report: Mapping[str, BondReport] = {}
        self.unlearned: Mapping[str, tuple[int, str]] = {}
        """Physical network -> the VLAN and a local MAC address that its bridge never learns."""
        self.flooding: dict[str, Collection[tuple[int, str]]] = {}
        """Physical network whose bridge learns nothing -> the VLANs and MAC addresses that have sent from this host."""
        self.served_macs: Callable[[str], Awaitable[set[tuple[int, str]]]] | None = None
        """Returns the VLANs and MAC addresses that this host serves on a physical network."""
        self._host = host
        self._news = news
        self._replica = replica
        self._vswitchd = vswitchd
        self._switching_s: dict[str, float] = {}
        self._due_s: dict[str, list[float]] = {}
        """Physical network -> when to announce its MAC addresses."""
        self._addressed: tuple[float, list[str]] = -math.inf, []

    @property
    def in_switch(self) -> Mapping[str, tuple[str, ...]]:
        """The members of each Open vSwitch bond."""
        return bond_members(replica) if (replica := self._replica()) is not None else {}

    def members(self, physnet: str) -> list[str]:
        """Return the Open vSwitch interfaces of an uplink that can carry traffic, the active one first."""
        if (name := self._host.uplinks.get(physnet, "")) not in self.in_switch:
            return [name]
        known = self.report.get(name, BondReport())
        usable = _with_carrier(self.in_switch[name]).difference(known.down)
        return sorted(usable, key=lambda member: (member != known.active, member))

    def link(self, physnet: str) -> Link:
        """Return an uplink for a packet socket."""
        if (name := self._host.uplinks[physnet]) not in self.in_switch:
            return name
        mac = derived_mac("bond", self._host.name, self._host.address, physnet)
        return BondLink(bytes.fromhex(mac.replace(":", "")), lambda: self.members(physnet))

    def carrier(self, physnet: str) -> CheckResult:
        """Check that an uplink has a link."""
        if (name := self._host.uplinks[physnet]) not in self.in_switch:
            return carrier(name)
        if self.members(physnet):
            return CheckResult(State.OK, name)
        return CheckResult(State.BAD, f"no member of {name} is up ({', '.join(self.in_switch[name])})")

    def is_switching(self, physnet: str) -> bool:
        """Return whether an uplink is changing its member, so that lost probes say nothing about the gateway."""
        return time.monotonic() - self._switching_s.get(physnet, -math.inf) < plan.SWITCHING_S

    async def run(self) -> None:
        """Watch until cancelled."""
        changed = asyncio.Event()
        await first_of(watch_links(changed), self._watch(changed))

    async def _watch(self, changed: asyncio.Event) -> None:
        while True:
            changed.clear()
            linux = {file.name for file in LINUX_BONDS.glob("*")}
            if has_bonds := bool(linux or self.in_switch or self.report):
                await self._update(linux)
                await self._announce_due()
            is_busy = any(self._due_s.values()) or any(map(self.is_switching, self._host.uplinks))
            # No link event shows the change of an Open vSwitch bond, and without learning it announces nothing itself.
            is_busy |= any(self._host.uplinks[physnet] in self.in_switch for physnet in self.flooding)
            await asyncio.sleep(SWITCHING_POLL_S if has_bonds else POLL_S)
            if not is_busy:
                await wait_event(changed, POLL_S if has_bonds else NO_BONDS_S)

    async def _update(self, linux: set[str]) -> None:
        now_s, before = time.monotonic(), self.report
        if now_s - self._addressed[0] > ADDRESSES_S:
            addresses = {self._host.address, self._host.endpoint}
            self._addressed = now_s, [name for address in addresses for name in await interfaces_with_address(address)]
        used = {*self._below(self._host.uplinks.values()), *self._below(self._bridged(self._addressed[1]))}
        in_switch = {name: await self._read_ovs(name) for name in sorted(used & self.in_switch.keys())}
        self.report = in_switch | {name: _read_linux(name) for name in sorted(used & linux)}
        for name, now in self.report.items():
            if now != (was := before.get(name, now)):
                _log.warning(BOND_CHANGED, extra={"bond": name, "up": now.up, "down": now.down, "active": now.active})
                self._note_change(name, has_switched=now.active not in ("", was.active))
        if self.report != before:
            self._news.set()

    def _note_change(self, bond: str, *, has_switched: bool) -> None:
        now_s = time.monotonic()
        for physnet, uplink in self._host.uplinks.items():
            if bond in self._below([uplink]):
                if now_s - self._switching_s.get(physnet, -math.inf) > plan.SWITCHING_EVERY_S:
                    self._switching_s[physnet] = now_s
                if has_switched:
                    self._due_s[physnet] = [now_s + after_s for after_s in ANNOUNCE_AFTER_S]

    def _bridged(self, links: Iterable[str]) -> Iterator[str]:
        """Yield links with those below them, and with the other ports of their Open vSwitch bridges."""
        for name in self._below(links):
            yield name
            if (replica := self._replica()) is not None and (bridge := view_of(replica).bridge_of(name)):
                yield from view_of(replica).bridges[bridge].ports

    def _below(self, links: Iterable[str]) -> Iterator[str]:
        """Yield links, and all that they are stacked on, as a VLAN interface is on a bond."""
        for name in links:
            yield name
            with suppress(OSError):
                yield from self._below(link.name.removeprefix("lower_") for link in (SYSFS / name).glob("lower_*"))

    async def _read_ovs(self, name: str) -> BondReport:
        shown, members, replica = await self._ask("bond/show", name), self.in_switch.get(name, ()), self._replica()
        return plan.ovs_bond(
            shown, members, _with_carrier(members), view_of(replica).bridge_of(name) if replica else ""
        )

    async def _ask(self, *command: str) -> str:
        with suppress(OvsdbError, OSError):  # other tasks report an ovs-vswitchd that is down
            return await daemon.appctl(self._vswitchd, *command, timeout_s=POLL_S) if self._vswitchd else ""
        return ""

    async def _announce_due(self) -> None:
        for physnet, times_s in self._due_s.items():
            if times_s and times_s[0] <= time.monotonic():
                del times_s[0]
                macs = await self._macs_to_announce(physnet)
                with suppress(OSError), closing(PacketSocket(self.link(physnet), lambda _: [DROP])) as uplink:
                    for vlan, mac in sorted(macs):
                        uplink.send_frame(
                            frame(Announcement(localnet="", physnet=physnet, vlan=vlan, mac=mac, address=""))
                        )
                        await asyncio.sleep(0)

    async def _macs_to_announce(self, physnet: str) -> set[tuple[int, str]]:
        macs = {self.unlearned[physnet]} if physnet in self.unlearned else set()
        announces_itself = self._host.uplinks[physnet] in self.in_switch and physnet not in self.flooding
        if self.served_macs is not None and not announces_itself:
            macs |= await self.served_macs(physnet)
        return macs


def _with_carrier(names: Iterable[str]) -> set[str]:
    return {name for name in names if carrier(name).state is State.OK}


def _read_linux(name: str) -> BondReport:
    with suppress(OSError):  # it was deleted
        members = (SYSFS / name / "bonding/slaves").read_text().split()
        return plan.linux_bond((LINUX_BONDS / name).read_text(), _with_carrier(members))
    return BondReport()
