"""Combines failed checks and measured loss into the gateways that each gateway port avoids. Pure."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from itertools import permutations

from ovenbird.model.reports.loss import NO_LOSS
from ovenbird.plan.gateways.comparison import NOTHING, Comparison, compare, to_avoid
from ovenbird.plan.gateways.health import Measurements, severity
from ovenbird.plan.gateways.hysteresis import HoldDown
from ovenbird.plan.gateways.path_loss import MTU_PERCENT, Cuts, Path, Reports, find_cuts, has_loss, path_loss

FLAPPING_PERCENT = 10.0
"""With this loss of round trips, a BFD session goes down every few minutes."""
EVERY_S = 0.5


class Ranking:
    """The comparisons of all gateway ports. They cost nothing while no gateway loses packets."""

    def __init__(self, hold_down: HoldDown) -> None:
        self.cuts = Cuts()
        self.lossy: dict[str, dict[str, str]] = {}
        """Gateway port -> gateway -> why it is avoided."""
        self.unstable_pairs: frozenset[frozenset[str]] = frozenset()
        """Gateways between which BFD would flap, so that the avoided one would keep claiming the routers."""
        self._hold_down = hold_down
        self._states: dict[str, Comparison] = {}
        self._usable: dict[str, frozenset[str]] = {}
        self._last: tuple[float, object] = (0.0, None)

    def update(
        self,
        paths: Callable[[], Mapping[str, Path]],
        measured: Sequence[Measurements],
        reports: Reports,
        out_of_service: Collection[str],
        now_s: float,
    ) -> None:
        """Compare the gateways again."""
        is_first = self.cuts.up is None
        self.cuts = find_cuts(self.cuts, [one.name for one in measured], reports, now_s)
        gateways = {one.name: reports[one.name] for one in measured if one.name in reports}
        urgent = self.cuts.confirmed, measured, out_of_service
        is_due = any(one.worse_since_s is not None for each in self._states.values() for one in each.standings.values())
        is_quiet = not (is_due or self.lossy or self.cuts.confirmed or any(map(has_loss, gateways.values())))
        if is_quiet or (urgent == self._last[1] and now_s - self._last[0] < EVERY_S):
            return
        before, self._states, self._last = self._states, {}, (now_s, urgent)
        self._usable = {}
        for port, path in paths().items():
            eligible = (one for one in measured if one.name in path.gateways and one.name not in out_of_service)
            scores = {one.name: severity(one, path.need) for one in eligible}
            usable = frozenset(name for name, score in scores.items() if score == min(scores.values()))
            losses = {
                name: path_loss(name, path, gateways, self.cuts.confirmed) for name in path.gateways & set(gateways)
            }
            state = compare(None if is_first else before.get(port, NOTHING), losses, usable, now_s, self._hold_down)
            if state != NOTHING:
                self._states[port], self._usable[port] = state, usable
        self.lossy = {port: avoided for port, state in self._states.items() if (avoided := state.avoided)}
        avoided_ones = {name for port, each in self.lossy.items() if self._usable[port] - set(each) for name in each}
        self.unstable_pairs = frozenset(
            frozenset((one, other))
            for one, other in permutations(gateways, 2)
            for loss in [gateways[other].fitness.loss.hosts.get(one, NO_LOSS)]
            if one in avoided_ones and loss.least and FLAPPING_PERCENT <= loss.percent < MTU_PERCENT
        )

    def unhealthy(self, failing: Mapping[str, frozenset[str]]) -> dict[str, frozenset[str]]:
        """Return the gateways to avoid by gateway port, given those that have failed a check."""
        none = frozenset[str]()
        found = {port: to_avoid(failing.get(port, none), each, self._usable[port]) for port, each in self.lossy.items()}
        return {port: names for port, names in {**failing, **found}.items() if names}
