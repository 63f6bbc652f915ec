"""The row in NB that has the record of `plan.gateways.order.earlier`.

It is an HA chassis group without members. No port refers to it, so ovn-northd does not copy it to SB.
"""

import json
from collections.abc import Mapping

from pydantic import TypeAdapter, ValidationError

from ovenbird.model.objects.kinds import Key
from ovenbird.plan.northbound.view import NbIndex
from ovenbird.plan.objects.rows import OWNER, EarlierOrders, NbRow, row_uuid

EARLIER_ORDERS = Key("Gateways", "earlier-orders")
"""The row's owner. It is not a declared object."""
_TABLE, _NAME, _KEY = "HA_Chassis_Group", "ovenbird__earlier_orders", "ovenbird-earlier-orders"
_PARSER = TypeAdapter(dict[str, EarlierOrders])


def earlier_rows(earlier: Mapping[str, EarlierOrders]) -> tuple[NbRow, ...]:
    """Return the row, unless there is nothing to record."""
    if not earlier:
        return ()
    ids = {OWNER: str(EARLIER_ORDERS), _KEY: json.dumps(earlier, sort_keys=True, separators=(",", ":"))}
    return (NbRow(_TABLE, row_uuid(_TABLE, _NAME), {"name": _NAME, "external_ids": ids}, EARLIER_ORDERS),)


def earlier_in_nb(index: NbIndex) -> dict[str, EarlierOrders]:
    """Return the record. One that somebody has damaged counts as empty, and is written again."""
    row = index.row(_TABLE, row_uuid(_TABLE, _NAME))
    try:
        return _PARSER.validate_json(row.columns["external_ids"].get(_KEY, "")) if row else {}
    except ValidationError:
        return {}
