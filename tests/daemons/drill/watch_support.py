"""What `test_watch.py` shares with other tests."""

import asyncio
import contextlib
from collections.abc import AsyncIterator

from tests.controller_bench import Databases

from ovenbird_lab.drill.record.record import Event
from ovenbird_lab.drill.watch.database_watch import DatabaseWatch
from ovenbird_lab.drill.watch.member_watch import MemberEndpoint


@contextlib.asynccontextmanager
async def watched(dbs: Databases) -> AsyncIterator[list[Event]]:
    """Collect the events of all members of these databases as they occur."""
    places = [
        MemberEndpoint(
            database=database,
            node=f"c{number}",
            remote=lambda member=member: member.remote,
            control=lambda member=member: str(member.control),
        )
        for database, raft in dbs.rafts.items()
        for number, member in enumerate(raft.members, 1)
    ]
    events: list[Event] = []
    tasks = [asyncio.create_task(watch()) for watch in DatabaseWatch(places, events.append).watches.values()]
    try:
        yield events
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
