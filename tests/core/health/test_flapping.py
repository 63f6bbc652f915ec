"""What happens five times within an hour is told, and what happens four times is not."""

from __future__ import annotations

from ovenbird.plan.health.flapping import flapping_warnings

NOW_S = 1_700_000_000.0


def lately(name: str, times: int, ago_s: float = 60.0) -> list[tuple[int, str]]:
    return [(int(1000 * (NOW_S - ago_s - at)), name) for at in range(times)]


def test_five_elections_within_an_hour_are_too_many() -> None:
    (told,) = flapping_warnings([*lately("nb", 5), *lately("sb", 4), *lately("ovenbird", 9, ago_s=3700)], [], NOW_S)
    assert told.startswith("nb has got another leader 5 times within an hour")


def test_many_routers_that_lose_their_gateways_are_one_warning() -> None:
    losses = [each for number in range(30) for each in lately(f"r{number}", 5 + number)]
    (told,) = flapping_warnings([], losses, NOW_S)
    assert "r0 (5 times)" in told
    assert len(told) < 300
    assert not list(flapping_warnings([], lately("r1", 4), NOW_S))
