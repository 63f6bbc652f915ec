"""When a guest counts as one without a steady network."""

from __future__ import annotations

from ovenbird.plan.host.unbound_guests import Guest, update_guests


def strays(*looks: tuple[float, dict[str, str]]) -> set[str]:
    """Return the strays after the last of these looks."""
    guests: dict[str, Guest] = {}
    for now_s, in_force in looks:
        guests = update_guests(guests, in_force, now_s)
    return {port for port, guest in guests.items() if guest.is_unstable(looks[-1][0])}


def test_a_guest_may_wait_for_its_port_for_a_while() -> None:
    assert strays((0, {"web": ""}), (14, {"web": ""})) == set()
    assert strays((0, {"web": ""}), (14, {"web": ""}), (16, {"web": ""})) == {"web"}
    assert strays((0, {"web": ""}), (16, {"web": "1"})) == set()
    assert strays((0, {"web": ""}), (16, {})) == set()


def test_a_port_that_is_lost_again_and_again_is_claimed_elsewhere_too() -> None:
    looks = [(float(now_s), {"web": str(now_s), "calm": "1" if now_s < 3 else "3"}) for now_s in range(4)]
    assert strays(*looks[:3]) == set()
    assert strays(*looks) == {"web"}
    assert strays(*looks, (20, {"web": "3"})) == set()
