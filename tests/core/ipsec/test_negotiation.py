"""Which sessions a host starts and ends, and which keys it deletes."""

from dataclasses import replace

import pytest

from ovenbird.plan.ipsec.negotiation import (
    NO_ANSWER,
    NO_SA,
    REJECTED,
    STARTS_PER_PASS,
    Decision,
    Observation,
    Peer,
    decide,
)
from ovenbird.plan.ipsec.strongswan import Session, is_leftover, read_session
from ovenbird.plan.ipsec.xfrm import KernelSa

OWN, PEER = "10.0.0.1", "10.0.0.2"


def keys(spi: int) -> frozenset[KernelSa]:
    return frozenset({KernelSa(OWN, PEER, spi), KernelSa(PEER, OWN, spi)})


def session(spi: int, age_s: int, connection: str = "h2_now") -> Session:
    return Session(id=str(spi), connection=connection, age_s=age_s, children=(keys(spi),))


def seen(*sessions: Session, **changes) -> Observation:
    kernel = frozenset(sa for listed in sessions for child in listed.children for sa in child)
    usual = Observation(now_s=0, endpoint=OWN, peers={"h2": Peer(PEER, "h2_now")}, kernel=kernel, sessions=sessions)
    return replace(usual, **changes)


CASES = {
    "in order": (seen(session(1, 100)), [], []),
    "new peer": (seen(), ["h2_now"], []),
    "keys were flushed": (seen(session(1, 100), kernel=frozenset()), ["h2_now"], []),
    "certificate was renewed": (seen(session(1, 100, "h2_old")), ["h2_now"], []),
    "successor is young": (seen(session(1, 100, "h2_old"), session(2, 1)), [], []),
    "successor is in use": (seen(session(1, 5, "h2_old"), session(2, 4)), [], ["1"]),
    "peer has rebooted": (seen(session(1, 100), session(2, 4)), [], ["1"]),
    "both hosts began at once": (seen(session(1, 100), session(2, 99)), [], []),
    "tunnel is silent": (seen(session(1, 100), silent={"h2"}), ["h2_now"], []),
    "new keys have not helped": (seen(session(1, 10), silent={"h2"}), [], []),
    "peer was removed": (seen(session(1, 100), peers={}), [], ["1"]),
}


@pytest.mark.parametrize("case", CASES)
def test_sessions(case: str) -> None:
    observation, start, end = CASES[case]
    decision = decide(observation, Decision())
    assert (decision.start, decision.end) == (start, end)


def test_keys_of_a_killed_daemon_stay_until_they_are_replaced() -> None:
    waiting, replaced = seen(kernel=keys(1)), seen(session(2, 4), kernel=keys(1) | keys(2))
    decision, deleted = Decision(), []
    for observation in (replace(waiting, sessions=None), waiting, waiting, replaced, replaced):
        decision = decide(observation, decision)
        deleted.append(decision.delete)
    assert deleted == [set(), set(), set(), set(), keys(1)]


def test_removed_host_loses_its_keys_while_the_daemon_is_down() -> None:
    assert decide(seen(kernel=keys(1), peers={}, sessions=None), Decision()).delete == keys(1)


@pytest.mark.parametrize(("ages_s", "why"), [([None], NO_ANSWER), ([5], NO_SA), ([], REJECTED)])
def test_cause_follows_from_the_fate_of_the_attempt(ages_s: list[int | None], why: str) -> None:
    attempts = [Session(id="1", connection="h2_now", age_s=age_s) for age_s in ages_s]
    decision = decide(seen(*attempts, now_s=6), decide(seen(), Decision()))
    assert (decision.overdue(1), decision.overdue(6), bool(decision.start)) == ({}, {"h2": why}, not attempts)


def test_hosts_that_refuse_do_not_keep_the_others_waiting() -> None:
    peers = {f"h{number}": Peer(f"address {number}", f"h{number}_now") for number in range(500)}
    decision, started = Decision(), set()
    for now_s in range(len(peers) // STARTS_PER_PASS):
        decision = decide(seen(peers=peers, now_s=now_s), decision)
        assert len(decision.start) == STARTS_PER_PASS
        started.update(decision.start)
    assert len(started) == len(peers)


def test_session_that_cannot_rekey_is_replaced_and_reported() -> None:
    stuck, decision, started_s = replace(session(1, 5000), is_rekeying=True), Decision(), []
    for now_s in range(0, 20, 2):
        attempts = [Session(id="2", connection="h2_now")] * len(started_s)
        decision = decide(seen(stuck, *attempts, now_s=now_s), decision)
        started_s += [now_s] * len(decision.start)
        assert (decision.end, decision.delete, decision.is_settled) == ([], set(), False)
    assert (started_s, decision.overdue(18)) == ([10], {"h2": NO_ANSWER})
    assert decide(seen(session(1, 5020), now_s=20), decision) == Decision()


@pytest.mark.parametrize(("ike", "child"), [("REKEYING", "INSTALLED"), ("ESTABLISHED", "REKEYING")])
def test_rekeying_session_has_the_age_of_its_keys(ike: str, child: str) -> None:
    children = {"geneve-1": {"state": child, "spi-in": "01", "spi-out": "01", "install-time": "5000"}}
    listed = {"uniqueid": "1", "state": ike, "local-host": OWN, "remote-host": PEER, "child-sas": children}
    assert read_session("h2_now", listed | {"initiator": "yes"}) == replace(session(1, 5000), is_rekeying=True)


@pytest.mark.parametrize(("state", "is_ignored"), [("REKEYED", True), ("DELETING", True), ("CONNECTING", False)])
def test_session_that_was_rekeyed_is_not_ended_as_a_failed_attempt(state: str, is_ignored: bool) -> None:
    assert is_leftover({"uniqueid": "1", "state": state, "initiator": "yes", "child-sas": {}}) is is_ignored
