"""Clock skew is attributed to the host that differs from the others, even if that is the observer."""

from ovenbird.plan.status.rules.hosts import clock_warnings


def test_host_with_skewed_clock_is_named() -> None:
    (warning,) = clock_warnings({"c1": 0.0, "c2": -1.4, "n1": -300.7}, "c1")
    assert (warning.subject, warning.message) == ("n1", "the clock on n1 is 301 s behind")


def test_observer_is_blamed_if_most_others_differ() -> None:
    (warning,) = clock_warnings({"c1": 0.0, "c2": 59.0, "c3": 58.0, "n1": 60.0}, "c1")
    assert (warning.subject, warning.message) == ("c1", "the clock on c1 is 59 s behind")
    assert not list(clock_warnings({"c1": 0.0, "c2": -3.0}, "c1"))
