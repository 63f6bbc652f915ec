"""BFD timers adapt to CPU pressure, and flaps are attributed to the right cause."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ovenbird.model.cluster import Bfd, Cluster, Timers
from ovenbird.model.reports.sections import CpuPressureReport, Flap
from ovenbird.plan.gateways.bfd_timers import WAITS_MS, bfd_timers, step_towards, wait_class, warnings

FAST = Cluster(name="c", hosts=(), timers=Timers.FAST)
NOW_S = 1_000_000.0


def busy(**waited_ms: int) -> dict[str, CpuPressureReport]:
    return {host: CpuPressureReport(waited_ms=ms) for host, ms in waited_ms.items()}


@pytest.mark.parametrize(
    ("timers", "detect_ms"), [(Timers.CONSERVATIVE, 1500), (Timers.NORMAL, 600), (Timers.FAST, 150)]
)
def test_policy_timers_apply_on_idle_hosts(timers: Timers, detect_ms: int) -> None:
    cluster = Cluster(name="c", hosts=(), timers=timers)
    assert bfd_timers(cluster, busy(g1=25, g2=50), NOW_S).detect_ms == cluster.bfd.detect_ms == detect_ms
    assert list(warnings(cluster, busy(g1=25), NOW_S)) == []


@pytest.mark.parametrize(("waited_ms", "interval_ms"), [(75, 50), (150, 50), (300, 100), (750, 200)])
def test_busy_host_slows_bfd_until_detection_covers_its_worst_wait(waited_ms: int, interval_ms: int) -> None:
    assert bfd_timers(FAST, busy(g1=0, g2=waited_ms), NOW_S).min_rx_ms == interval_ms


def test_explicit_timers_are_not_changed() -> None:
    own = Bfd(min_rx_ms=20, min_tx_ms=20, mult=3)
    assert bfd_timers(Cluster(name="c", hosts=(), own_bfd=own), busy(g1=750), NOW_S) == own


def test_warning_about_slowed_timers_names_the_busy_host() -> None:
    ((host, text),) = warnings(FAST, busy(g1=25, g2=300), NOW_S)
    assert host == "g2"
    assert "300 ms instead of 150 ms" in text
    assert "g2" in text


def test_flap_is_attributed_to_the_host_only_if_it_was_busy() -> None:
    flap = Flap(peer="n1", at_s=NOW_S - 60, waited_ms=150)
    calm = Flap(peer="n2", at_s=NOW_S - 60, waited_ms=25)
    old = Flap(peer="n3", at_s=NOW_S - 3600, waited_ms=750)
    pressure = CpuPressureReport(flaps=(flap, calm, old))
    assert bfd_timers(FAST, {"g1": pressure}, NOW_S).detect_ms == 300
    _, (_, text) = warnings(FAST, {"g1": pressure}, NOW_S)
    assert "between g1 and n1 flapped 1 times" in text
    assert "ovs-vswitchd on g1 waited up to 150 ms" in text


def test_flap_during_cpu_steal_is_attributed_to_the_hypervisor() -> None:
    flap = Flap(peer="n1", at_s=NOW_S - 60, waited_ms=75, stolen_ms=150)
    pressure = CpuPressureReport(flaps=(flap,))
    assert bfd_timers(FAST, {"g1": pressure}, NOW_S).detect_ms == 300
    (_, slowed), (_, text) = warnings(FAST, {"g1": pressure}, NOW_S)
    assert "hypervisor of g1" in slowed
    assert "between g1 and n1 flapped 1 times" in text
    assert "hypervisor of g1 withheld a CPU for up to 150 ms" in text


@given(st.floats(min_value=0, max_value=5000), st.floats(min_value=0, max_value=5000))
def test_longer_waits_never_give_faster_timers(one_ms: float, other_ms: float) -> None:
    less, more = sorted((one_ms, other_ms))
    assert wait_class(less) in WAITS_MS
    slow, slower = (bfd_timers(FAST, busy(g1=wait_class(each)), NOW_S) for each in (less, more))
    assert slow.detect_ms <= slower.detect_ms


INTERVALS = st.integers(10, 60_000)
TIMERS = st.builds(Bfd, min_rx_ms=INTERVALS, min_tx_ms=INTERVALS, mult=st.integers(1, 255))


@given(wanted=TIMERS, current=TIMERS)
def test_timers_are_reached_in_steps_whose_interval_is_below_the_last_detection_time(wanted: Bfd, current: Bfd) -> None:
    for _ in range(25):
        before, current = current, step_towards(wanted, current)
        assert before.mult == 1 or max(current.min_rx_ms, current.min_tx_ms) < before.detect_ms
    assert current == wanted
