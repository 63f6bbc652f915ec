"""The controller election: when a candidate competes, takes over and resigns."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ovenbird.plan.election.heartbeat import (
    ControllerHeartbeat,
    RecordSuspicion,
    Suspicion,
    TakeOver,
    Wait,
    check_heartbeat,
)
from ovenbird.plan.election.leadership import (
    Beat,
    CandidateState,
    Claim,
    Control,
    Decision,
    Idle,
    Queue,
    Resign,
    ResignReason,
    Tenure,
    Timers,
    decide,
    next_candidacy_s,
    read_control,
)

TIMERS = Timers()
STANDBY = CandidateState(now_s=100.0, lock_held=True, store_epoch=4, nb=Control(epoch=4, seen={}))
STALLED = ControllerHeartbeat(epoch=4, holder="other", beat=7, since_s=99.0)
WITHOUT_LOCK = replace(STANDBY, lock_held=False, heartbeat=STALLED)
SUSPECTED = replace(WITHOUT_LOCK, suspicion=Suspicion(epoch=4, beat=7, at_s=101.0))
LEADER = replace(STANDBY, store_epoch=5, nb=Control(epoch=5, seen={}), tenure=Tenure(epoch=5, confirmed_s=99.0))


@pytest.mark.parametrize(
    ("state", "expected"),
    [
        (replace(STANDBY, lock_held=False), Queue(101.0)),
        # Poll: a database may become reachable again without any row changing.
        (replace(STANDBY, store_epoch=None), Idle(100.2)),
        (replace(STANDBY, nb=None), Idle(100.2)),
        (replace(STANDBY, eligible_from_s=101.0), Idle(101.0)),
        (STANDBY, Claim(5, 4, Control(epoch=4, seen={}))),
        # NB has an epoch that the Ovenbird database, being older, does not know.
        (replace(STANDBY, nb=Control(epoch=9, seen={})), Claim(10, 4, Control(epoch=9, seen={}))),
        (LEADER, Idle(101.0)),
        (replace(LEADER, now_s=101.0), Beat()),
        (replace(LEADER, lock_held=False), Resign(ResignReason.LOCK_LOST)),
        (replace(LEADER, store_epoch=6), Resign(ResignReason.SUPERSEDED)),
        (replace(LEADER, nb=Control(epoch=6, seen={})), Resign(ResignReason.FENCED)),
        # Views may lag behind the claim.
        (replace(LEADER, store_epoch=4, nb=Control(epoch=4, seen={})), Idle(101.0)),
        (replace(LEADER, store_epoch=None, nb=None), Idle(101.0)),
        (replace(LEADER, now_s=104.0), Resign(ResignReason.NB_HUNG)),
        (replace(LEADER, now_s=103.9, tenure=Tenure(epoch=5, confirmed_s=99.0, in_flight_rows=0)), Idle(104.0)),
        (
            replace(LEADER, now_s=104.0, tenure=Tenure(epoch=5, confirmed_s=99.0, in_flight_rows=0)),
            Resign(ResignReason.NB_HUNG),
        ),
        # A large write is slow, not hung.
        (replace(LEADER, now_s=104.0, tenure=Tenure(epoch=5, confirmed_s=99.0, in_flight_rows=1000)), Idle(106.0)),
        # After such a long gap between checks, the process was not scheduled: NB is not at fault.
        (replace(LEADER, now_s=115.0, checked_s=100.0), Resign(ResignReason.PAUSED)),
        (replace(LEADER, now_s=104.0, checked_s=103.0), Resign(ResignReason.NB_HUNG)),
        # With a stuck reconciler and no write in flight, a leader resigns and a standby does not compete.
        (replace(LEADER, busy_since_s=41.0), Idle(101.0)),
        (replace(LEADER, busy_since_s=40.0), Resign(ResignReason.STUCK)),
        (replace(LEADER, busy_since_s=40.0, tenure=Tenure(epoch=5, confirmed_s=99.0, in_flight_rows=0)), Idle(104.0)),
        (replace(STANDBY, busy_since_s=40.0), Resign(ResignReason.STUCK)),
        (replace(WITHOUT_LOCK, busy_since_s=40.0), Idle(101.0)),
        # A heartbeat is suspect when one is missed and the next is late. The grace period follows.
        (WITHOUT_LOCK, Queue(101.0)),
        (replace(WITHOUT_LOCK, now_s=100.5), Queue(101.0)),
        (replace(WITHOUT_LOCK, now_s=101.0), RecordSuspicion(STALLED)),
        (replace(SUSPECTED, now_s=101.5), Queue(102.0)),
        (replace(SUSPECTED, now_s=102.0), Claim(5, 4, Control(epoch=4, seen={}), preempted=STALLED)),
        # A new heartbeat, or a period in which the database was unreachable, resets the suspicion.
        (replace(SUSPECTED, now_s=102.0, heartbeat=replace(STALLED, beat=8, since_s=101.9)), Queue(103.0)),
        (replace(SUSPECTED, now_s=102.0, heartbeat=replace(STALLED, since_s=101.9)), Queue(103.0)),
        # No takeover by a candidate that cannot work, from a controller without heartbeats, or during backoff.
        (replace(SUSPECTED, now_s=102.0, nb=None), Queue(102.2)),
        (replace(SUSPECTED, now_s=102.0, store_epoch=None), Queue(102.2)),
        (replace(SUSPECTED, now_s=102.0, heartbeat=None), Queue(103.0)),
        (replace(SUSPECTED, now_s=102.0, store_epoch=5), Queue(103.0)),
        (replace(SUSPECTED, now_s=102.0, can_read_all=False), Idle()),
        (replace(SUSPECTED, now_s=102.0, eligible_from_s=105.0), Idle(105.0)),
        # Overloaded hosts do not keep preempting each other.
        (replace(WITHOUT_LOCK, now_s=102.9, takeovers=1), Queue(103.0)),
        (replace(WITHOUT_LOCK, now_s=103.0, takeovers=1), RecordSuspicion(STALLED)),
        (replace(LEADER, can_read_all=False), Resign(ResignReason.UNREADABLE_OBJECTS)),
        (replace(STANDBY, can_read_all=False), Resign(ResignReason.UNREADABLE_OBJECTS)),
        (replace(STANDBY, can_read_all=False, lock_held=False), Idle()),
        (replace(LEADER, may_lead=False, lock_held=False), Resign(ResignReason.MOVED)),
        (replace(LEADER, may_lead=False, can_read_all=False), Resign(ResignReason.MOVED)),
        (replace(STANDBY, may_lead=False, lock_held=False), Idle()),
    ],
)
def test_decisions(state: CandidateState, expected: Decision) -> None:
    assert decide(state, TIMERS) == expected


heartbeats = st.builds(
    ControllerHeartbeat,
    epoch=st.integers(0, 3),
    holder=st.just("other"),
    beat=st.integers(0, 3),
    since_s=st.floats(0, 1000),
)
suspicions = st.builds(Suspicion, epoch=st.integers(0, 3), beat=st.integers(0, 3), at_s=st.floats(0, 1000))
states = st.builds(
    CandidateState,
    now_s=st.floats(0, 1000),
    checked_s=st.floats(0, 1000),
    heartbeat=st.none() | heartbeats,
    suspicion=st.none() | suspicions,
    takeovers=st.integers(0, 5),
    lock_held=st.booleans(),
    store_epoch=st.none() | st.integers(0, 9),
    nb=st.none() | st.builds(Control, epoch=st.integers(0, 9), seen=st.just({})),
    tenure=st.none()
    | st.builds(
        Tenure,
        epoch=st.integers(0, 9),
        confirmed_s=st.floats(0, 1000),
        in_flight_rows=st.none() | st.integers(0, 100_000),
    ),
    eligible_from_s=st.floats(0, 1000),
    can_read_all=st.booleans(),
)


@given(states)
def test_claim_raises_both_epochs_and_needs_the_lock_and_both_views(state: CandidateState) -> None:
    decision = decide(state, TIMERS)
    if isinstance(decision, Claim):
        assert (state.lock_held or decision.preempted) and state.can_read_all and state.tenure is None
        assert state.store_epoch is not None and state.nb is not None
        assert decision.epoch > max(state.store_epoch, state.nb.epoch)
        assert (decision.store_epoch, decision.nb) == (state.store_epoch, state.nb)


@given(states)
def test_leader_resigns_without_lock_or_round_trip_or_on_a_higher_epoch(state: CandidateState) -> None:
    decision = decide(state, TIMERS)
    if state.tenure is None or isinstance(decision, Resign):
        return
    allowed_s = TIMERS.deadline_s + TIMERS.row_s * (state.tenure.in_flight_rows or 0)
    assert state.lock_held
    assert state.now_s < state.tenure.confirmed_s + allowed_s
    assert state.store_epoch is None or state.store_epoch <= state.tenure.epoch
    assert state.nb is None or state.nb.epoch <= state.tenure.epoch


standbys = st.builds(
    CandidateState,
    now_s=st.integers(100, 120).map(float),
    lock_held=st.just(False),
    store_epoch=st.sampled_from([None, 4, 4, 5]),
    nb=st.sampled_from([None, Control(epoch=4, seen={})]),
    heartbeat=st.builds(
        ControllerHeartbeat,
        epoch=st.sampled_from([3, 4, 4]),
        holder=st.just("other"),
        beat=st.integers(7, 8),
        since_s=st.integers(90, 110).map(float),
    ),
    suspicion=st.builds(Suspicion, epoch=st.just(4), beat=st.integers(7, 8), at_s=st.integers(90, 115).map(float)),
    takeovers=st.integers(0, 2),
)


@given(standbys)
def test_controller_is_not_preempted_after_a_new_heartbeat_or_within_the_grace_period(state: CandidateState) -> None:
    decision = decide(state, TIMERS)
    if isinstance(decision, Claim) and decision.preempted is not None:
        pulse, doubt = state.heartbeat, state.suspicion
        assert pulse is not None and doubt is not None and decision.preempted == pulse
        assert (doubt.epoch, doubt.beat) == (pulse.epoch, pulse.beat)
        assert pulse.epoch == state.store_epoch
        assert pulse.since_s <= doubt.at_s <= state.now_s - TIMERS.pulse.grace_s
        assert state.nb is not None


@given(heartbeats, st.integers(0, 9), st.lists(st.floats(0.001, 5.0), max_size=60))
def test_takeovers_lengthen_timeouts_and_a_live_heartbeat_is_never_suspected(
    pulse: ControllerHeartbeat, takeovers: int, pauses: list[float]
) -> None:
    """However irregularly a candidate polls, it never suspects a heartbeat that advances within `doubt_s`."""
    now_s, doubt = pulse.since_s, None
    for pause_s in pauses:
        now_s += pause_s
        decision = check_heartbeat(pulse, doubt, takeovers, now_s, TIMERS.pulse)
        if isinstance(decision, RecordSuspicion):
            doubt = Suspicion(epoch=pulse.epoch, beat=pulse.beat, at_s=now_s)
        elif isinstance(decision, TakeOver):
            least_s = (TIMERS.pulse.doubt_s + TIMERS.pulse.grace_s) * 2 ** min(takeovers, 3)
            assert now_s - pulse.since_s >= least_s - 1e-6
        else:
            assert decision.until_s > now_s
    beating = replace(pulse, beat=pulse.beat + 1, since_s=now_s)
    assert isinstance(
        check_heartbeat(beating, doubt, takeovers, now_s + 0.99 * TIMERS.pulse.doubt_s, TIMERS.pulse), Wait
    )


@given(states)
def test_wait_times_are_in_the_future(state: CandidateState) -> None:
    decision = decide(state, TIMERS)
    if isinstance(decision, Queue) or (isinstance(decision, Idle) and decision.until_s is not None):
        assert decision.until_s > state.now_s


def test_backoff_grows_up_to_a_limit() -> None:
    waits = [next_candidacy_s(ResignReason.NB_HUNG, failures, 0.0, TIMERS) for failures in range(1, 6)]
    assert waits == [5.0, 10.0, 20.0, 30.0, 30.0]
    assert next_candidacy_s(ResignReason.LOCK_LOST, 0, 7.0, TIMERS) == 7.0
    assert next_candidacy_s(ResignReason.FENCED, 0, 7.0, TIMERS) == 8.0


@given(st.builds(Control, epoch=st.integers(0), holder=st.text(), revision=st.integers(0), beat=st.integers(0)))
def test_control_row_round_trips(control: Control) -> None:
    assert read_control(control.external_ids()) == replace(control, seen=control.external_ids())


def test_corrupt_control_row_reads_as_zero_and_can_be_claimed() -> None:
    spoilt = {"ovenbird-epoch": "x", "ovenbird-revision": "-1", "else": "1"}
    assert read_control(spoilt) == Control(seen=spoilt)
    assert read_control(None).seen is None
