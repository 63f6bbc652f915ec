"""Interprets what Linux and Open vSwitch say about bonds, and finds the MAC addresses that have left one. Pure."""

import re
from collections.abc import Collection, Iterable, Mapping, Set
from dataclasses import dataclass

from ovenbird.model.reports.sections import BondReport

SWITCHING_S, SWITCHING_EVERY_S = 1.0, 5.0
"""How long a bond may take to change its member, and how often. A flapping member must not hide other failures."""
RELEARNING_S = 3.0
"""How long a bridge can still learn a MAC address that has left, from late frames and the datapath's statistics."""
_DISTRIBUTING = 32
"""The bit of an LACP port state (IEEE 802.1AX)."""
_LOCAL_PORT = 0xFFFE
_MAC = r"(?:[0-9a-f]{2}:){5}[0-9a-f]{2}"


def linux_bond(text: str, with_carrier: Collection[str]) -> BondReport:
    """Parse a file of /proc/net/bonding."""
    bond, *members = text.split("Slave Interface: ")
    works: dict[str, bool] = {}
    for member in members:
        name = member.split()[0]
        has_link = name in with_carrier and _field("MII Status", member) == "up"
        works[name] = has_link and _is_aggregated(member, bond)
    return _report(works, _field("Currently Active Slave", bond))


def _is_aggregated(member: str, bond: str) -> bool:
    """Return whether LACP lets a member carry traffic. A bond without LACP has none of these fields."""
    if _field("Aggregator ID", member) != _field("Aggregator ID", bond):
        return False
    has_partner = _field("Partner Mac Address", bond) not in ("", "00:00:00:00:00:00")
    state = _field("port state", member)
    if not (has_partner and state):
        return True  # without a partner, Linux uses one member
    # A member that has lost its partner stays in the aggregator.
    return bool(int(state) & _DISTRIBUTING)


def _field(name: str, text: str) -> str:
    match = re.search(rf"{name}: (\S+)", text)
    return match[1] if match else ""


def ovs_bond(shown: str, members: Iterable[str], with_carrier: Collection[str], bridge: str) -> BondReport:
    """Parse the output of `bond/show`. Without any, the carrier decides."""
    disabled = re.findall(r"^member (\S+): disabled", shown, re.M)
    active = re.search(r"^active member mac: \S+\((\S+)\)", shown, re.M)
    works = {name: name in with_carrier and name not in disabled for name in members}
    return _report(works, active[1] if active else "", bridge)


def _report(works: Mapping[str, bool], active: str, bridge: str = "") -> BondReport:
    up = tuple(name for name in sorted(works) if works[name])
    down = tuple(name for name in sorted(works) if not works[name])
    # A bond names its active member for a moment after that has lost its carrier.
    return BondReport(up=up, down=down, active=active if active in up else "", bridge=bridge)


@dataclass(frozen=True, slots=True, kw_only=True)
class Learned:
    """An entry of a bridge's MAC learning table."""

    port: int
    vlan: int
    mac: str


def learned_locally(table: str, uplink_ports: Collection[int]) -> list[Learned]:
    """Return the entries of `fdb/show` that are not behind the uplink. They may have left since."""
    entries: list[Learned] = []
    for port, vlan, mac in re.findall(rf"^\s*(\d+|LOCAL)\s+(\d+)\s+({_MAC})\s", table, re.M):
        number = _LOCAL_PORT if port == "LOCAL" else int(port)
        if number not in uplink_ports:
            entries.append(Learned(port=number, vlan=int(vlan), mac=mac))
    return entries


def macs_in(*texts: str) -> set[str]:
    """Return the MAC addresses in values such as "MAC IP..." and "PHYSNET:MAC,...", in lower case."""
    return set(re.findall(rf"({_MAC})(?=[\s,]|$)", " ".join(texts).lower()))


class Departures:
    """The MAC addresses that have left this host, until its bridges are known to have forgotten them."""

    def __init__(self) -> None:
        self._served: Set[str] = frozenset()
        self._elsewhere: Set[str] = frozenset()
        self._left_s: dict[str, float] = {}

    def update(self, served: Set[str], routers: Set[str], now_s: float) -> set[str]:
        """Return the MAC addresses to look for in the bridges. `routers` has those of the whole cluster."""
        elsewhere = routers - served
        # A router that is first seen elsewhere may have left while the agent was not running.
        left = {*(self._served - served), *(elsewhere - self._elsewhere)}
        self._served, self._elsewhere = served, elsewhere
        self._left_s |= dict.fromkeys(left, now_s)
        self._left_s = {mac: left_s for mac, left_s in self._left_s.items() if mac not in served}
        return set(self._left_s)

    def note_checked(self, now_s: float) -> None:
        """Record that no bridge has the departed MAC addresses now."""
        self._left_s = {mac: left_s for mac, left_s in self._left_s.items() if now_s - left_s < RELEARNING_S}
