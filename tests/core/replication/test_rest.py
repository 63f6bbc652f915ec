"""A dump of the userspace datapath that was slow delays the next one only if the table is large."""

from types import SimpleNamespace

import pytest

from ovenbird.host.conntrack.userspace import SMALL_TABLE
from ovenbird.host.replication import sender
from ovenbird.model.cluster import Cluster, Host, Role


@pytest.mark.parametrize(("entries", "rest_s"), [(SMALL_TABLE, sender.INTERVAL_S), (SMALL_TABLE + 1, 20)])
async def test_rest_after_a_dump_of_two_seconds(monkeypatch, entries, rest_s):
    async def count():
        return entries

    async def wait(_event, timeout_s):
        waits_s.append(timeout_s)

    waits_s, host = [], Host(name="g1", address="192.0.2.1", roles=frozenset({Role.GATEWAY}))
    monkeypatch.setattr(sender, "wait_event", wait)
    table = SimpleNamespace(conntrack=SimpleNamespace(table=SimpleNamespace(count=count)), is_active=None)
    cluster = Cluster(name="c", hosts=(host,), connection_replication="continuous")
    await sender.Sender(cluster, host, None, None, table, None)._rest(2)
    assert waits_s == [rest_s]
