"""The database of every earlier build opens whole, and is migrated once."""

import gzip
import json
import subprocess
from pathlib import Path

import pytest
from tests.daemons.site import CentralHosts
from tests.samples.stored import CLUSTER, SAMPLES, assert_whole
from tests.waiting import eventually_sync

from ovenbird.client.client import Client
from ovenbird.model.cluster import Database
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.records.marks import reader_of
from ovenbird.process.daemons.schemas import packaged_version

pytestmark = pytest.mark.daemons
FILES = sorted(SAMPLES.glob("*/ovenbird.db.gz"))
IN_CI = ("37447cf", "bae94796", "55d78b9f")


@pytest.mark.parametrize(
    "file",
    [
        pytest.param(file, id=file.parent.name, marks=[pytest.mark.long] * (file.parent.name not in IN_CI))
        for file in FILES
    ],
)
def test_database_opens_with_all_its_objects(tmp_path: Path, file: Path) -> None:
    site = CentralHosts(tmp_path / "site", CLUSTER)
    layout, api = site.layout("c1"), Client([site.layout("c1").api_socket])

    def is_migrated() -> bool:
        try:
            plan = api.get("/v1/upgrade")
        except OvenbirdError:
            return False
        return (plan["schemas"]["ovenbird"], plan["rerouted"]) == (packaged_version(Database.OVENBIRD), [])

    try:
        layout.state_dir.mkdir(parents=True)
        layout.database_file(Database.OVENBIRD).write_bytes(gzip.decompress(file.read_bytes()))
        site.start("c1")
        eventually_sync(is_migrated, within_s=30, every_s=0.2)
        objects = api.get("/v1/objects")["objects"]
        assert_whole(objects, file.parent)
        assert next(each for each in objects if each["name"] == "r2")["assigned"]["bfd_failover"]
        api.post("/v1/delete", {"objects": [{"kind": "FloatingIP", "name": "f1"}]})
        query = json.dumps(["Ovenbird", {"op": "select", "table": "Cluster", "where": [], "columns": ["marks"]}])
        words = ["ovsdb-client", "query", f"unix:{layout.database_run(Database.OVENBIRD)}.sock", query]
        marks = dict(json.loads(subprocess.check_output(words, timeout=10))[0]["rows"][0]["marks"][1])
        assert ":uuid" in marks
        assert not any(reader_of(key) is not None for key in marks)
    finally:
        site.power_cut()
