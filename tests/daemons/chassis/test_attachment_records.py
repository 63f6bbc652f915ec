"""An agent that starts with recorded workloads waits for the database without blocking its event loop."""

import itertools
from types import SimpleNamespace

import pytest

from ovenbird.host.workloads.attachments import TABLES, Attachments
from ovenbird.model.cluster import Database
from ovenbird.ovsdb import Client, Replica

pytestmark = [pytest.mark.daemons, pytest.mark.databases(size=1, only=(Database.OVENBIRD,))]


class ChassisWithoutCopy:
    def __init__(self):
        self.looks = itertools.count()

    @property
    def ports_in_copy(self):
        assert next(self.looks) < 1000, "the loop never waits"
        return frozenset()


async def test_connection_that_ends_right_after_the_rows_have_arrived(dbs):
    record = SimpleNamespace(made={"vm": {"type": "namespace"}}, settings=lambda _: None)
    attachments = SimpleNamespace(_record=record, _chassis=ChassisWithoutCopy())
    async with (
        Client(Database.OVENBIRD.value, dbs.remotes[Database.OVENBIRD]) as client,
        Replica(client, TABLES) as replica,
    ):
        await replica.ready(timeout_s=10)
        client.session.end("the leader has changed")
        assert not replica.synced
        await Attachments._restore_without_database(attachments, replica)
        assert replica.synced
