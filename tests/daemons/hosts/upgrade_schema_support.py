"""What `test_upgrade_schema.py` shares with other tests."""

import json
from typing import Any

from tests.controller_bench import SCHEMAS

from ovenbird.model.cluster import Database


def schema_1_8() -> dict[str, Any]:
    """The schema before marks were rows."""
    schema: dict[str, Any] = json.loads(SCHEMAS[Database.OVENBIRD].read_text())
    del schema["tables"]["Record"], schema["tables"]["Request"]
    return {**schema, "version": "1.8.0"}


def schema_1_7() -> dict[str, Any]:
    """The schema before the history of revisions."""
    schema = schema_1_8()
    del schema["tables"]["History"]
    return {**schema, "version": "1.7.0"}


def schema_1_6() -> dict[str, Any]:
    """The schema before RBAC for hosts."""
    schema = schema_1_7()
    for table in ("RBAC_Role", "RBAC_Permission", "Access", "Event"):
        del schema["tables"][table]
    return {**schema, "version": "1.6.0"}


def schema_1_5() -> dict[str, Any]:
    """The schema before join tokens."""
    schema = schema_1_6()
    del schema["tables"]["Invitation"]
    return {**schema, "version": "1.5.0"}


def schema_1_4() -> dict[str, Any]:
    """The schema before `Cluster.marks`."""
    schema = schema_1_5()
    del schema["tables"]["Cluster"]["columns"]["marks"]
    return {**schema, "version": "1.4.0"}
