"""Decides for how long a gateway may lack a BGP session that BFD has ended, while the neighbor answers pings. Pure.

A link that is merely full drops a few BFD packets in a row now and then. The routers would only fill the next one.
Times are monotonic.
"""

from dataclasses import dataclass

RETURN_S = 5.0
"""The time that each session gets to return."""
TOTAL_S, WINDOW_S = 15.0, 60.0
"""Flaps are frequent if they add up to this time in a window."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Flaps:
    """The recent flaps of one gateway's uplink."""

    ended: tuple[tuple[float, float], ...] = ()
    """When each began and ended."""
    began_s: float | None = None
    """Of the one that still lasts."""

    def after(self, now_s: float, *, is_up: bool, has_flapped: bool) -> Flaps:
        """Return the state after a poll of the sessions."""
        ended = tuple(flap for flap in self.ended if now_s - flap[1] < WINDOW_S)
        if self.began_s is None:
            return Flaps(ended=ended, began_s=now_s if has_flapped else None)
        if is_up:
            return Flaps(ended=(*ended, (self.began_s, min(now_s, self.began_s + RETURN_S))))
        return Flaps(ended=ended, began_s=self.began_s)

    def is_returning(self, now_s: float) -> bool:
        """Return whether the session is down, but does not count as failed yet."""
        return self.began_s is not None and now_s - self.began_s < RETURN_S

    @property
    def are_frequent(self) -> bool:
        """Whether the session is down for much of the time. The link may be faulty, or just very full."""
        return sum(end_s - began_s for began_s, end_s in self.ended) >= TOTAL_S
