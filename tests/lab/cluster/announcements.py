"""Times the announcements in a capture, from the claim of a router."""

from collections.abc import Iterable

from tests.lab.cluster.site import Capture, seconds_of
from tests.waiting import eventually

REPEATED = 5
"""Announcements of a MAC address within two seconds. OVN itself sends only at 1 s and 3 s."""


def sent_s(seen: Capture, claim_ns: int, *patterns: str) -> list[float]:
    return [seconds_of(line) - claim_ns / 1e9 for line in seen.matching(*patterns)]


async def repeated_s(seen: Capture, claim_ns: int, of_mac: str, of_addresses: Iterable[str]) -> dict[str, list[float]]:
    """Wait until a MAC address and each IP address, given as patterns, were repeated. Return the latter's times."""
    times: dict[str, list[float]] = {pattern: [] for pattern in of_addresses}

    def are_repeated() -> bool:
        times.update({pattern: sent_s(seen, claim_ns, of_mac, pattern) for pattern in times})
        rounds = {round(at, 2) for at in sent_s(seen, claim_ns, of_mac) if at < 2.5}
        return len(rounds) >= REPEATED and min(map(len, times.values())) > 2

    await eventually(are_repeated, within_s=10)
    return times
