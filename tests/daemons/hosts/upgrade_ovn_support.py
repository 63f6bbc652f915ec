"""What `test_upgrade_ovn.py` shares with other tests."""

import json
from pathlib import Path

from ovenbird.model.cluster import Database
from ovenbird.process.daemons.schemas import packaged_schema

ADDED = {Database.NB: ("Logical_Switch", "copp"), Database.SB: ("Chassis", "transport_zones")}
"""Columns that the older schema lacks."""


def older(database: Database, directory: Path) -> Path:
    """Return a schema file as an older OVN would have it."""
    schema = json.loads(json.dumps(packaged_schema(database)))
    table, column = ADDED[database]
    del schema["tables"][table]["columns"][column]
    file = directory / f"{database.value}.ovsschema"
    file.write_text(json.dumps({**schema, "version": "5.0.0"}))
    return file
