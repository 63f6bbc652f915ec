"""When a gateway whose only BFD peer is the other gateway serves their routers alone."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ovenbird.plan.gateway_host.forwarding.pair import MAX_MISSED, PairState, Phase, Round, next_state

WELL = Round(peer="g2", sessions={"g2": True}, answered={"ext": True}, has_uplinks=True, detect_ms=600)
UNHEARD = replace(WELL, answered={"ext": False})
CUT = replace(WELL, sessions={"g2": False})
DEAD = replace(CUT, answered={"ext": False})


def after(*rounds: Round) -> Phase:
    state = PairState()
    for seen in rounds:
        state = next_state(state, seen)
    return state.phase


def test_peer_has_failed_after_the_bfd_detection_time_of_silence_on_both_networks() -> None:
    assert after(WELL, *[UNHEARD] * 4, DEAD) is Phase.SUSPECT
    assert after(WELL, *[UNHEARD] * 4, DEAD, DEAD) is Phase.ALONE
    assert after(WELL, *[DEAD] * (2 * MAX_MISSED)) is Phase.ALONE


@pytest.mark.parametrize(
    "rounds",
    [
        pytest.param([WELL, *[CUT] * 20], id="only the underlay is cut"),
        pytest.param([WELL, CUT, CUT, *[DEAD] * 20], id="the peer outlived the session"),
        pytest.param([WELL, *[UNHEARD] * 20], id="only the external network is cut"),
        pytest.param([UNHEARD, *[DEAD] * 20], id="probes were never delivered"),
        pytest.param([WELL, *[UNHEARD] * MAX_MISSED, *[DEAD] * 20], id="probes are no longer delivered"),
        pytest.param([CUT, *[DEAD] * 20], id="the session was never up"),
        pytest.param([WELL, *[replace(DEAD, has_uplinks=False)] * 6, DEAD], id="this gateway is the isolated one"),
        pytest.param([WELL, *[replace(DEAD, sessions={"g2": False, "n1": False})] * 20], id="it has other peers"),
        pytest.param([WELL, *[replace(DEAD, answered={"ext": False, "bgp": False})] * 20], id="an unprobed network"),
        pytest.param([WELL, *[replace(DEAD, answered={})] * 20], id="no routers are known"),
        pytest.param([WELL, *[DEAD] * 20, CUT], id="the peer answers again"),
        pytest.param([WELL, *[DEAD] * 20, UNHEARD], id="the session is up again"),
    ],
)
def test_gateway_is_not_alone(rounds: list[Round]) -> None:
    assert after(*rounds) is not Phase.ALONE


@given(st.lists(st.sampled_from([WELL, UNHEARD, CUT, DEAD, DEAD, DEAD]), max_size=40))
def test_gateway_is_never_alone_unless_the_last_probes_went_unanswered(rounds: list[Round]) -> None:
    if after(*rounds) is Phase.ALONE:
        assert rounds[-1] == DEAD
        assert not any(seen.answered["ext"] for seen in rounds[-6:])
