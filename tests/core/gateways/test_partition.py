"""Detection of gateway partitions: the required evidence, the delays, and recovery."""

from collections.abc import Sequence
from dataclasses import replace

from hypothesis import given
from hypothesis import strategies as st
from tests.core.gateways.partition_support import CONNECTED, CUT, G12, HOLD_DOWN, host, run

from ovenbird.model.reports.heartbeat import HEARTBEAT_DUE_S, MISSED_HEARTBEAT_S, REPORT_VALID_S
from ovenbird.plan.gateways.health.partition import (
    DEMOTED_S,
    FAILOVER_S,
    SETTLE_NEW_S,
    SETTLE_S,
    STEADY_S,
    Host,
    PairFault,
    Partition,
    PartitionState,
    allowed_members,
    evaluate,
    format_partitions,
    needs_confirmation,
    parse_partitions,
    time_since_majority_s,
)


def keep(
    order: Sequence[str], watch: PartitionState, *, active: str | None = None, members: Sequence[str] | None = None
) -> tuple[str, ...]:
    return allowed_members(order, order if members is None else members, active, watch.partitions)


STEADY = run(PartitionState(), CONNECTED, 0.0, STEADY_S)
"""The state after both gateways have worked for a long time."""


def test_gateways_that_lose_only_each_other_are_separated_after_a_delay() -> None:
    watch = run(STEADY, CUT, 10.0)
    assert not watch.partitions
    assert watch.is_waiting
    watch = run(watch, CUT, 10.0 + SETTLE_S)
    assert watch.partitions[G12].why is PairFault.PARTITION
    assert keep(("g1", "g2"), watch) == ("g1",)
    assert keep(("g2", "g1"), watch) == ("g2",), "each router keeps its current gateway"
    assert keep(("g1", "g3", "g2"), watch) == ("g1", "g3")


def test_gateway_that_just_came_into_service_gets_a_longer_delay() -> None:
    young = run(PartitionState(), CUT, 0.0, SETTLE_S, SETTLE_NEW_S - 0.1)
    assert not young.partitions
    assert run(young, CUT, SETTLE_NEW_S).partitions


def test_dead_gateway_is_not_a_partition() -> None:
    # In its last report, g2 saw all of its peers.
    hosts = (
        host("g1", g2=False, n1=True),
        host("g2", heartbeat_age_s=5.0, g1=True, n1=True),
        host("n1", g1=True, g2=False),
    )
    assert not run(STEADY, hosts, 10.0, 20.0, 30.0).partitions


def test_stale_partition_report_of_a_dead_gateway_is_ignored() -> None:
    hosts = (
        host("g1", heartbeat_age_s=5.0, g2=False, n1=True),
        host("g2", g1=False, n1=True),
        host("n1", g1=False, g2=True),
    )
    assert not run(STEADY, hosts, 10.0, 20.0, 30.0).partitions


def test_gateway_that_sees_no_peer_is_isolated_not_partitioned() -> None:
    others = (host("g1", g2=False, n1=True), host("n1", g1=True, g2=False))
    replaced = host("g2", matters=False, g1=False, n1=False)
    assert not run(STEADY, (*others, replaced), 10.0, 20.0, 30.0).partitions


def test_isolated_gateway_is_taken_out_if_ovn_does_not_replace_it() -> None:
    hosts = (host("g1", g2=False, n1=True), host("g2", g1=False, n1=False), host("n1", g1=True, g2=False))
    watch = run(STEADY, hosts, 10.0, 9.9 + FAILOVER_S)
    assert not watch.partitions
    assert keep(("g2", "g1"), run(watch, hosts, 10.0 + FAILOVER_S)) == ("g1",)


def test_report_from_only_one_end_is_not_enough() -> None:
    one_way = (host("g1", g2=False, n1=True), host("g2", g1=True, n1=True), host("n1", g1=True, g2=True))
    assert not run(STEADY, one_way, 10.0, 20.0).partitions
    stale = (CUT[0], replace(CUT[1], heartbeat_age_s=REPORT_VALID_S + 1), CUT[2])
    assert not run(STEADY, stale, 10.0, 20.0).partitions
    unknown = (CUT[0], replace(CUT[1], heartbeat_age_s=None), CUT[2])
    assert not run(STEADY, unknown, 10.0, 20.0).partitions


def test_pair_rejoins_after_a_growing_hold_down() -> None:
    separated = run(STEADY, CUT, 10.0, 11.0)
    healed = run(separated, CONNECTED, 20.0)
    assert run(healed, CONNECTED, 20.0 + HOLD_DOWN.first_s - 1).partitions
    together = run(healed, CONNECTED, 20.0 + HOLD_DOWN.first_s)
    assert not together.partitions
    again = run(together, CUT, 40.0, 41.0)
    back = run(again, CONNECTED, 50.0)
    assert run(back, CONNECTED, 50.0 + HOLD_DOWN.first_s).partitions, "a relapse doubles it"
    assert run(back, CONNECTED, 50.0 + HOLD_DOWN.longest_s - 1).partitions
    assert not run(back, CONNECTED, 50.0 + HOLD_DOWN.longest_s).partitions, "up to a limit"


def test_flap_restarts_the_hold_down() -> None:
    separated = run(STEADY, CUT, 10.0, 11.0)
    flapped = run(separated, CONNECTED, 20.0, 25.0)
    flapped = run(run(flapped, CUT, 26.0), CONNECTED, 27.0)
    assert run(flapped, CONNECTED, 20.0 + HOLD_DOWN.first_s).partitions


def test_separation_ends_immediately_when_the_remaining_gateway_dies() -> None:
    separated = run(STEADY, CUT, 10.0, 11.0)
    hosts = (host("g1", heartbeat_age_s=1.0, g2=False, n1=True), host("g2", g1=False), host("n1", g1=False))
    assert not run(separated, hosts, 12.0).partitions


def test_only_a_confirmed_death_explains_a_change_of_the_active_gateway() -> None:
    suspected = PartitionState(suspect_since_s={(G12, PairFault.UNPAIRED): 100.0})
    assert suspected.fault_between("g1", "g2") is None
    confirmed = PartitionState(partitions={G12: Partition(why=PairFault.UNPAIRED, lost="g1")})
    assert confirmed.fault_between("g1", "g2") is PairFault.UNPAIRED
    assert confirmed.fault_between("g2", "g1") is None


def test_dead_gateway_that_is_still_active_in_sb_is_removed() -> None:
    dead = host("g1", heartbeat_age_s=MISSED_HEARTBEAT_S, confirms=False, g2=True)
    watch = run(PartitionState(), (dead, host("g2", g1=False)), 100.0)
    assert watch.partitions[G12] == Partition(why=PairFault.UNPAIRED, lost="g1", failures_s=(100.0,))
    assert keep(("g1", "g2"), watch, active="g1") == ("g2",)
    assert keep(("g1", "g2"), watch, active="g2") == ("g1", "g2"), "OVN has already failed over"
    assert keep(("g2", "g1"), watch, active="g2", members=("g2",)) == ("g2",), "a removed gateway is not added again"
    assert keep(("g2", "g1"), watch, active=None) == ("g2",), "the live gateway has released its router"


def test_active_backup_host_declares_nobody_dead_while_it_may_be_the_one_that_is_cut_off() -> None:
    hosts = (host("g1", heartbeat_age_s=MISSED_HEARTBEAT_S, confirms=False, g2=True), host("g2", g1=False))

    def is_dead(after_s: float, *standby_ages_s: float | None) -> bool:
        watch = PartitionState()
        for now_s in (100.0, 100.0 + after_s):
            watch = evaluate(hosts, watch, now_s, HOLD_DOWN, majority_age_s=time_since_majority_s(standby_ages_s))
        return bool(watch.partitions)

    assert is_dead(0), "there is no standby"
    assert not is_dead(DEMOTED_S - 0.1, 20)
    assert not is_dead(DEMOTED_S - 0.1, None)
    assert is_dead(DEMOTED_S, 20), "the databases would have been demoted by now"
    assert not is_dead(3, 4)
    assert is_dead(3, 2), "the standby has reported since"
    assert is_dead(3, 2, 20)


def test_active_backup_host_waits_as_long_if_the_tunnel_was_down_before_it_was_cut_off() -> None:
    def lost_after(watch: PartitionState, age_s: float) -> tuple[PartitionState, str]:
        hosts = (host("g1", heartbeat_age_s=age_s, confirms=age_s < 1, g2=False), host("g2", g1=False))
        watch = evaluate(hosts, watch, 200.0 + age_s, HOLD_DOWN, majority_age_s=time_since_majority_s([age_s]))
        return watch, watch.partitions[G12].lost

    watch = run(PartitionState(), (host("g1", g2=False), host("g2", g1=False)), 100.0, 110.0)
    for age_s in (0.0, HEARTBEAT_DUE_S, MISSED_HEARTBEAT_S, HEARTBEAT_DUE_S + DEMOTED_S - 0.1):
        watch, lost = lost_after(watch, age_s)
        assert not lost, f"the cut may have come just before the heartbeat was due ({age_s} s)"
    assert lost_after(watch, MISSED_HEARTBEAT_S + DEMOTED_S)[1] == "g1"


def test_declaring_a_gateway_dead_requires_all_evidence() -> None:
    alone = host("g2", g1=False)
    dead = host("g1", heartbeat_age_s=MISSED_HEARTBEAT_S, confirms=False, g2=True)
    for not_quite in (
        (replace(dead, heartbeat_age_s=MISSED_HEARTBEAT_S - 1), alone),
        (replace(dead, heartbeat_age_s=None), alone),
        (replace(dead, confirms=True), alone),
        (replace(dead, confirms=None), alone),
        (dead, replace(alone, bfd={"g1": True})),
        (dead, replace(alone, bfd={"g1": None})),
        (replace(dead, matters=False), alone),
        (dead, replace(alone, confirms=False)),
        (dead, replace(alone, heartbeat_age_s=MISSED_HEARTBEAT_S)),
        (dead, alone, host("n1", g1=True)),
    ):
        assert not run(PartitionState(), not_quite, 100.0, 200.0).partitions, not_quite


def test_recovered_gateway_rejoins_after_a_hold_down() -> None:
    dead = host("g1", heartbeat_age_s=MISSED_HEARTBEAT_S, confirms=False, g2=True)
    watch = run(PartitionState(), (dead, host("g2", g1=False)), 100.0)
    watch = run(watch, (host("g1", g2=False), host("g2", g1=False)), 110.0)
    assert watch.partitions, "a heartbeat is not enough without a BFD session"
    both = (host("g1", g2=True), host("g2", g1=True))
    assert run(watch, both, 120.0).partitions
    assert not run(watch, both, 120.0, 120.0 + HOLD_DOWN.first_s).partitions


def test_steady_changes_do_not_keep_reconnected_gateways_apart() -> None:
    behind = tuple(replace(one, confirms=False) for one in CONNECTED)
    watch = run(run(STEADY, CUT, 100.0, 101.0), behind, 110.0, 200.0)
    assert watch.partitions, "they have not confirmed anything yet"
    for second in range(int(HOLD_DOWN.first_s) + 1):
        watch = run(run(watch, CONNECTED, 200.0 + second), behind, 200.5 + second)
    assert not watch.partitions


def test_live_gateway_is_kept_when_the_two_die_in_turn() -> None:
    first = run(
        PartitionState(), (host("g1", heartbeat_age_s=MISSED_HEARTBEAT_S, confirms=False), host("g2", g1=False)), 100.0
    )
    then = run(
        first, (host("g1", g2=False), host("g2", heartbeat_age_s=MISSED_HEARTBEAT_S, confirms=False, g1=False)), 110.0
    )
    assert then.partitions[G12].lost == "g2"
    assert keep(("g2", "g1"), then, active="g2") == ("g1",)


def test_gateway_without_a_heartbeat_must_miss_nb_cfg_before_it_counts_as_dead() -> None:
    assert needs_confirmation((host("g1", heartbeat_age_s=MISSED_HEARTBEAT_S), host("g2", g1=False)))
    assert not needs_confirmation((host("g1", heartbeat_age_s=MISSED_HEARTBEAT_S), host("g2", g1=True)))
    assert not needs_confirmation((host("g1", heartbeat_age_s=MISSED_HEARTBEAT_S, matters=False), host("g2", g1=False)))
    assert not needs_confirmation(
        (host("g1", heartbeat_age_s=MISSED_HEARTBEAT_S, confirms=False), host("g2", g1=False))
    )


def test_partitions_round_trip_through_text() -> None:
    there = {
        G12: Partition(why=PairFault.PARTITION),
        frozenset(("g1", "g3")): Partition(why=PairFault.UNPAIRED, lost="g3"),
    }
    assert parse_partitions(format_partitions(there)) == there
    assert parse_partitions(["", "partition g1", "other g1 g2", "partition g1 g1"]) == {}


NAMES = ("g1", "g2", "g3", "n1")
HOSTS = st.tuples(
    *(
        st.builds(
            Host,
            name=st.just(name),
            is_gateway=st.just(name != "n1"),
            heartbeat_age_s=st.sampled_from((None, 1.0, 8.0, 20.0)),
            confirms=st.sampled_from((None, True, False)),
            matters=st.booleans(),
            bfd=st.dictionaries(
                st.sampled_from([other for other in NAMES if other != name]), st.sampled_from((None, True, False))
            ),
        )
        for name in NAMES
    )
)


@given(st.lists(HOSTS, max_size=6), st.permutations(("g1", "g2", "g3")), st.sampled_from((None, "g1", "g2", "g3")))
def test_router_always_keeps_a_gateway(
    observations: list[tuple[Host, ...]], order: list[str], active: str | None
) -> None:
    watch = PartitionState()
    for at, hosts in enumerate(observations):
        watch = evaluate(hosts, watch, 5.0 * at, HOLD_DOWN)
        for size in (1, 2, 3):
            assert keep(order[:size], watch, active=active)


def test_peer_that_a_gateway_reports_as_failed_leaves_all_groups_unless_it_reported_later() -> None:
    survivor = replace(host("g2", confirms=False, g1=False), failed_peer="g1")  # its ovn-controller uses the copy
    watch = run(STEADY, (host("g1", heartbeat_age_s=2.0, matters=False, g2=True), survivor), 10.0)
    assert keep(("g2", "g1"), watch, active="g2") == ("g2",)
    assert not run(STEADY, (host("g1", heartbeat_age_s=0.5, g2=True), survivor), 10.0).partitions
    accuser = replace(host("g1", heartbeat_age_s=2.0, g2=False), failed_peer="g2")
    assert not run(STEADY, (accuser, survivor), 10.0).partitions
