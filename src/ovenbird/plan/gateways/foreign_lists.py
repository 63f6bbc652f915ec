"""The gateway lists of routers that other systems created, and the edits that reorder or restore them. Pure.

A list is the `Gateway_Chassis` rows of a router port, or an `HA_Chassis_Group`. Each edited row records its owner's
priority beside the written one, so any other value is the owner's new wish (docs/adr/0034-foreign-routers.md).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property

from ovenbird.model.cluster import ChassisNames
from ovenbird.plan.declared.rows import OWNER, VACANT, Columns
from ovenbird.plan.gateways.placement import MAX_PRIORITY

PRIORITY_KEY = "ovenbird-priority"
"""external_ids key of an edited row: "OWNER'S:WRITTEN"."""
REMOVED_PREFIX = f"{VACANT}-"
"""Put before the chassis name of a gateway that must not be in the list. The row stays, so that BFD keeps running."""
TABLES = ("Logical_Router", "Logical_Router_Port", "Gateway_Chassis", "HA_Chassis_Group", "HA_Chassis")
Tables = Mapping[str, Mapping[str, Columns]]
"""The NB rows of `TABLES`, by table and UUID."""
_ROUTER_LABEL = "neutron:router_name"


@dataclass(frozen=True, slots=True, kw_only=True)
class Member:
    """One row of a list."""

    table: str
    uuid: str
    host: str
    chassis_name: str
    priority: int
    mark: str = ""
    """The value of `PRIORITY_KEY`."""

    @property
    def is_removed(self) -> bool:
        """Whether Ovenbird has taken this gateway out of the list."""
        return self.chassis_name.startswith(REMOVED_PREFIX)

    @property
    def chassis(self) -> str:
        """The chassis that the owner has named."""
        return self.chassis_name.removeprefix(REMOVED_PREFIX)

    @property
    def owner_priority(self) -> int:
        """The priority that the owner has written last."""
        original, _, written = self.mark.partition(":")
        is_ours = written == str(self.priority) and original.isascii() and original.isdigit() and len(original) <= 5
        return min(int(original), MAX_PRIORITY) if is_ours else self.priority


@dataclass(frozen=True, kw_only=True)
class GatewayList:
    """The gateways of one or more router ports."""

    uuid: str
    """Of the row that has the list."""
    table: str
    column: str
    sb_name: str
    """The name of its HA_Chassis_Group in SB."""
    members: tuple[Member, ...]

    @cached_property
    def order(self) -> tuple[str, ...]:
        """The hosts in the order in which OVN uses them now."""
        return _ranked((each.priority, each) for each in self.members if not each.is_removed)

    @cached_property
    def owner_order(self) -> tuple[str, ...]:
        """All hosts in the owner's order."""
        return _ranked((each.owner_priority, each) for each in self.members if not self.is_superseded(each))

    @property
    def is_edited(self) -> bool:
        """Whether anything remains to be restored."""
        return any(each.mark or each.is_removed for each in self.members)

    def is_superseded(self, member: Member) -> bool:
        """Whether the owner has missed a removed gateway, and has added a new row for it."""
        return member.is_removed and member.host in self.order


@dataclass(frozen=True, slots=True, kw_only=True)
class ForeignPort:
    """A distributed gateway port of a foreign router."""

    name: str
    """The router's name in NB, or ROUTER/PORT if that is not unique among the gateway ports."""
    router: str
    label: str = ""
    """The name that users gave the router in the other system."""
    port: str
    mac: str
    networks: tuple[str, ...]
    physnet: str
    gateways: GatewayList
    is_shared: bool = False
    """Whether other ports have the same list."""

    @property
    def binding(self) -> str:
        """The SB logical port that is bound to the active gateway."""
        return f"cr-{self.port}"

    def is_named(self, text: str) -> bool:
        """Whether a user may mean this port. Neutron's router ID is the name in NB without its prefix."""
        return text in {self.name, self.router, self.label, self.port, self.router.removeprefix("neutron-")} - {""}


@dataclass(frozen=True, slots=True)
class Edit:
    """The change of one row, which applies only if the row is still as it was read. Without `after`, it is deleted."""

    gateways: GatewayList
    before: Member
    after: Member | None

    @property
    def changes_list(self) -> bool:
        """Whether it changes more than Ovenbird's own key."""
        return self.after != replace(self.before, mark=self.after.mark if self.after else "")


def foreign_ports(
    tables: Tables, physnets: Mapping[str, str], names: ChassisNames, taken: Collection[str] = ()
) -> dict[str, ForeignPort]:
    """Return the gateway ports on physical networks by name. `physnets` is by binding; `taken` names are avoided."""
    found = list(_ports(tables, physnets, names))
    routers, lists = Counter(each.router for each in found), Counter(each.gateways.uuid for each in found)
    named = {}
    for each in found:
        is_unique = each.router and routers[each.router] == 1 and each.router not in taken
        name = each.router if is_unique else f"{each.router}/{each.port}"
        named[name] = replace(each, name=name, is_shared=lists[each.gateways.uuid] > 1)
    return dict(sorted(named.items()))


def _ports(tables: Tables, physnets: Mapping[str, str], names: ChassisNames) -> Iterator[ForeignPort]:
    ports = tables["Logical_Router_Port"]
    for router in tables["Logical_Router"].values():
        if OWNER in router["external_ids"] or "chassis" in router["options"]:
            continue
        for uuid in (uuid for uuid in router["ports"] if uuid in ports):
            port = ports[uuid]
            if (physnet := physnets.get(f"cr-{port['name']}")) and (gateways := _list_of(uuid, port, tables, names)):
                yield ForeignPort(
                    name="",
                    router=router["name"],
                    label=router["external_ids"].get(_ROUTER_LABEL, ""),
                    port=port["name"],
                    mac=port["mac"].lower(),
                    networks=tuple(sorted(port["networks"])),
                    physnet=physnet,
                    gateways=gateways,
                )


def _list_of(uuid: str, port: Columns, tables: Tables, names: ChassisNames) -> GatewayList | None:
    """Return a port's list. OVN ignores `gateway_chassis` if the port also has a group (ovn-nb(5))."""
    holder, table, column, member_table = port, "Logical_Router_Port", "gateway_chassis", "Gateway_Chassis"
    if group := tables["HA_Chassis_Group"].get(port["ha_chassis_group"] or ""):
        uuid, holder = port["ha_chassis_group"], group
        table, column, member_table = "HA_Chassis_Group", "ha_chassis", "HA_Chassis"
    members = tuple(
        Member(
            table=member_table,
            uuid=member,
            host=names.host(row["chassis_name"].removeprefix(REMOVED_PREFIX)),
            chassis_name=row["chassis_name"],
            priority=row["priority"],
            mark=row["external_ids"].get(PRIORITY_KEY, ""),
        )
        for member in sorted(holder[column])
        if (row := tables[member_table].get(member)) is not None
    )
    if not members or OWNER in holder["external_ids"]:
        return None
    return GatewayList(uuid=uuid, table=table, column=column, sb_name=holder["name"], members=members)


def _ranked(members: Iterable[tuple[int, Member]]) -> tuple[str, ...]:
    """Sort like ovn-controller, which prefers the greater chassis name among equal priorities."""
    ranked = sorted(members, key=lambda each: (each[0], each[1].chassis), reverse=True)
    return tuple(dict.fromkeys(member.host for _, member in ranked))


def edits(gateways: GatewayList, order: Sequence[str]) -> tuple[Edit, ...]:
    """Return the edits that give a list this order, and take out its other gateways. The owner's order restores it."""
    kept = [each for each in gateways.members if not gateways.is_superseded(each)]
    whole = (*order, *(host for host in gateways.owner_order if host not in order))
    owners = {each.host: each.owner_priority for each in sorted(kept, key=lambda each: each.owner_priority)}
    wanted = {} if whole == gateways.owner_order else _priorities(whole, owners)
    found = [Edit(gateways, each, None) for each in gateways.members if each not in kept]
    for each in kept:
        priority = wanted.get(each.host, each.owner_priority)
        after = replace(
            each,
            chassis_name=each.chassis if each.host in order else REMOVED_PREFIX + each.chassis,
            priority=priority,
            mark="" if priority == each.owner_priority else f"{each.owner_priority}:{priority}",
        )
        if after != each:
            found.append(Edit(gateways, each, after))
    return tuple(found)


def _priorities(order: Sequence[str], owners: Mapping[str, int]) -> dict[str, int]:
    """Raise the first gateway above all of the owner's values, and lower the others below the first one's value.

    The first gateway then stays first if the owner writes any one priority again, as a restarting Incus member does.
    """
    first, *others = order
    highest = max([owners[first], *(owners[host] + 1 for host in others)])
    found = {first: min(MAX_PRIORITY, max(highest, len(others)))}
    limit = owners[first]
    for at, host in enumerate(others, 1):
        found[host] = limit = max(min(owners[host], limit - 1), len(others) - at)
    return found


def applied(gateways: GatewayList, changes: Iterable[Edit]) -> GatewayList:
    """Return a list as it is after these edits."""
    after = {each.before.uuid: each.after for each in changes}
    return replace(gateways, members=tuple(filter(None, (after.get(each.uuid, each) for each in gateways.members))))
