"""Estimates from a sample of a conntrack table who fills it, and how many SNAT ports are in use. Pure."""

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence

from ovenbird.model.objects.kinds import Key
from ovenbird.model.reports.sections import UsageReport
from ovenbird.plan.conntrack.entries import Entry

SAMPLE = 2000
SNAT_PORTS = 65536 - 1024
"""For one external address, destination and protocol."""
STEP_PERCENT = 5


def percent(used: float, most: int) -> int:
    """Return a share in coarse steps, because each change of a host report is a database write."""
    return min(100, int(100 * used / most) // STEP_PERCENT * STEP_PERCENT) if most else 0


def is_worth_sampling(count: int, most: int) -> bool:
    """Return whether the table, or the ports for one destination, can be half full."""
    return 2 * count >= min(most or SNAT_PORTS, SNAT_PORTS)


def users(sample: Sequence[Entry], count: int, owners: Mapping[int, Key]) -> UsageReport:
    """Return the fields of the report that need a sample. `owners` has the port or router of each zone."""
    by_owner, by_destination = defaultdict[Key | None, list[Entry]](list), defaultdict[object, list[Entry]](list)
    for entry in sample:
        by_owner[owner := owners.get(entry.zone)].append(entry)
        if owner and owner.kind == "Router" and entry.original.source != (reply := entry.reply).destination:
            by_destination[entry.zone, entry.protocol, reply.destination, reply.source, reply.source_port].append(entry)
    shares, snat_users = {}, {}
    for entries in sorted(by_destination.values(), key=len):
        if share := percent(len(entries) * count / len(sample), SNAT_PORTS):
            router, reply = owners[entries[0].zone].name, entries[0].reply
            shares[router] = share
            snat_users[router] = f"for {reply.source} port {reply.source_port}{_busiest(entries)}"
    top = max(by_owner.items(), key=lambda each: len(each[1]), default=None)
    top_user = f"{top[0] or 'the host itself'}{_busiest(top[1])}" if top else ""
    return UsageReport(top_user=top_user, snat_percent=shares, snat_users=snat_users)


def _busiest(entries: Sequence[Entry]) -> str:
    """Name the address that has opened most of these connections, or else the one that they go to."""
    for way, ends in (("from", [one.original for one in entries]), ("to", [one.reply for one in entries])):
        ((address, count),) = Counter(end.source for end in ends).most_common(1)
        if 2 * count > len(entries):
            return f", mostly {way} {address}"
    return ""
