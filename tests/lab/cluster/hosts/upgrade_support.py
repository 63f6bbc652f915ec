"""What `test_upgrade.py` shares with other tests."""

import json

from tests.lab.cluster.site import RunningCluster

from ovenbird.model.records.marks import UPGRADE_MARK


def has_rebooted(site: RunningCluster) -> None:
    """Simulate a reboot by changing the stored boot ID, because all lab nodes share their kernel's."""
    (mark,) = (row["value"] for row in site.ovenbird_rows("Record", "key", "value") if row["key"] == UPGRADE_MARK)
    set_mark(site, UPGRADE_MARK, json.dumps({**json.loads(mark), "boot_id": "an earlier one"}))


def set_mark(site: RunningCluster, key: str, value: str) -> None:
    """Write a mark as an older version does."""
    steps = [["marks", "delete", ["set", [key]]], ["marks", "insert", ["map", [[key, value]]]]]
    change = {"op": "mutate", "table": "Cluster", "where": [], "mutations": steps}
    words = ["ovsdb-client", "--timeout=5", "transact", "unix:/run/ovenbird/db.sock", json.dumps(["Ovenbird", change])]
    site.central().run(words, timeout_s=10).checked(subject="transact")
