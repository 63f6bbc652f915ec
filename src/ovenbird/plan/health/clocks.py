"""Whether the hosts' clocks agree: certificates, and the order of events, go by them. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

MAX_SKEW_S = 5.0
"""A sign takes a second or two to come from a host that is busy."""


def clock_warnings(ahead_s: Mapping[str, float], observer: str) -> Iterator[str]:
    """Yield, for people, whose clock is wrong; `ahead_s`: how far each host's is ahead of the observer's."""
    far = {name: by_s for name, by_s in sorted(ahead_s.items()) if abs(by_s) > MAX_SKEW_S and name != observer}
    others = [by_s for name, by_s in ahead_s.items() if name != observer]
    if len(far) > 1 and 2 * len(far) > len(others) and len({by_s > 0 for by_s in far.values()}) == 1:
        by_s = sorted(far.values())[len(far) // 2]
        far = {observer: -by_s}
    for name, by_s in far.items():
        way = "ahead" if by_s > 0 else "behind"
        wrong = f"the clock of {name} is {abs(by_s):.0f} s {way}"
        yield f"{wrong}: `timedatectl` there tells whether it follows a time server"
