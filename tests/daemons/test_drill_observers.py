"""Observers of a drill tell what they see of a database: its rows, that nobody serves it, or that they do not know."""

from __future__ import annotations

import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.controller_bench import Databases, databases
from tests.daemons.test_drill_watch import watched
from tests.waiting import eventually

from ovenbird.model.cluster import Database
from ovenbird_lab.drill.record.record import MEMBER_WATCHED, Event

pytestmark = pytest.mark.daemons


@pytest.fixture
def dbs(tmp_path: Path) -> Iterator[Databases]:
    with databases(tmp_path, only=(Database.NB,)) as found:
        yield found


def sights(events: list[Event]) -> dict[str, str]:
    return {event.subject: event.data["sight"] for event in events if event.kind == MEMBER_WATCHED}


async def test_a_member_that_is_gone_is_off_and_one_that_hangs_is_unknown(dbs: Databases) -> None:
    async with watched(dbs) as events:
        await eventually(lambda: sights(events) == dict.fromkeys(("nb@c1", "nb@c2", "nb@c3"), "seen"), within_s=15)
        _, second, third = dbs[Database.NB].members
        third.signal(signal.SIGSTOP)
        second.kill()
        await eventually(lambda: sights(events) == {"nb@c1": "seen", "nb@c2": "off", "nb@c3": "unknown"}, within_s=20)
        third.signal(signal.SIGCONT)
        await eventually(lambda: sights(events)["nb@c3"] == "seen", within_s=20)
