"""What `test_foreign_lists.py` shares with other tests."""

from ovenbird.plan.gateways.foreign.lists import (
    GatewayList,
    Member,
    applied,
    edits,
)

HOSTS = ("g1", "g2", "g3", "g4")


def member(host: str, priority: int, uuid: str = "") -> Member:
    return Member(table="HA_Chassis", uuid=uuid or host, host=host, chassis_name=f"id-{host}", priority=priority)


def listed(*priorities: int) -> GatewayList:
    members = tuple(map(member, HOSTS, priorities, strict=False))
    return GatewayList(uuid="group", table="HA_Chassis_Group", column="ha_chassis", sb_name="group", members=members)


def ordered(gateways: GatewayList, order: tuple[str, ...]) -> GatewayList:
    return applied(gateways, edits(gateways, order))
