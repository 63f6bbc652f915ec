"""A drill's observers on real Raft databases, and their detection of an unfenced controller."""

import signal
from dataclasses import replace

import pytest
from tests.controller_bench import Databases, documents, network, scribbler, wait_for_line
from tests.core.drill.invariants_support import run
from tests.daemons.drill.watch_support import watched
from tests.waiting import eventually

from ovenbird.model.cluster import Database
from ovenbird_lab.drill.judge.invariants import check
from ovenbird_lab.drill.record.record import EPOCH_CHANGED, ROLE_CHANGED, Event

pytestmark = [pytest.mark.daemons, pytest.mark.long]


def violations(events: list[Event], name: str) -> list[str]:
    return [violation.what for violation in check(replace(run(), timeline=events), [name])]


@pytest.mark.parametrize("fenced", ["fenced", "unfenced"])
async def test_unfenced_controller_is_detected(dbs: Databases, fenced: str) -> None:
    """The planted bug is a leader that was suspended, got replaced, and keeps writing, with or without fencing."""
    async with watched(dbs) as events, scribbler(dbs, "stubborn", fenced) as old:
        await wait_for_line(old, "wrote")
        old.send_signal(signal.SIGSTOP)
        async with dbs.candidate("new") as new:
            await eventually(lambda: new.leadership.is_leader, within_s=20)
            old.send_signal(signal.SIGCONT)
            if fenced == "fenced":
                for _ in range(5):
                    await wait_for_line(old, "fenced")
                await new.store.ready(10)
                await new.store.apply(documents(network("blue", "10.0.0.0/24")))
                await eventually(
                    lambda: [event for event in events if event.kind == EPOCH_CHANGED and event.data["revision"] == 1],
                    within_s=10,
                )
                assert violations(events, "one-controller") == []
                holders = [event.data["holder"] for event in events if event.kind == EPOCH_CHANGED]
                assert holders == ["old", "new", "new"], "each state appears once, although three members report it"
            else:
                found = await eventually(lambda: violations(events, "one-controller"), within_s=20)
                assert "old wrote to NB under epoch 1 after epoch 2 had started" in found


async def test_hung_leader_is_unknown_and_its_successor_has_a_new_term(dbs: Databases) -> None:
    def leaders() -> dict[int, str]:
        return {
            event.data["term"]: event.data["node"]
            for event in events
            if event.kind == ROLE_CHANGED and event.data["database"] == "nb" and event.data["role"] == "leader"
        }

    def is_now(node: str, *roles: str) -> bool:
        return [event.data["role"] for event in events if event.kind == ROLE_CHANGED and event.subject == f"nb@{node}"][
            -1:
        ][0] in roles

    async with watched(dbs) as events:
        [(term, first)] = (await eventually(leaders, within_s=10)).items()
        member = dbs[Database.NB].members[int(first[1:]) - 1]
        member.signal(signal.SIGSTOP)
        try:
            await eventually(lambda: is_now(first, "unknown"), within_s=10)
            await eventually(lambda: len(leaders()) > 1, within_s=10)
            assert max(leaders()) > term
            assert leaders()[max(leaders())] != first
        finally:
            member.signal(signal.SIGCONT)
        await eventually(lambda: is_now(first, "follower", "leader"), within_s=10)
        assert violations(events, "one-leader-per-term") == []
