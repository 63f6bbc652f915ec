"""Copies the priorities of an urgent move from NB to SB, ahead of ovn-northd (ADR 0067).

ovn-northd computes the whole site again before it passes on a priority, and the routers are down meanwhile. It
afterwards writes the same priorities, and corrects any that differ from NB.
"""

import logging
from collections.abc import Iterable, Iterator

from ovenbird.model.cluster import ChassisNames
from ovenbird.ovsdb import Client, OvsdbError, Row, Transaction
from ovenbird.plan.objects.rows import CHASSIS_NAME_KEY, Placement

NOT_COPIED = "gateway.priorities_not_copied"
TIMEOUT_S, TIMEOUT_S_PER_ROUTER = 0.5, 0.003
"""The controller decides nothing meanwhile."""

_log = logging.getLogger(__name__)


async def copy_priorities(sb: Client, in_nb: Placement, names: ChassisNames) -> None:
    """Write the priorities in which SB differs from NB. If that fails, ovn-northd still writes them."""
    reading, writing = Transaction(), Transaction("priorities of an urgent move")
    reading.select("HA_Chassis_Group", columns=("name", "ha_chassis"))
    reading.select("HA_Chassis", columns=("priority", "external_ids"))
    timeout_s = TIMEOUT_S + TIMEOUT_S_PER_ROUTER * len(in_nb.routers)
    try:
        found = await sb.transact(reading, timeout_s=timeout_s)
        if changes := list(_changes(in_nb, found.rows(0), found.rows(1), names)):
            for row, priority in changes:
                as_read = [("_uuid", "==", row.uuid), ("priority", "==", row["priority"])]
                writing.update("HA_Chassis", {"priority": priority}, where=as_read)
            await sb.transact(writing, timeout_s=timeout_s)
    except OvsdbError as error:
        _log.info(NOT_COPIED, extra={"error": str(error)})


def _changes(
    in_nb: Placement, groups: Iterable[Row], members: Iterable[Row], names: ChassisNames
) -> Iterator[tuple[Row, int]]:
    """Yield HA_Chassis rows with their new priorities. A group whose members have changed is left to ovn-northd."""
    by_uuid = {row.uuid: row for row in members}
    for group in groups:
        wanted = {names.chassis(host): priority for host, priority in in_nb.routers.get(group["name"], ())}
        rows = {by_uuid[uuid]["external_ids"].get(CHASSIS_NAME_KEY): by_uuid[uuid] for uuid in group["ha_chassis"]}
        if rows.keys() == wanted.keys():
            yield from ((row, wanted[name]) for name, row in rows.items() if row["priority"] != wanted[name])
