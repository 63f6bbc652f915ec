"""Schedules a gateway's address conflict probes, and decides which replies are conflicts. Pure.

Probes leave through the uplink and never reach the host's own OVN, so any reply comes from another machine. A reply
with the router's MAC address comes from a second gateway. Distributed floating IPs are the exception: the workload's
host answers for them with the floating IP's MAC address.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import lru_cache
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_interface, ip_network
from itertools import groupby
from operator import itemgetter

from ovenbird.model.reports.address_conflicts import AddressConflict
from ovenbird.plan.gateway_host.announcing import RECENT_S, Announcement, Owner
from ovenbird.plan.gateway_host.budget import Bucket

ROUND_S = 1.0
PER_ROUND = 20
"""The most addresses that are probed per round, in addition to the suspects."""
PERIOD_S = 5.0
RECHECK_S = 2.0
"""The probe interval for a suspect."""
CONFIRMATIONS = 3
"""Consecutive replies that confirm a conflict, or misses that clear it. They span more time than a planned move."""
MAX_SUSPECTS = 16
PROXY_S = 60.0
"""How long a reply for a control address counts."""
UNSPECIFIED = "0.0.0.0"


@dataclass(frozen=True, slots=True)
class Probe:
    """An ARP request or a neighbor solicitation."""

    physnet: str
    vlan: int
    address: str
    sender: str = UNSPECIFIED
    """The ARP sender address."""


@lru_cache(maxsize=1024)
def control_addresses(cidr: str) -> frozenset[str]:
    """Return addresses spread over a subnet, or none if it is too small. Only an ARP proxy answers for all of them."""
    subnet = ip_network(cidr)
    size = subnet.num_addresses
    return frozenset(str(subnet[min(size * eighth // 8, size - 2)]) for eighth in (1, 3, 5, 7) if size >= 8)


@dataclass(slots=True)
class _Suspect:
    """A MAC address that has answered for one of our addresses."""

    due_s: float
    answered: int = 1
    missed: int = 0
    """Probes sent since its last reply."""


class AddressWatch:
    """The probes of one gateway. Call `watch`, `handle_replies` and `due` every `ROUND_S`, with the same clock."""

    def __init__(self) -> None:
        self._owners: Mapping[Announcement, Owner] = {}
        self._due_s: dict[Announcement, float] = {}
        self._suspects: dict[tuple[Announcement, str], _Suspect] = {}
        self._buckets: dict[str, Bucket] = {}
        self._half_done: dict[str, Probe] = {}
        """Physical network -> the first of an address' two probes, if the second had to wait."""
        self._controls: set[Probe] = set()
        self._control_answers: dict[tuple[Probe, str], float] = {}
        """(control probe, responder's MAC address) -> time of the reply."""

    def watch(self, owners: Mapping[Announcement, Owner], now_s: float) -> None:
        """Set the addresses to probe.

        A new address waits until the previous gateway has released it, because its reply would redirect the switches.
        """
        self._owners = owners
        self._due_s = {one: self._due_s.get(one, now_s + RECENT_S) for one in owners if one.address}
        self._suspects = {key: each for key, each in self._suspects.items() if key[0] in owners}

    def handle_replies(self, answers: Iterable[tuple[Probe, str]], now_s: float) -> set[Announcement]:
        """Process (probe, responder's MAC) pairs, and return the addresses that a second gateway answered for."""
        replies = dict.fromkeys(answers)
        self._note_controls(replies, now_s)
        ours = {(one.physnet, one.vlan, one.address): one for one in self._due_s} if replies else {}
        duplicated = set()
        for probe, mac in replies:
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

    def due(self, now_s: float, frames_per_s: Mapping[str, float] | None = None) -> list[Probe]:
        """Return the probes to send now, within each physical network's budget, and record them as sent."""
        soon_s = now_s + ROUND_S / 2  # rounds are never exactly on time
        again = {key: each for key, each in self._suspects.items() if each.due_s <= soon_s}
        for key, suspect in again.items():
            suspect.due_s, suspect.missed = now_s + RECHECK_S, suspect.missed + 1
            if suspect.missed > CONFIRMATIONS:
                del self._suspects[key]
        suspected = {one for one, _ in self._suspects}
        waiting = (one for one, due_s in self._due_s.items() if due_s <= soon_s and one not in suspected)
        regular = self._within_budget(sorted(waiting, key=self._due_s.__getitem__), frames_per_s or {}, now_s)
        self._due_s |= {one: now_s + PERIOD_S for one, _ in again}
        controls = {probe for one, mac in again if mac != one.mac for probe in self._controls_of(one)}
        self._controls = {probe for one, mac in self._suspects if mac != one.mac for probe in self._controls_of(one)}
        return list(
            dict.fromkeys((*regular, *(probe for _, probe in self._probes(one for one, _ in again)), *controls))
        )

    def _within_budget(self, waiting: list[Announcement], rates: Mapping[str, float], now_s: float) -> list[Probe]:
        found = []
        for physnet in sorted({one.physnet for one in waiting}):
            rate, bucket = rates.get(physnet, 2 * PER_ROUND), self._buckets.setdefault(physnet, Bucket())
            bucket.fill(rate, rate * ROUND_S, now_s)
            chosen = [one for one in waiting if one.physnet == physnet][:PER_ROUND]
            for one, pairs in groupby(self._probes(chosen), key=itemgetter(0)):
                probes = [probe for _, probe in pairs]
                left = [probe for probe in probes if probe != self._half_done.get(physnet)]
                found += (sent := [probe for probe in left if bucket.take()])
                if sent != left:
                    self._half_done |= {physnet: sent[0]} if sent else {}
                    break
                self._half_done.pop(physnet, None)
                self._due_s[one] = now_s + PERIOD_S
        return found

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

    def _probes(self, chosen: Iterable[Announcement]) -> Iterator[tuple[Announcement, Probe]]:
        """Yield the probes for these addresses.

        Without NAT, OVN answers for a router's own address only to senders in its subnet. A router that has no other
        address is therefore also probed from the subnet's network address, which no machine uses.
        """
        addresses = Counter((one.localnet, one.mac) for one in self._due_s if "." in one.address)
        for one in chosen:
            yield one, Probe(one.physnet, one.vlan, one.address)
            if "." in one.address and addresses[one.localnet, one.mac] == 1 and not self._owners[one].is_distributed:
                subnet = self._subnet(one)
                if subnet.num_addresses > 2:
                    yield one, Probe(one.physnet, one.vlan, one.address, str(subnet.network_address))

    def _is_suspicious(self, one: Announcement, probe: Probe, mac: str) -> bool:
        if mac == one.mac:
            return not self._owners[one].is_distributed
        # Some proxies answer only requests that have a sender address, so control probes would not reveal them.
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
        """Return the router's subnet that contains the address, or else the surrounding /24 or /64."""
        address = ip_address(one.address)
        for text in self._owners[one].networks:
            try:
                subnet = ip_interface(text).network
            except ValueError:
                continue
            if address in subnet and subnet.num_addresses > 1:  # outgoing addresses are /32
                return subnet
        return ip_network((address, 24 if address.version == 4 else 64), strict=False)
