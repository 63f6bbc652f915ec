import pytest
from bench.withheld import overlap_ns, within_steal_time


@pytest.mark.parametrize(
    ("periods", "expected_ns"),
    [
        ([], 0),
        ([(0, 5), (30, 40)], 0),
        ([(0, 12), (18, 40)], 4),
        ([(12, 16), (11, 14), (13, 15)], 5),
        ([(0, 40), (12, 14)], 10),
    ],
)
def test_time_counts_once_and_only_within_the_window(periods, expected_ns):
    assert overlap_ns(periods, 10, 20) == expected_ns


@pytest.mark.parametrize(
    ("stolen_ns", "expected"), [(0, []), (100, [(50, 150)]), (110, [(50, 150), (0, 10)]), (999, [(50, 150), (0, 30)])]
)
def test_no_more_is_excused_than_the_hypervisor_has_taken(stolen_ns, expected):
    assert list(within_steal_time([(0, 30), (50, 150)], stolen_ns)) == expected
