"""After the databases are recreated, workloads stay plugged in until their attachments exist again."""

from pathlib import Path

import pytest

from ovenbird.host.workloads.record import Record
from ovenbird.model.errors import Refused


def test_new_cluster_is_accepted_once_it_has_all_local_attachments(tmp_path: Path):
    record = Record.load(tmp_path / "attachments.json")
    record.bind_to_cluster("old", ["web"])
    record.add("web", "namespace", "")
    record.add("db", "namespace", "")
    record.bind_to_cluster("old", [])
    with pytest.raises(Refused, match="db"):
        record.bind_to_cluster("new", ["web"])
    assert Record.load(record.path).cluster_id == "old"
    record.bind_to_cluster("new", ["web", "db", "more"])
    assert Record.load(record.path).cluster_id == "new"
