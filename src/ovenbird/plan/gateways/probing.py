"""From single answers to a state with hysteresis: what one measurement says after so many good and bad tries.

Pure: whoever measures feeds outcomes in. What never answered was never good, so its silence proves nothing: unknown.

One unanswered try raises a doubt, and doubt is settled quickly: the next tries follow closely, until it has answered
or is bad, and some more after that, so that what answers again at once is good again before anybody has acted.
"""

from __future__ import annotations

from dataclasses import dataclass

from ovenbird.model.facts import State

FAILURE_THRESHOLD = 5
SUCCESS_THRESHOLD = 3
NORMAL_INTERVAL_S = 0.15
FAST_INTERVAL_S = 0.05
SLOW_INTERVAL_S = 1.05
"""Times between tries: of what answers; of what is in doubt; of what is silent."""
FAST_PROBES_AFTER_FAILURE = 6


@dataclass(frozen=True, slots=True, kw_only=True)
class ProbeState:
    """A row of tries of the same kind."""

    state: State = State.UNKNOWN
    missed: int = 0
    """In a row."""
    answered: int = 0
    """In a row."""
    tries: int = 0
    """Since it became what it is."""

    @property
    def pause_s(self) -> float:
        """Time from one try to the next, seconds: also how long the answer to a try is waited for."""
        match self.state:
            case State.OK:
                return FAST_INTERVAL_S if self.missed else NORMAL_INTERVAL_S
            case State.BAD:
                return FAST_INTERVAL_S if self.tries < FAST_PROBES_AFTER_FAILURE else SLOW_INTERVAL_S
            case _:
                return SLOW_INTERVAL_S

    def after_reply(self) -> ProbeState:
        """Return what is known after an answer."""
        answered = self.answered + 1
        good = self.state is not State.BAD or answered >= SUCCESS_THRESHOLD
        return self._after(State.OK if good else State.BAD, missed=0, answered=answered)

    def after_timeout(self) -> ProbeState:
        """Return what is known after a try without an answer."""
        missed = self.missed + 1
        bad = self.state is State.OK and missed >= FAILURE_THRESHOLD
        return self._after(State.BAD if bad else self.state, missed=missed, answered=0)

    def _after(self, state: State, *, missed: int, answered: int) -> ProbeState:
        tries = self.tries + 1 if state is self.state else 0
        return ProbeState(state=state, missed=missed, answered=answered, tries=tries)
