"""Schedules a gateway's address conflict probes, and decides which replies are conflicts. Pure.

Probes leave through the uplink and never reach the host's own OVN, so any reply comes from another machine. A reply
with the router's MAC address comes from a second gateway. Distributed floating IPs are the exception: the workload's
host answers for them with the floating IP's MAC address.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import lru_cache
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_interface, ip_network
from itertools import groupby
from operator import itemgetter

from ovenbird.model.reports.address_conflicts import AddressConflict
from ovenbird.plan.gateway_host.announcing.schedule import RECENT_S, Announcement, Owner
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
        self._due_s = {owned: self._due_s.get(owned, now_s + RECENT_S) for owned in owners if owned.address}
        self._suspects = {(owned, mac): suspect for (owned, mac), suspect in self._suspects.items() if owned in owners}

    def handle_replies(self, answers: Iterable[tuple[Probe, str]], now_s: float) -> set[Announcement]:
        """Process (probe, responder's MAC) pairs, and return the addresses that a second gateway answered for."""
        replies = dict.fromkeys(answers)
        self._note_controls(replies, now_s)
        ours = {(owned.physnet, owned.vlan, owned.address): owned for owned in self._due_s} if replies else {}
        duplicated = set()
        for probe, mac in replies:
            owned = ours.get((probe.physnet, probe.vlan, probe.address))
            if owned is None or not self._is_suspicious(owned, probe, mac):
                continue
            if mac == owned.mac:
                duplicated.add(owned)
            if (suspect := self._suspects.get((owned, mac))) is not None:
                if suspect.missed:  # several replies in one round count once
                    suspect.answered += 1
                suspect.missed = 0
            elif len(self._suspects) < MAX_SUSPECTS:
                self._suspects[owned, mac] = _Suspect(now_s + RECHECK_S - ROUND_S)
        self._suspects = {key: suspect for key, suspect in self._suspects.items() if not self._is_proxy(*key)}
        return duplicated

    def due(self, now_s: float, frames_per_s: Mapping[str, float] | None = None) -> list[Probe]:
        """Return the probes to send now, within each physical network's budget, and record them as sent."""
        soon_s = now_s + ROUND_S / 2  # rounds are never exactly on time
        again = {key: suspect for key, suspect in self._suspects.items() if suspect.due_s <= soon_s}
        for key, suspect in again.items():
            suspect.due_s = now_s + RECHECK_S
            suspect.missed += 1
            if suspect.missed > CONFIRMATIONS:
                del self._suspects[key]
        suspected = {owned for owned, _ in self._suspects}
        waiting = (owned for owned, due_s in self._due_s.items() if due_s <= soon_s and owned not in suspected)
        regular = self._within_budget(sorted(waiting, key=self._due_s.__getitem__), frames_per_s or {}, now_s)
        self._due_s |= {owned: now_s + PERIOD_S for owned, _ in again}
        rechecks = [probe for _, probe in self._probes(owned for owned, _ in again)]
        self._controls = self._control_probes(self._suspects)
        return list(dict.fromkeys((*regular, *rechecks, *self._control_probes(again))))

    def _control_probes(self, suspects: Iterable[tuple[Announcement, str]]) -> set[Probe]:
        """Return the probes that tell an ARP proxy from a machine that has the address. A gateway is never a proxy."""
        return {probe for owned, mac in suspects if mac != owned.mac for probe in self._controls_of(owned)}

    def _within_budget(self, waiting: list[Announcement], rates: Mapping[str, float], now_s: float) -> list[Probe]:
        probes = []
        for physnet in sorted({owned.physnet for owned in waiting}):
            rate = rates.get(physnet, 2 * PER_ROUND)
            bucket = self._buckets.setdefault(physnet, Bucket())
            bucket.fill(rate, rate * ROUND_S, now_s)
            chosen = [owned for owned in waiting if owned.physnet == physnet][:PER_ROUND]
            for owned, pairs in groupby(self._probes(chosen), key=itemgetter(0)):
                # With a budget of one frame a round, an address' second probe would otherwise never be sent.
                unsent = [probe for _, probe in pairs if probe != self._half_done.get(physnet)]
                affordable = [probe for probe in unsent if bucket.take()]
                probes += affordable
                if affordable != unsent:
                    if affordable:
                        self._half_done[physnet] = affordable[0]
                    break
                self._half_done.pop(physnet, None)
                self._due_s[owned] = now_s + PERIOD_S
        return probes

    @property
    def conflicts(self) -> tuple[AddressConflict, ...]:
        """The confirmed conflicts."""
        return tuple(
            AddressConflict(
                address=owned.address,
                localnet=owned.localnet,
                physnet=owned.physnet,
                vlan=owned.vlan,
                port=self._owners[owned].port,
                mac=owned.mac,
                other_mac=mac,
            )
            for owned, mac in sorted(self._suspects)
            if self._suspects[owned, mac].answered >= CONFIRMATIONS
        )

    def _probes(self, chosen: Iterable[Announcement]) -> Iterator[tuple[Announcement, Probe]]:
        """Yield the probes for these addresses.

        Without NAT, OVN answers for a router's own address only to senders in its subnet. A router that has no other
        address is therefore also probed from the subnet's network address, which no machine uses.
        """
        ipv4_counts = Counter((owned.localnet, owned.mac) for owned in self._due_s if "." in owned.address)
        for owned in chosen:
            yield owned, Probe(owned.physnet, owned.vlan, owned.address)
            if (
                "." in owned.address
                and ipv4_counts[owned.localnet, owned.mac] == 1
                and not self._owners[owned].is_distributed
            ):
                subnet = self._subnet(owned)
                if subnet.num_addresses > 2:
                    yield owned, Probe(owned.physnet, owned.vlan, owned.address, str(subnet.network_address))

    def _is_suspicious(self, owned: Announcement, probe: Probe, mac: str) -> bool:
        if mac == owned.mac:
            return not self._owners[owned].is_distributed
        # Some proxies answer only requests that have a sender address, so control probes would not reveal them.
        return probe.sender == UNSPECIFIED and not self._is_proxy(owned, mac)

    def _note_controls(self, answers: Iterable[tuple[Probe, str]], now_s: float) -> None:
        macs = {mac for _, mac in self._suspects}
        self._control_answers = {key: at_s for key, at_s in self._control_answers.items() if now_s - at_s < PROXY_S}
        for probe, mac in answers:
            if probe in self._controls and mac in macs:
                self._control_answers[probe, mac] = now_s

    def _is_proxy(self, owned: Announcement, mac: str) -> bool:
        controls = self._controls_of(owned)
        return bool(controls) and all((probe, mac) in self._control_answers for probe in controls)

    def _controls_of(self, owned: Announcement) -> list[Probe]:
        return [Probe(owned.physnet, owned.vlan, address) for address in control_addresses(str(self._subnet(owned)))]

    def _subnet(self, owned: Announcement) -> IPv4Network | IPv6Network:
        """Return the router's subnet that contains the address, or else the surrounding /24 or /64."""
        address = ip_address(owned.address)
        for text in self._owners[owned].networks:
            try:
                subnet = ip_interface(text).network
            except ValueError:
                continue
            if address in subnet and subnet.num_addresses > 1:  # outgoing addresses are /32
                return subnet
        return ip_network((address, 24 if address.version == 4 else 64), strict=False)
