"""Five changes within an hour are reported as flapping; four are not."""

from ovenbird.plan.status.rules.gateways import flapping_warnings

NOW_S = 1_700_000_000.0


def lately(name: str, times: int, ago_s: float = 60.0) -> list[tuple[int, str]]:
    return [(int(1000 * (NOW_S - ago_s - at)), name) for at in range(times)]


def test_five_elections_within_an_hour_are_flapping() -> None:
    (warning,) = flapping_warnings([*lately("nb", 5), *lately("sb", 4), *lately("ovenbird", 9, ago_s=3700)], [], NOW_S)
    assert warning.text.startswith("the leader of nb has changed 5 times in the last hour")


def test_many_flapping_routers_are_one_warning() -> None:
    losses = [each for number in range(30) for each in lately(f"r{number}", 5 + number)]
    (warning,) = flapping_warnings([], losses, NOW_S)
    assert "r0 (5 times)" in warning.text
    assert len(warning.text) < 300
    assert not list(flapping_warnings([], lately("r1", 4), NOW_S))
