"""Which external addresses a gateway probes when, and which answers are a conflict. Pure.

Probes leave by the uplink and never reach the host's own OVN, so whoever answers is another machine. If it answers with
the router's MAC address, it is a second gateway. A distributed floating IP is the exception: its workload's host
answers for it, with the floating IP's MAC address.
"""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import lru_cache
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_interface, ip_network

from ovenbird.model.address_facts import AddressConflict
from ovenbird.plan.host.announcing import RECENT_S, Announcement, Owner

ROUND_S = 1.0
PER_ROUND = 20
"""Addresses that are probed in one turn, beside the suspects."""
PERIOD_S = 5.0
RECHECK_S = 2.0
"""Between two probes of a suspect."""
CONFIRMATIONS = 3
"""Answered probes that confirm a conflict, and unanswered ones that end it. They span more than a planned move."""
MAX_SUSPECTS = 16
PROXY_S = 60.0
"""How long an answer for a control address counts."""
UNSPECIFIED = "0.0.0.0"


@dataclass(frozen=True, slots=True)
class Probe:
    """An ARP request or a neighbor solicitation."""

    physnet: str
    vlan: int
    address: str
    sender: str = UNSPECIFIED
    """ARP's sender address."""


@lru_cache(maxsize=1024)
def control_addresses(cidr: str) -> frozenset[str]:
    """Return addresses all over a subnet; none if it is too small. Who answers for all of them is an ARP proxy."""
    subnet = ip_network(cidr)
    size = subnet.num_addresses
    return frozenset(str(subnet[min(size * eighth // 8, size - 2)]) for eighth in (1, 3, 5, 7) if size >= 8)


@dataclass(slots=True)
class _Suspect:
    """A MAC address that has answered for one of our addresses."""

    due_s: float
    answered: int = 1
    missed: int = 0
    """Probes sent since its last answer."""


class AddressWatch:
    """The probes of one gateway. Call `watch`, `hear` and `due` once every `TURN_S`; times are of one clock."""

    def __init__(self) -> None:
        self._owners: Mapping[Announcement, Owner] = {}
        self._due_s: dict[Announcement, float] = {}
        self._suspects: dict[tuple[Announcement, str], _Suspect] = {}
        self._controls: set[Probe] = set()
        self._control_answers: dict[tuple[Probe, str], float] = {}
        """Control probe and who answered it -> when."""

    def watch(self, owners: Mapping[Announcement, Owner], now_s: float) -> None:
        """Probe these from now on. A new one waits until the previous gateway has let go: its answer moves the MAC."""
        self._owners = owners
        self._due_s = {one: self._due_s.get(one, now_s + RECENT_S) for one in owners if one.address}
        self._suspects = {key: each for key, each in self._suspects.items() if key[0] in owners}

    def handle_replies(self, answers: Iterable[tuple[Probe, str]], now_s: float) -> set[Announcement]:
        """Take in answered probes, each with the MAC address in the answer; return what a second gateway answered."""
        heard = dict.fromkeys(answers)
        self._note_controls(heard, now_s)
        ours = {(one.physnet, one.vlan, one.address): one for one in self._due_s} if heard else {}
        duplicated = set()
        for probe, mac in heard:
            one = ours.get((probe.physnet, probe.vlan, probe.address))
            if one is None or not self._is_suspicious(one, probe, mac):
                continue
            if mac == one.mac:
                duplicated.add(one)
            if (suspect := self._suspects.get((one, mac))) is not None:
                suspect.answered, suspect.missed = suspect.answered + bool(suspect.missed), 0
            elif len(self._suspects) < MAX_SUSPECTS:
                self._suspects[one, mac] = _Suspect(now_s + RECHECK_S - ROUND_S)
        self._suspects = {key: each for key, each in self._suspects.items() if not self._is_proxy(*key)}
        return duplicated

    def due(self, now_s: float) -> list[Probe]:
        """Return the probes to send now; they count as sent."""
        soon_s = now_s + ROUND_S / 2  # turns are never exactly on time
        again = {key: each for key, each in self._suspects.items() if each.due_s <= soon_s}
        for key, suspect in again.items():
            suspect.due_s, suspect.missed = now_s + RECHECK_S, suspect.missed + 1
            if suspect.missed > CONFIRMATIONS:
                del self._suspects[key]
        suspected = {one for one, _ in self._suspects}
        waiting = (one for one, due_s in self._due_s.items() if due_s <= soon_s and one not in suspected)
        chosen = [*heapq.nsmallest(PER_ROUND, waiting, key=self._due_s.__getitem__), *(one for one, _ in again)]
        self._due_s |= dict.fromkeys(chosen, now_s + PERIOD_S)
        controls = {probe for one, mac in again if mac != one.mac for probe in self._controls_of(one)}
        self._controls = {probe for one, mac in self._suspects if mac != one.mac for probe in self._controls_of(one)}
        return list(dict.fromkeys((*self._probes(chosen), *controls)))

    @property
    def conflicts(self) -> tuple[AddressConflict, ...]:
        """The confirmed conflicts."""
        return tuple(
            AddressConflict(
                address=one.address,
                localnet=one.localnet,
                physnet=one.physnet,
                vlan=one.vlan,
                port=self._owners[one].port,
                mac=one.mac,
                other_mac=mac,
            )
            for one, mac in sorted(self._suspects)
            if self._suspects[one, mac].answered >= CONFIRMATIONS
        )

    def _probes(self, chosen: Iterable[Announcement]) -> Iterator[Probe]:
        """Yield the probes of these addresses.

        Without NAT, OVN answers for a router's own address only to senders in its subnet. So a router that has no other
        address is also asked from the subnet's network address, which no machine has.
        """
        addresses = Counter((one.localnet, one.mac) for one in self._due_s if "." in one.address)
        for one in chosen:
            yield Probe(one.physnet, one.vlan, one.address)
            if "." in one.address and addresses[one.localnet, one.mac] == 1 and not self._owners[one].is_distributed:
                subnet = self._subnet(one)
                if subnet.num_addresses > 2:
                    yield Probe(one.physnet, one.vlan, one.address, str(subnet.network_address))

    def _is_suspicious(self, one: Announcement, probe: Probe, mac: str) -> bool:
        if mac == one.mac:
            return not self._owners[one].is_distributed
        # Some proxies answer only requests with a sender address, so that control probes would not reveal them.
        return probe.sender == UNSPECIFIED and not self._is_proxy(one, mac)

    def _note_controls(self, answers: Iterable[tuple[Probe, str]], now_s: float) -> None:
        macs = {mac for _, mac in self._suspects}
        self._control_answers = {key: at_s for key, at_s in self._control_answers.items() if now_s - at_s < PROXY_S}
        self._control_answers |= {key: now_s for key in answers if key[0] in self._controls and key[1] in macs}

    def _is_proxy(self, one: Announcement, mac: str) -> bool:
        controls = self._controls_of(one)
        return bool(controls) and all((probe, mac) in self._control_answers for probe in controls)

    def _controls_of(self, one: Announcement) -> list[Probe]:
        return [Probe(one.physnet, one.vlan, address) for address in control_addresses(str(self._subnet(one)))]

    def _subnet(self, one: Announcement) -> IPv4Network | IPv6Network:
        """Return the router's subnet that has the address; a usual one around it if there is none."""
        address = ip_address(one.address)
        for text in self._owners[one].networks:
            try:
                subnet = ip_interface(text).network
            except ValueError:
                continue
            if address in subnet:
                return subnet
        return ip_network((address, 24 if address.version == 4 else 64), strict=False)
