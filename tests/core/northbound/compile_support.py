"""What `test_compile.py` shares with other tests."""

from typing import Any

from tests.core.samples import CONTEXT

from ovenbird.model.objects.kinds import (
    Declared,
    Key,
)
from ovenbird.plan.northbound.compile import CompileContext, compile_object
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.objects.rows import NbRow


def rows_of(*objects: Declared, key: Key, context: CompileContext = CONTEXT) -> list[NbRow]:
    return list(compile_object(key, Inventory(objects), context))


def only(rows: list[NbRow], table: str, **columns: Any) -> NbRow:
    found = [row for row in rows if row.table == table and columns.items() <= row.columns.items()]
    assert len(found) == 1, [(row.table, row.columns) for row in rows]
    return found[0]
