"""Detects clock skew between hosts. Certificates and the order of events depend on the clocks. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

MAX_SKEW_S = 5.0
"""The tolerance covers the second or two that a busy host's heartbeat can be delayed."""


def clock_warnings(ahead_s: Mapping[str, float], observer: str) -> Iterator[str]:
    """Yield a warning for each wrong clock. `ahead_s` has each host's offset from the observer's clock."""
    far = {name: by_s for name, by_s in sorted(ahead_s.items()) if abs(by_s) > MAX_SKEW_S and name != observer}
    others = [by_s for name, by_s in ahead_s.items() if name != observer]
    if len(far) > 1 and 2 * len(far) > len(others) and len({by_s > 0 for by_s in far.values()}) == 1:
        by_s = sorted(far.values())[len(far) // 2]
        far = {observer: -by_s}
    for name, by_s in far.items():
        way = "ahead" if by_s > 0 else "behind"
        wrong = f"the clock on {name} is {abs(by_s):.0f} s {way}"
        yield f"{wrong}: run `timedatectl` on that host to check NTP synchronization"
