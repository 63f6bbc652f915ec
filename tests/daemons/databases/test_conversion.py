"""One host's databases are converted to active-backup and back to Raft without changing their content."""

import asyncio
import json
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest
from tests.daemons.site import cluster_of

from ovenbird.central.conversion import convert, needs_conversion
from ovenbird.central.databases.server import server_spec
from ovenbird.central.raft.bootstrap import read_file
from ovenbird.central.raft.member import Member
from ovenbird.model.cluster import Cluster, Database
from ovenbird.model.errors import Refused
from ovenbird.model.layout import Layout
from ovenbird.process.daemons import daemon

pytestmark = pytest.mark.daemons


def rows(layout: Layout) -> dict[str, dict[str, object]]:
    """Return all switches in this host's NB file by UUID."""
    query = ["OVN_Northbound", {"op": "select", "table": "Logical_Switch", "where": []}]
    file, alone = layout.database_file(Database.NB), layout.root / "alone.db"
    alone.unlink(missing_ok=True)
    tool = ["ovsdb-tool", "cluster-to-standalone", alone, file]
    is_clustered = subprocess.run(tool, capture_output=True, check=False, timeout=20).returncode == 0
    words = ["ovsdb-tool", "query", alone if is_clustered else file, json.dumps(query)]
    found = json.loads(subprocess.run(words, capture_output=True, check=True, timeout=20).stdout)[0]["rows"]
    return {row.pop("_uuid")[1]: row for row in found if row.pop("_version")}


async def clustered(layout: Layout) -> list[bool | None]:
    files = [await read_file(layout.database_file(database)) for database in Database]
    return [file and file.clustered for file in files]


async def serve(cluster: Cluster, layout: Layout) -> None:
    """Start all members of a new cluster."""
    layout.bootstrap_flag.parent.mkdir(parents=True, exist_ok=True)
    layout.bootstrap_flag.touch()
    members = [Member(cluster, cluster.hosts[0], database, layout) for database in Database]
    running = [asyncio.create_task(member.run()) for member in members]
    for member in members:
        await asyncio.wait_for(member.ready.wait(), 30)
    for each in running:
        each.cancel()


async def test_content_is_unchanged_by_each_conversion(tmp_path: Path) -> None:
    raft, layout = cluster_of(1), Layout(tmp_path)
    host = raft.hosts[0]
    active_backup = replace(raft, databases="active-backup", address="127.0.0.100")
    released = []

    async def leave() -> None:
        released.append(1)

    try:
        await serve(raft, layout)
        change = [{"op": "insert", "table": "Logical_Switch", "row": {"name": f"s{at}"}} for at in range(9)]
        words = ["ovsdb-client", "transact", f"unix:{layout.database_run(Database.NB)}.sock"]
        subprocess.run([*words, json.dumps(["OVN_Northbound", *change])], check=True, timeout=20, capture_output=True)
        before = rows(layout)
        assert (len(before), needs_conversion(raft, layout), needs_conversion(active_backup, layout)) == (
            9,
            False,
            True,
        )

        await convert(active_backup, host, layout, leave)
        assert rows(layout) == before
        assert layout.term_file.read_text() == f"1 {host.name} {host.name}\n"
        assert (released, needs_conversion(active_backup, layout)) == ([], False)

        await convert(raft, host, layout, leave)
        assert (rows(layout), released, layout.term_file.exists()) == (before, [1], False)
        assert await clustered(layout) == [True] * 3
        assert len(list(layout.database_file(Database.NB).parent.glob("ovnnb_db.db.*-2*"))) == 2
    finally:
        for database in Database:
            await daemon.kill(server_spec(raft, host, database, layout))


async def test_database_with_other_members_is_not_converted(tmp_path: Path) -> None:
    raft = cluster_of(2)
    layouts = {host.name: Layout(tmp_path / host.name) for host in raft.hosts}
    layouts["c1"].bootstrap_flag.parent.mkdir(parents=True)
    layouts["c1"].bootstrap_flag.touch()
    members = [Member(raft, host, database, layouts[host.name]) for host in raft.hosts for database in Database]
    running = [asyncio.create_task(member.run()) for member in members]
    try:
        for member in members:
            await asyncio.wait_for(member.ready.wait(), 60)
        active_backup = replace(raft, databases="active-backup", address="127.8.0.100", hosts=raft.hosts[:1])
        with pytest.raises(Refused, match="still has other members"):
            await convert(active_backup, raft.hosts[0], layouts["c1"])
        assert await clustered(layouts["c1"]) == [True] * 3
    finally:
        for each in running:
            each.cancel()
        await asyncio.gather(*running, return_exceptions=True)
        for member in members:
            await daemon.kill(member.spec)
