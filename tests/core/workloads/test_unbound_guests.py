"""When a guest counts as unbound or flapping."""

from ovenbird.plan.chassis.guests import Guest, update_guests


def unstable(*observations: tuple[float, dict[str, str]]) -> set[str]:
    """Return the unstable guests after the last of these observations."""
    guests: dict[str, Guest] = {}
    for now_s, installed_at in observations:
        guests = update_guests(guests, installed_at, now_s)
    return {port for port, guest in guests.items() if guest.is_unstable(observations[-1][0])}


def test_guest_may_be_unbound_for_a_grace_period() -> None:
    assert unstable((0, {"web": ""}), (14, {"web": ""})) == set()
    assert unstable((0, {"web": ""}), (14, {"web": ""}), (16, {"web": ""})) == {"web"}
    assert unstable((0, {"web": ""}), (16, {"web": "1"})) == set()
    assert unstable((0, {"web": ""}), (16, {})) == set()


def test_port_that_keeps_losing_its_binding_is_flapping() -> None:
    observations = [(float(now_s), {"web": str(now_s), "calm": "1" if now_s < 3 else "3"}) for now_s in range(4)]
    assert unstable(*observations[:3]) == set()
    assert unstable(*observations) == {"web"}
    assert unstable(*observations, (20, {"web": "3"})) == set()
