"""Preparation of the Open vSwitch database, and the first write to it."""

import json
import subprocess
from pathlib import Path

import pytest

from ovenbird.host.switch.daemons import VSWITCH_SCHEMA, ensure_conf_db, ovs_database
from ovenbird.host.switch.database import DATABASE, TABLES, commit, view_of
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Client, Replica
from ovenbird.plan.chassis.switch import SetKeys
from ovenbird.process.command import run
from ovenbird.process.daemons import daemon

pytestmark = pytest.mark.daemons


def tool(*words: object) -> str:
    return subprocess.run(["ovsdb-tool", *map(str, words)], capture_output=True, text=True, check=True).stdout.strip()


@pytest.fixture
def layout(tmp_path: Path) -> Layout:
    """As on Debian, where conf.db is a symbolic link."""
    made = Layout(tmp_path)
    made.conf_db.parent.mkdir(parents=True)
    made.conf_db.symlink_to(tmp_path / "conf.db")
    return made


async def test_an_older_schema_is_converted_with_its_rows_and_a_copy_is_kept(layout: Layout) -> None:
    older = json.loads(Path(VSWITCH_SCHEMA).read_text()) | {"version": "8.0.0"}
    del older["tables"]["Open_vSwitch"]["columns"]["system_type"]
    (layout.root / "older").write_text(json.dumps(older))
    tool("create", layout.root / "conf.db", layout.root / "older")
    table = {"table": "Open_vSwitch"}
    tool("transact", layout.conf_db, json.dumps(["Open_vSwitch", {**table, "op": "insert", "row": {"next_cfg": 7}}]))

    await ensure_conf_db(layout)

    assert tool("needs-conversion", layout.conf_db, VSWITCH_SCHEMA) == "no"
    select = {**table, "op": "select", "where": [], "columns": ["next_cfg"]}
    assert json.loads(tool("query", layout.conf_db, json.dumps(["Open_vSwitch", select])))[0]["rows"] == [
        {"next_cfg": 7}
    ]
    assert tool("db-version", layout.root / "conf.db.backup8.0.0") == "8.0.0"
    assert layout.conf_db.is_symlink()


async def test_an_empty_file_is_replaced(layout: Layout) -> None:
    layout.conf_db.write_text("")
    await ensure_conf_db(layout)
    assert tool("db-name", layout.conf_db) == "Open_vSwitch"


async def test_first_settings_are_planned_again_if_ovs_vsctl_has_created_the_root_row(layout: Layout) -> None:
    await ensure_conf_db(layout)
    steps, server = (SetKeys(set={"system-id": "h1"}, remove=frozenset()),), ovs_database(layout)
    await daemon.start(server)
    try:
        async with Client(DATABASE, [layout.ovs_socket]) as client, Replica(client, TABLES) as replica:
            await replica.ready(timeout_s=10)
            empty = view_of(replica)
            await run("ovs-vsctl", f"--db={layout.ovs_socket}", "--no-wait", "list-br")
            assert not await commit(client, replica, steps, empty)
            assert await commit(client, replica, steps, view_of(replica))
            assert view_of(replica).external_ids == {"system-id": "h1"}
    finally:
        await daemon.kill(server)
