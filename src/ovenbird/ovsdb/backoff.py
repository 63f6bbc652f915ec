"""Computes the delay before a retry. It is a pure function, so it can be tested and simulated.

It must never sleep, read a clock or keep state. The caller supplies the randomness.
"""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Backoff:
    """Exponential backoff with jitter, so that the clients of a failed server do not all reconnect at once."""

    first_ms: int = 50
    """Delay after the first failure. It is short, because a Raft election takes only about one second."""
    cap_ms: int = 2000
    """Maximum delay, so that clients return soon after a server is repaired."""
    factor: float = 1.7
    jitter: float = 0.5
    """Random fraction of the delay: 0.5 gives between 50 % and 100 % of the nominal delay."""

    def delay_ms(self, failures: int, random: float) -> float:
        """Return the delay after this many consecutive failures (none for 0). `random` is in [0, 1)."""
        if failures <= 0:
            return 0.0
        exponent = min(failures - 1, 64)
        nominal = min(float(self.cap_ms), self.first_ms * self.factor**exponent)
        return nominal * (1.0 - self.jitter * random)
