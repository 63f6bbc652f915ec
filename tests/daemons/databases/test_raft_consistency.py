"""Inconsistent members: a server that cannot apply a log entry skips it, rejects writes, and reports itself healthy."""

import json
import re
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from tests.daemons.databases.raft_consistency_support import (
    HOSTS,
    NO_ROW,
    WITHIN_S,
    archived,
    declare,
    printed_recovery,
    run_on,
    wait_for_status,
)
from tests.daemons.databases.raft_members_support import end
from tests.daemons.databases.raft_recovery_support import add_switch, recover, switches
from tests.daemons.hosts.moved_support import ask, leader, trading_pair
from tests.daemons.site import CentralHosts, cluster_of
from tests.raft_file import framed, records_in
from tests.waiting import eventually

from ovenbird.central.backups.backups import Backups
from ovenbird.model.cluster import Database
from ovenbird.model.errors import Refused
from ovenbird.ovsdb import TransactionError, unixctl

pytestmark = [pytest.mark.daemons, pytest.mark.timeout(300), pytest.mark.long]


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[CentralHosts]:
    made = CentralHosts(tmp_path, cluster_of(3))
    try:
        made.start()
        await eventually(made.is_whole, within_s=WITHIN_S)
        yield made
    finally:
        made.power_cut()


async def corrupt_log(site: CentralHosts, database: Database, table: str, *hosts: str, is_last: bool = False) -> None:
    """Make the log entry that created `skipped` also delete a nonexistent row, with valid checksums."""
    files = [site.layout(host).database_file(database) for host in hosts]
    await eventually(lambda: all(b'"skipped"' in file.read_bytes() for file in files), within_s=WITHIN_S)
    for host, file in zip(hosts, files, strict=True):
        end(site, host)
        records = records_in(file)
        place = next(place for place, one in enumerate(records) if '"skipped"' in json.dumps(one))
        records[place]["data"][1][table][NO_ROW] = None
        records = records[: place + 1] if is_last else records
        site.layout(host).member_position(database).unlink()  # or a shortened log would be refused as outdated
        file.unlink()  # its server may still be exiting
        file.write_bytes(framed(*records))
    site.start(*hosts)


async def control(site: CentralHosts, host: str, *words: str) -> str:
    return await unixctl(f"{site.layout(host).database_run(Database.NB)}.ctl", *words, timeout_s=10)


async def test_inconsistent_member_is_reported_and_replaced_even_after_compaction(site: CentralHosts) -> None:
    await add_switch(site, "skipped")
    await corrupt_log(site, Database.NB, "Logical_Switch", "c3")
    assert "replaced automatically" in await wait_for_status(site, "nb on c3 is inconsistent")
    assert await switches(site, "c3") == []
    with pytest.raises(Refused, match="is inconsistent"):
        await Backups("site", "c3", site.layout("c3")).make()
    await control(site, "c3", "ovsdb-server/compact", Database.NB.value)
    end(site, "c3")
    site.start("c3")
    await eventually(site.is_whole, within_s=WITHIN_S)
    assert (await control(site, "c3", "ovsdb-server/get-db-storage-status", Database.NB.value)).strip() == "status: ok"
    assert recover(site, "c3", "--inconsistent")["error"]["code"] == "quorum_lives"

    await eventually(lambda: archived(site, Database.NB), within_s=WITHIN_S)
    await wait_for_status(site, "HEALTHY")
    assert await switches(site, "c3") == ["skipped"]
    assert archived(site, Database.NB) == {"c3"}


async def test_inconsistent_leader_transfers_leadership(site: CentralHosts) -> None:
    await add_switch(site, "skipped")
    await add_switch(site, "later")
    bad = max(await trading_pair(site, Database.NB))
    await corrupt_log(site, Database.NB, "Logical_Switch", bad)
    await eventually(site.is_whole, within_s=WITHIN_S)
    site.stop_agent(bad)

    async def leads() -> bool:
        now = await eventually(lambda: leader(site, Database.NB), within_s=WITHIN_S)
        if now != bad:
            await control(site, now, "cluster/failure-test", "transfer-leadership")
        return now == bad

    await eventually(leads, within_s=WITHIN_S, every_s=1)
    with pytest.raises(TransactionError, match="inconsistent data"):
        await add_switch(site, "refused")
    site.start(bad)
    await eventually(lambda: leader(site, Database.NB, but=bad), within_s=10)
    await add_switch(site, "taken")


async def test_all_members_inconsistent_requires_recovery_by_an_operator(site: CentralHosts) -> None:
    await add_switch(site, "skipped")
    await add_switch(site, "kept")
    began_s = time.monotonic()
    await corrupt_log(site, Database.NB, "Logical_Switch", *HOSTS)
    command = printed_recovery(await wait_for_status(site, "nb on c1, c2, c3 is inconsistent"))
    await wait_for_status(site, "DOWN")
    await eventually(lambda: recover(site, "c2")["error"]["code"] == "inconsistent", within_s=WITHIN_S)
    assert not archived(site, Database.NB)

    output = run_on(site, "c2", command)
    assert re.search(r"nb has lost these changes.*\n(  .*\n)*  created Logical_Switch skipped ", output), output
    assert "kept" not in output
    await wait_for_status(site, "HEALTHY")
    await add_switch(site, "new")
    assert sorted(await switches(site, "c2")) == ["kept", "new"]
    assert archived(site, Database.NB) == set(HOSTS)
    epoch = ask(site, "status", "-o", "json").json["controller"]["epoch"]
    assert epoch < len(HOSTS) * (time.monotonic() - began_s), "rejected controllers retried without a delay"


async def test_only_consistent_copy_of_the_desired_state_becomes_the_new_cluster(site: CentralHosts) -> None:
    await declare(site, "skipped", 1)
    await corrupt_log(site, Database.OVENBIRD, "Object", "c2", "c3")
    await wait_for_status(site, "is inconsistent", on="c3")
    await eventually(lambda: recover(site, "c1")["error"]["code"] == "inconsistent", within_s=WITHIN_S)
    assert recover(site, "c3", "--inconsistent")["error"]["hint"] == "run the same command on c1"

    result = recover(site, "c1", "--inconsistent")
    assert (result.get("recovered"), result["skipped"]) == (["ovenbird"], {})
    await wait_for_status(site, "HEALTHY")
    await declare(site, "new", 2)
    for name in ("skipped", "new"):
        await eventually(lambda: ask(site, "get", "network", name, on="c3").status == 0, within_s=WITHIN_S)  # noqa: B023


async def test_recovery_works_without_host_reports_when_all_members_skipped_the_last_change(site: CentralHosts) -> None:
    await declare(site, "kept", 1)
    await declare(site, "skipped", 2)
    await corrupt_log(site, Database.OVENBIRD, "Object", *HOSTS, is_last=True)
    assert "`ovenbird db recover" in await wait_for_status(site, "ovenbird on c1 is inconsistent")
    skipped = await eventually(lambda: recover(site, "c1", "--inconsistent").get("skipped"), within_s=WITHIN_S)
    assert "created Network/skipped" in skipped["ovenbird"]
    await declare(site, "new", 3)
    await wait_for_status(site, "HEALTHY")
    assert [one["name"] for one in ask(site, "get", "networks", "-o", "json").json["objects"]] == ["kept", "new"]
