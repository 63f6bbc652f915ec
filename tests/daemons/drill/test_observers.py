"""A drill's observers report each database member as seen, off or unknown."""

import signal

import pytest
from tests.controller_bench import Databases
from tests.daemons.drill.watch_support import watched
from tests.waiting import eventually

from ovenbird.model.cluster import Database
from ovenbird_lab.drill.record.record import MEMBER_WATCHED, Event

pytestmark = [pytest.mark.daemons, pytest.mark.databases(only=(Database.NB,))]


def sights(events: list[Event]) -> dict[str, str]:
    return {event.subject: event.data["sight"] for event in events if event.kind == MEMBER_WATCHED}


@pytest.mark.long
async def test_killed_member_is_off_and_hung_member_is_unknown(dbs: Databases) -> None:
    async with watched(dbs) as events:
        await eventually(lambda: sights(events) == dict.fromkeys(("nb@c1", "nb@c2", "nb@c3"), "seen"), within_s=15)
        _, second, third = dbs[Database.NB].members
        third.signal(signal.SIGSTOP)
        second.kill()
        await eventually(lambda: sights(events) == {"nb@c1": "seen", "nb@c2": "off", "nb@c3": "unknown"}, within_s=20)
        third.signal(signal.SIGCONT)
        await eventually(lambda: sights(events)["nb@c3"] == "seen", within_s=20)
