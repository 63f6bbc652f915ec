"""Decides which next hops a host probes on one interface, and when one is down. Pure; times are monotonic.

One next hop, the sentinel, is probed often and stands for the whole path. The others take turns within the budget.

A router may police or delay its replies while it forwards normally. So a next hop is down only after a silence that
chance cannot explain, at the rate at which this gateway or the luckiest other one misses probes. The gateways tell each
other of a miss at once, and the others then probe too. If all of them lose probes, all slow down.
"""

import math
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from itertools import pairwise

from ovenbird.model.reports.facts import State
from ovenbird.model.reports.loss import NO_LOSS, UplinkLoss
from ovenbird.plan.gateway_host.budget import Bucket, shares
from ovenbird.plan.gateway_host.probes.loss import LossWindow
from ovenbird.plan.gateway_host.probes.messages import POLICED_RATE, Experience
from ovenbird.plan.gateway_host.probes.probed_hop import FAILURE_THRESHOLD, FORWARDED_S, NextHop, Probe, Subject

SUCCESS_THRESHOLD = 3
"""The consecutive replies after which it is up again."""
FAST_INTERVAL_S = 0.05
"""The time allowed for a reply from a next hop that has missed a probe."""
TICK_S = 0.1
"""Also the time allowed for a reply."""
EARLY_S = 0.005
CHANCE = 1e-6
SHARED_MISSES, LOSSY_MISSES = 25, 60
"""The most misses that are ever needed: if no gateway gets replies, and if all lose some."""
DOUBT_MISSES = 3
FULL_SIZE_EVERY = 5
WITNESSES = 2
"""If this many other next hops fall silent with the sentinel, all count as down."""
CROSS_CHECKS = 3
LOSSY_GAPS, LOSSY_S = 3, 10.0
FOCUS_INTERVAL_S = 0.3
"""For one next hop that loses probes while the sentinel does not."""
MAX_SLOWDOWN, SLOWER_AFTER_S, FASTER_AFTER_S = 8, 2.0, 120.0
SLOW_REPLIES, SLOW_FACTOR, SLOW_S = 3, 5, 60.0
"""After this many late replies, a router gets this much more time, for this long."""
MAX_SILENT = 32
PEAK = 1.3
"""With retries, the probes of any second stay below this multiple of the budget."""
RESERVED_PROBES = 3
"""This much of the peak is kept for the sentinel and its witnesses."""


class Prober[Address]:
    """The next hops of one interface. Call `tick` every `pause_s`, and after `hear`.

    A call sends each next hop at most one probe, so a host that calls it less often probes more slowly.
    """

    def __init__(self, frames_per_s: int, *, slows_down: bool = True) -> None:
        """`slows_down` is for probes that may overload a router's policer."""
        self.hops: dict[str, NextHop[Address]] = {}
        self.shares = shares(frames_per_s, 0)
        self.slowdown = 1
        self.loses_frames = False
        self.sentinel: NextHop[Address] | None = None
        self._frames_per_s = frames_per_s
        self._slows_down = slows_down
        self._peers: Sequence[Experience] = ()
        self._turns, self._extra = Bucket(), Bucket()
        self._results: deque[bool] = deque(maxlen=60)
        """Whether each recent probe was missed. Misses enter when a reply ends them."""
        self._gaps_s: deque[float] = deque([-math.inf], maxlen=LOSSY_GAPS)
        """When the latest runs of missed probes ended."""
        self._late_s: deque[float] = deque([-math.inf], maxlen=SLOW_REPLIES)
        """When the latest late replies arrived."""
        self._sent_s: deque[float] = deque()
        self._full_size = LossWindow()
        self._witnesses: list[NextHop[Address]] = []
        self._answered_s = -math.inf
        """When the latest probe that got a reply was sent."""
        self._is_path_down = False
        self._path_probes = 0
        self._now_s = -math.inf
        self._path_due_s = -math.inf
        self._slowed_s = -math.inf

    def set_subjects(self, wanted: Mapping[str, Subject[Address]]) -> None:
        """Set the next hops to probe. Those with the same address keep their state."""
        previous = self.hops
        self.hops = {}
        # The sentinel is the first one that responds. With the largest MTU, its full-size probes cover all others.
        for name in sorted(wanted, key=lambda name: (-wanted[name].mtu, name)):
            subject = wanted[name]
            is_known = name in previous and previous[name].subject.target == subject.target
            self.hops[name] = previous[name] if is_known else NextHop(name, subject)
            self.hops[name].subject = subject
        self.shares = shares(self._frames_per_s, len(wanted))
        if self.sentinel not in self.hops.values():
            self._is_path_down = False
        self._choose_sentinel()

    def hear(self, peers: Sequence[Experience]) -> None:
        """Take the other gateways' experience, and verify it where it has changed."""
        if peers == self._peers:
            return
        for hop in self.hops.values():
            silent_before = sum(hop.key in peer.silent for peer in self._peers)
            silent_now = sum(hop.key in peer.silent for peer in peers)
            # All gateways must notice a shared failure, and its end, together. Otherwise the routers would move to the
            # one that is last to notice the failure. Behind a policer, more probes would only cause more misses.
            if silent_now > silent_before and hop.state is State.OK and not self._has_gaps:
                hop.checks = CROSS_CHECKS
            elif silent_now < silent_before and hop.state is not State.OK:
                hop.checks = 1
        self._peers = peers

    @property
    def experience(self) -> Experience:
        """What to tell the other gateways."""
        # Next hops that are still undecided come first, because the list is cut off.
        silent = sorted((hop.state is not State.OK, hop.key) for hop in self.hops.values() if self._has_missed(hop))
        latest_results = list(self._results)[-CROSS_CHECKS - 1 :]
        miss_rate = max(self._miss_rate, sum(latest_results) / (CROSS_CHECKS + 1))
        return Experience(
            silent=tuple(key for _, key in silent[:MAX_SILENT]),
            missed_percent=5 * round(20 * miss_rate),  # in steps of 5, because each change is sent at once
            is_lossy=self._has_gaps or self.slowdown > 1,
            loses_frames=self.loses_frames,
        )

    def _has_missed(self, hop: NextHop[Address]) -> bool:
        # A full-size probe that was pending when another gateway asked for a cross-check has to stand in for it.
        return self._is_path_down or hop.missed > 0 or (hop.lost_full_size and self._is_silent_elsewhere(hop))

    @property
    def pause_s(self) -> float:
        """The time until the next `tick`."""
        is_urgent = any(hop.is_suspect or hop.checks for hop in self.hops.values()) and not self._is_path_down
        return FAST_INTERVAL_S if is_urgent else TICK_S

    @property
    def has_suspect(self) -> bool:
        """Whether it matters now that ovs-vswitchd forwards the probes."""
        return not self._is_path_down and any(
            hop.is_suspect or (hop.state is State.UNKNOWN and 0 < hop.missed < FAILURE_THRESHOLD)
            for hop in self.hops.values()
        )

    def state_of(self, hop: NextHop[Address]) -> State:
        """Return whether a next hop is reachable."""
        return State.BAD if self._is_path_down and hop.state is State.OK else hop.state

    def answering_others(self) -> set[str]:
        """Return the next hops that have answered the last probe of another gateway."""
        lists = [peer.silent for peer in self._peers if len(peer.silent) < MAX_SILENT]
        return {name for name, hop in self.hops.items() if any(hop.key not in silent for silent in lists)}

    def is_doubtful(self, hop: NextHop[Address]) -> bool:
        """Return whether a next hop that is not down yet would be a poor reason to move a router here."""
        missed_by_path = self.sentinel.missed if self.sentinel and self._witnesses else 0
        return max(hop.missed, missed_by_path) >= DOUBT_MISSES

    def loss(self, now_s: float) -> UplinkLoss:
        """Return the loss rates."""
        others = ((name, hop.window.loss(now_s)) for name, hop in self.hops.items() if hop is not self.sentinel)
        return UplinkLoss(
            path=self.sentinel.window.loss(now_s) if self.sentinel else None,
            full_size=self._full_size.loss(now_s),
            next_hops={name: loss for name, loss in others if loss and loss != NO_LOSS},
            slowdown=self.slowdown,
        )

    def tick(self, replies: Iterable[tuple[str, str]], now_s: float, switch_alive_s: float | None) -> list[Probe]:
        """Take the names and MAC addresses of the replies, and return the probes to send.

        After a first miss, further ones count only if ovs-vswitchd has run since the probe. Without `switch_alive_s`,
        none counts.
        """
        self._now_s = now_s
        senders: dict[str, list[str]] = {}  # both routers of a pair may answer a broadcast
        for name, mac in replies:
            senders.setdefault(name, []).append(mac)
        for name, macs in senders.items():
            self._reply(self.hops[name])
            self.hops[name].identify(macs, now_s)
        for hop in self.hops.values():
            if hop.pending and now_s - hop.sent_s >= self._timeout_s(hop) - EARLY_S:
                if switch_alive_s is not None and (not hop.missed or switch_alive_s >= hop.sent_s):
                    self._miss(hop, hop.pending)
                hop.pending = None
        self._choose_sentinel()
        if self._slows_down:
            self._adapt_rate()
        return self._due()

    def _choose_sentinel(self) -> None:
        first = next((hop for hop in self.hops.values() if hop.state is State.OK), None)
        if first is not self.sentinel and not self._is_path_down:
            self.sentinel = first
            self._witnesses = []
            self._full_size = LossWindow()

    @property
    def _is_slow(self) -> bool:
        return self._now_s - self._late_s[0] < SLOW_S

    def _timeout_s(self, hop: NextHop[Address]) -> float:
        if self._is_slow:
            return SLOW_FACTOR * TICK_S
        # Another gateway must learn the result of a cross-check before it has missed enough probes itself.
        return FAST_INTERVAL_S if hop.is_suspect or self._is_silent_elsewhere(hop) else TICK_S

    def _is_silent_elsewhere(self, hop: NextHop[Address]) -> bool:
        return hop.state is State.OK and any(hop.key in peer.silent for peer in self._peers)

    def _reply(self, hop: NextHop[Address]) -> None:
        self._answered_s = max(self._answered_s, hop.sent_s)
        if self._is_path_silent:
            self._end_outage(hop)
        self._witnesses = []
        self._is_path_down = False
        # A slow router keeps its longer timeout for as long as it needs it.
        if self._is_slow and self._now_s - hop.sent_s > TICK_S + FAST_INTERVAL_S / 2:
            self._late_s.append(self._now_s)
        # A reply that no probe waits for belongs to one that was counted as missed.
        if hop.state is State.OK and not (hop.pending or hop.is_suspect):
            self._take_back_miss(hop)
            return
        hop.answered += 1
        if hop.state is State.OK:
            self._count(hop)
            if not hop.pending:
                self._take_back_miss(hop)
            # At the usual rate, this gateway may get every reply that a policer allows, and so look like a proof that
            # the other one has failed. Only another cross-check tells that from a stray miss.
            if hop.is_suspect and self._is_silent_elsewhere(hop) and not self._has_gaps:
                hop.checks = CROSS_CHECKS
        elif hop.state is State.UNKNOWN or hop.answered >= SUCCESS_THRESHOLD:
            hop.state = State.OK
        else:  # one that returns at once is healthy again before any router moves
            hop.checks = 1
        hop.missed = 0
        hop.pending = None
        hop.lost_full_size = False

    def _end_outage(self, replying: NextHop[Address]) -> None:
        """Forget the misses during an outage of the whole path, which say nothing about single next hops."""
        for hop in self.hops.values():
            if hop.state is not State.OK:
                hop.checks = 1
            elif hop not in (replying, self.sentinel):
                hop.missed = 0
                hop.checks = 0
                hop.pending = None

    def _count(self, hop: NextHop[Address]) -> None:
        """Count a reply, and the misses before it. A long silence is an outage, which says nothing about loss."""
        if hop.pending and hop.pending.size_bytes:
            self._full_size.add(1, 0, self._now_s)
            return
        lost = min(hop.missed, FAILURE_THRESHOLD)
        hop.window.add(lost + 1, lost, self._now_s)
        self._results.extend([True] * hop.missed + [False])
        hop.owed.extend([(self._now_s, hop.window)] * lost)
        if hop.lost_full_size:
            self._full_size.add(1, 1, self._now_s)
            hop.owed.append((self._now_s, self._full_size))
        if lost:
            hop.lost_s = self._now_s
            self._gaps_s.append(self._now_s)

    def _take_back_miss(self, hop: NextHop[Address]) -> None:
        """Keep a router that replies late, because its CPU is busy, from looking like a lossy path."""
        if not hop.owed:
            return
        counted_s, window = hop.owed[-1]
        if self._now_s - counted_s >= 1:
            return
        hop.owed.pop()
        window.take_back()
        was_slow = self._is_slow
        self._late_s.append(self._now_s)
        self._gaps_s.append(-math.inf)
        if self._is_slow and not was_slow:  # everything so far was measured with a timeout that was too short
            self._results.clear()
            self.slowdown = 1
            hop.window = LossWindow()
            self._full_size = LossWindow()

    def _miss(self, hop: NextHop[Address], probe: Probe) -> None:
        if self._is_path_down and hop.state is State.OK:
            return
        hop.checks = 0
        if not hop.is_suspect:
            hop.silent_since_s = hop.sent_s
        if probe.size_bytes:
            hop.lost_full_size = True
        else:
            hop.missed += 1
        if hop.state is not State.OK:
            return
        misses = hop.missed + int(hop.lost_full_size)
        needed = self._misses_needed(hop)
        if hop is self.sentinel:
            if misses == 2:
                self._ask_witnesses(hop)
            # Until the witnesses have their results, a dead next hop looks like a dead path.
            if not all(witness.missed for witness in self._witnesses):
                needed += FAILURE_THRESHOLD
            self._fail_alternatives(misses)
        if misses >= needed and not self._awaits_path(hop):
            hop.fail()
            self._is_path_down = hop is self.sentinel and self._is_path_silent
        elif self._is_starved(hop, misses):
            # A gateway that a policer starves gets no reply that would end the gap, but it must slow down too.
            self._gaps_s.append(self._now_s)

    def _awaits_path(self, hop: NextHop[Address]) -> bool:
        """Return whether the silence of an ECMP route's next hop may be that of the whole path."""
        has_path = self._answered_s > hop.silent_since_s
        return hop.subject.has_alternative and hop is not self.sentinel and not has_path

    def _fail_alternatives(self, sentinel_misses: int) -> None:
        """Take the next hops of ECMP routes down together if the path is silent, so that all their routes stay."""
        hops = [hop for hop in self.hops.values() if hop.subject.has_alternative and hop.state is State.OK]
        is_due = self._is_path_silent and all(sentinel_misses >= self._misses_needed(hop) for hop in hops)
        if is_due and self.sentinel not in hops:
            for hop in hops:
                hop.fail()

    def _is_starved(self, hop: NextHop[Address], misses: int) -> bool:
        """Return whether this miss of a silence suggests a policer."""
        if self._miss_rate >= POLICED_RATE:
            return misses % FAILURE_THRESHOLD == 0
        return hop is self.sentinel and misses <= 2 * FAILURE_THRESHOLD and self._are_peers_policed

    @property
    def _are_peers_policed(self) -> bool:
        return bool(self._peers) and all(peer.suspects_policer for peer in self._peers)

    def _ask_witnesses(self, sentinel: NextHop[Address]) -> None:
        """Probe other next hops at once. Those with another MAC address are preferred, as they are other routers."""
        others = [hop for hop in self.hops.values() if hop.state is State.OK and hop is not sentinel]
        self._witnesses = sorted(others, key=lambda hop: hop.mac == sentinel.mac)[:WITNESSES]
        for witness in self._witnesses:
            witness.checks = 1

    @property
    def _is_path_silent(self) -> bool:
        return bool(self._witnesses) and all(witness.missed for witness in self._witnesses)

    @property
    def _has_gaps(self) -> bool:
        return self._now_s - min(self._gaps_s) < LOSSY_S

    @property
    def _miss_rate(self) -> float:
        """The share of probes that are missed by chance. A single run of misses was an outage, and does not count."""
        if True not in self._results:
            return 0.0
        results = list(self._results)
        gaps = sum(is_missed and not is_next_missed for is_missed, is_next_missed in pairwise(results))
        if gaps < 2:
            return 0.0
        return max(sum(results[-20:]) / 20, sum(results) / len(results))

    def _misses_needed(self, hop: NextHop[Address]) -> float:
        """Return after how many misses a next hop is down.

        One whose packets still arrive has a busy control plane, or a full link. Only another gateway can show that it
        does not hear this one, so no route is withdrawn without that.
        """
        by_chance = self._misses_by_chance(hop)
        if hop.forwarded_s <= max(hop.silent_since_s + FAST_INTERVAL_S, self._now_s - FORWARDED_S):
            return by_chance
        is_heard_elsewhere = any(hop.key not in peer.silent for peer in self._peers)
        return math.inf if hop.subject.has_alternative and not is_heard_elsewhere else max(by_chance, SHARED_MISSES)

    def _misses_by_chance(self, hop: NextHop[Address]) -> int:
        """Return the length of a silence that chance cannot explain."""
        peers = () if hop.subject.has_alternative else self._peers
        own_rate = self._miss_rate
        peer_rates = (1 if hop.key in peer.silent else peer.missed_percent / 100 for peer in peers)
        luckiest_rate = min(peer_rates, default=0)
        # A gateway that a policer starves gets no reply, and so has no rate of its own yet.
        if (peers and self._are_peers_policed) or min(own_rate, luckiest_rate) >= POLICED_RATE:
            return LOSSY_MISSES
        # The first few misses of a link that has just become full underestimate its rate.
        rate = min(0.99, max(own_rate + min(own_rate, 0.1), luckiest_rate, CHANCE))
        is_lossy = own_rate > 0 or any(peer.missed_percent for peer in peers)
        most = LOSSY_MISSES if is_lossy else SHARED_MISSES
        return max(FAILURE_THRESHOLD, min(most, math.ceil(math.log(CHANCE, rate))))

    def _adapt_rate(self) -> None:
        # A policer hits all gateways, and only their probes. Any other loss is real, and must be measured at full rate.
        is_real = any(peer.loses_frames or not peer.is_lossy for peer in self._peers)
        is_still_losing = self._has_gaps and self._gaps_s[-1] - self._slowed_s >= SLOWER_AFTER_S * self.slowdown
        if self.loses_frames:  # it may have slowed down while there was no other gateway to tell
            self.slowdown = 1
        elif is_still_losing and not is_real:
            self.slowdown = min(MAX_SLOWDOWN, 2 * self.slowdown)
            self._slowed_s = self._now_s
        elif self.slowdown > 1 and self._now_s - self._slowed_s >= FASTER_AFTER_S:
            self.slowdown //= 2
            self._slowed_s = self._now_s

    def _due(self) -> list[Probe]:
        now_s, sentinel = self._now_s, self.sentinel
        self._fill_buckets()
        # A switch with ARP inspection disables a port that sends too many frames within one second.
        while self._sent_s and now_s - self._sent_s[0] >= 1:
            self._sent_s.popleft()
        peak = max(PEAK * self._frames_per_s, self._frames_per_s + RESERVED_PROBES)
        probes = []
        if sentinel and not sentinel.pending and len(self._sent_s) < peak and now_s >= self._path_due_s - EARLY_S:
            probes.append(self._probe_path(sentinel))
        idle = [hop for hop in self.hops.values() if not hop.pending]
        focus = max(self.hops.values(), key=lambda hop: hop.lost_s, default=None)
        for hop in sorted(idle, key=lambda hop: (hop is not sentinel, hop not in self._witnesses, hop.sent_s)):
            tests_path = hop is sentinel or hop in self._witnesses
            limit = peak if tests_path else peak - RESERVED_PROBES
            if len(self._sent_s) >= limit:
                break
            waited_s = now_s - hop.sent_s + EARLY_S
            is_turn = hop is not sentinel and waited_s >= self.slowdown / self.shares.each_next_hop
            is_urgent = self._is_urgent(hop, waited_s, is_focus=hop is focus)
            if (is_turn and self._turns.take()) or (is_urgent and self._extra.take()):
                probes.append(self._send(hop, 0))
        return probes

    def _fill_buckets(self) -> None:
        turns_per_s = self.shares.other_next_hops
        if self.sentinel is None:  # its share helps to find the first next hop that responds
            turns_per_s += self.shares.path
        turns_per_s /= self.slowdown
        self._turns.fill(turns_per_s, 2 * TICK_S * turns_per_s, self._now_s)
        self._extra.fill(self.shares.extra / self.slowdown, self.shares.extra + 1, self._now_s)

    def _probe_path(self, sentinel: NextHop[Address]) -> Probe:
        self._path_due_s = self._now_s + self.slowdown / self.shares.path
        self._path_probes += 1
        # A path that drops only large frames is lossy but not down, so only small probes decide about a suspect.
        is_in_doubt = sentinel.missed or sentinel.lost_full_size or sentinel.checks
        is_full_size = self._path_probes % FULL_SIZE_EVERY == 0 and not is_in_doubt
        return self._send(sentinel, sentinel.subject.mtu if is_full_size else 0)

    def _is_urgent(self, hop: NextHop[Address], waited_s: float, *, is_focus: bool) -> bool:
        """Return whether to probe a next hop out of turn."""
        if hop.checks:
            return True
        # While the whole path is in question, retries of single next hops would only use up the budget.
        if self._is_path_down or (hop is not self.sentinel and self._witnesses):
            return False
        if hop.is_suspect:  # quick retries would only feed a policer
            is_quick = self._misses_needed(hop) <= 2 * FAILURE_THRESHOLD
            return is_quick or (hop is not self.sentinel and waited_s >= FOCUS_INTERVAL_S * self.slowdown)
        if hop.state is State.UNKNOWN:  # a gateway that has started without its uplink must notice that soon
            return hop.missed < FAILURE_THRESHOLD and waited_s >= 1
        if not is_focus or self.sentinel is None or self.slowdown > 1:
            return False
        # Its turns are too rare to measure a loss that the sentinel does not share.
        loses_alone = self._now_s - hop.lost_s < LOSSY_S <= self._now_s - self.sentinel.lost_s
        return loses_alone and waited_s >= FOCUS_INTERVAL_S

    def _send(self, hop: NextHop[Address], size_bytes: int) -> Probe:
        # Only now does a miss interrupt the replies. Otherwise a next hop that returns with late ones would stay down.
        if hop.missed:
            hop.answered = 0
        is_broadcast = hop.needs_broadcast(self._now_s)
        hop.pending = Probe(hop.name, "" if is_broadcast else hop.mac, size_bytes)
        hop.broadcast_s = self._now_s if is_broadcast else hop.broadcast_s
        hop.sent_s = self._now_s
        hop.checks = max(0, hop.checks - 1)
        self._sent_s.append(self._now_s)
        return hop.pending
