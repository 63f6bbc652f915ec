"""The ordinary events of a site, and what each of them must show. Pure.

No gateway is broken in any of them. Ovenbird must therefore cost no packet and no connection that stock OVN keeps.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from statistics import median_low

from ovenbird_lab.drill.guarantees.table import BGP, PLAIN

UPLINKS = PLAIN, BGP
PLACEMENTS = ONE, BOTH = "one", "both"
"""The gateways that have routers."""
MARGIN_MS = 300
PERIODS, PAUSES = 4, 6
"""Where chance decides the outage of stock OVN too, a run has this many samples. Those of pauses spread over 2 s."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Event:
    """Something that happens at a site."""

    name: str
    title: str
    lasts_s: float
    outlasts_bfd: bool = False
    """Whether the lab's BFD detection time is added to `lasts_s`. A slow machine has slower timers."""
    after_s: float = 2.0
    """How long the traffic is watched after it has ended."""
    repeats: int = 1
    periods: int = 1
    """The parts of equal length in which each repetition is measured."""
    uplinks: tuple[str, ...] = (PLAIN,)

    @property
    def is_congestion(self) -> bool:
        """Whether a link is full."""
        return self.periods > 1


def _congestion(name: str, title: str, uplinks: tuple[str, ...] = (PLAIN,)) -> Event:
    return Event(name=name, title=title, lasts_s=22, periods=PERIODS, uplinks=uplinks)


def _underlay_pause(name: str, title: str) -> Event:
    return Event(name=name, title=title, lasts_s=2, after_s=6, repeats=PAUSES, uplinks=UPLINKS)


def _bfd_loss(name: str, title: str) -> Event:
    return Event(name=name, title=title, lasts_s=0.2, outlasts_bfd=True, after_s=4, repeats=PERIODS, uplinks=(BGP,))


_EVENTS = (
    _underlay_pause("underlay-pause", "The switch of the tunnels pauses for 2 s"),
    _underlay_pause("underlay-pause-one-core", "The same, with one core"),
    Event(name="external-pause", title="The external switch pauses for 2 s", lasts_s=2, after_s=4),
    Event(name="external-pause-one-core", title="The same, with one core", lasts_s=2, after_s=4),
    Event(name="management-pause", title="The central host is cut off for 6 s", lasts_s=6, after_s=6),
    Event(name="switch-forgets", title="The external switch keeps losing its MAC table", lasts_s=5),
    Event(name="ethertype-filter", title="The external switch drops unknown EtherTypes", lasts_s=16),
    Event(name="broadcast-storm", title="A machine broadcasts 200 ARP requests a second", lasts_s=8),
    _congestion("uplink-full", "A policer drops the excess of one router's inbound traffic", UPLINKS),
    _congestion("uplink-full-outbound", "A policer drops the excess of its outbound traffic"),
    _congestion("uplink-flooded", "Its inbound traffic is four times the uplink's capacity"),
    _congestion("uplink-queue", "Its inbound traffic fills a queue of 0.3 s"),
    _congestion("upstream-link-full", "The upstream router's link is full"),
    _congestion("gateway-underlay-full", "A gateway's underlay link is full"),
    _congestion("compute-underlay-full", "A compute host's underlay link is full"),
    _bfd_loss("bfd-lost", "A full link drops the BFD packets from a BGP neighbor"),
    _bfd_loss("bfd-lost-outbound", "A full link drops those to the neighbor"),
    Event(name="address-blocked", title="The upstream blocks one router's address", lasts_s=10, uplinks=UPLINKS),
    Event(name="pings-ignored", title="The upstream stops answering pings", lasts_s=10, uplinks=UPLINKS),
    Event(name="neighbor-ignores-pings", title="One BGP neighbor stops answering pings", lasts_s=20, uplinks=(BGP,)),
    Event(name="pings-limited", title="The upstream answers two pings a second", lasts_s=20, uplinks=UPLINKS),
    Event(name="arp-ignored", title="The upstream answers no ARP request for 35 s", lasts_s=35, after_s=4),
    Event(name="arp-limited", title="The upstream answers three ARP requests a second", lasts_s=16),
    Event(name="large-frames-dropped", title="The upstream's MTU is too small", lasts_s=16),
    Event(name="learns-from-ip", title="The upstream learns MAC addresses from IP packets", lasts_s=6),
    Event(name="vrrp-failover", title="A keepalived pair fails over and back", lasts_s=4, after_s=4),
    Event(name="vrrp-failover-vmac", title="The same, with a virtual MAC address", lasts_s=4, after_s=4),
    Event(name="former-master-answers", title="A former upstream master keeps answering", lasts_s=8),
    Event(name="upstream-reboot", title="The upstream router reboots", lasts_s=10, after_s=5),
    Event(name="ecmp-staggered", title="Two ECMP next hops return 2 s apart", lasts_s=4, after_s=16),
    Event(name="ecmp-arp-ignored", title="One ECMP next hop answers no ARP request", lasts_s=10),
    Event(name="compute-reboot", title="A compute host reboots", lasts_s=5, after_s=12),
    Event(name="compute-saturated", title="A compute host is saturated", lasts_s=10),
)
EVENTS = {event.name: event for event in _EVENTS}


@dataclass(frozen=True, slots=True, kw_only=True)
class Case:
    """One event in one lab."""

    uplink: str
    placement: str
    event: str

    @property
    def name(self) -> str:
        """Its key in the results."""
        return f"{self.uplink} {self.placement} {self.event}"


def cases(uplink: str) -> list[Case]:
    """Return the cases of one lab."""
    events = [event.name for event in _EVENTS if uplink in event.uplinks]
    return [Case(uplink=uplink, placement=placement, event=event) for placement in PLACEMENTS for event in events]


@dataclass(frozen=True, slots=True, kw_only=True)
class Measurement:
    """What the workloads have seen in one run of an event."""

    outages_ms: Mapping[str, Sequence[int]]
    """Service -> its longest loss in each repetition or period."""
    connections: int
    broken: Sequence[str]


@dataclass(frozen=True, slots=True, kw_only=True)
class Cell:
    """The result of one case."""

    case: Case
    ours: Measurement
    stock: Measurement
    """The same lab with the agents stopped."""
    moved: Sequence[str]
    blamed: Sequence[str]
    machine: str = ""

    def failures(self) -> Iterator[str]:
        """Yield what contradicts the expectation."""
        for service, outages_ms in self.ours.outages_ms.items():
            ours_ms, stock_ms = median_low(outages_ms), self._stock_ms(service)
            if ours_ms > stock_ms + MARGIN_MS:
                yield f"{service} stopped for {ours_ms} ms, and with stock OVN for {stock_ms} ms"
        if broken := sorted(set(self.ours.broken) - set(self.stock.broken)):
            yield f"connections broke that stock OVN keeps: {', '.join(broken)}"
        yield from (f"{router} moved" for router in self.moved)
        yield from (f"{gateway} was blamed" for gateway in self.blamed)

    def _stock_ms(self, service: str) -> int:
        """Return a service's longest outage with stock OVN.

        On a full link, the phase of its pings decides for a whole run which of the affected services loses most.
        """
        longest_ms = {name: max(outages_ms) for name, outages_ms in self.stock.outages_ms.items()}
        is_congested = EVENTS[self.case.event].is_congestion and longest_ms[service] > 0
        return max(longest_ms.values()) if is_congested else longest_ms[service]
