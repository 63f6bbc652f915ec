"""The gateway lists of routers that other systems created, and the edits that reorder or restore them. Pure.

A list is the `Gateway_Chassis` rows of a router port, or an `HA_Chassis_Group`. Each edited row records its owner's
priority beside the written one, so any other value is the owner's new wish (docs/adr/0034-foreign-routers.md).

A *network group* is Neutron's copy of a router's list for the external ports of one network, which reach the router
only on its active gateway.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property

from ovenbird.model.cluster import ChassisNames
from ovenbird.plan.gateways.values import MAX_PRIORITY, Gateways
from ovenbird.plan.objects.rows import OWNER, VACANT, Columns

PRIORITY_KEY = "ovenbird-priority"
"""external_ids key of an edited row: "OWNER'S:WRITTEN"."""
REMOVED_PREFIX = f"{VACANT}-"
"""Put before the chassis name of a gateway that must not be in the list. The row stays, so that BFD keeps running."""
TABLES = ("Logical_Router", "Logical_Router_Port", "Gateway_Chassis", "HA_Chassis_Group", "HA_Chassis")
Tables = Mapping[str, Mapping[str, Columns]]
"""The NB rows of `TABLES`, by table and UUID."""
_ROUTER_LABEL, _ROUTER_ID, _NETWORK_ID = "neutron:router_name", "neutron:router_id", "neutron:network_id"
_NEUTRON_PREFIX = "neutron-"
_MEMBERS = {
    "Logical_Router_Port": ("gateway_chassis", "Gateway_Chassis"),
    "HA_Chassis_Group": ("ha_chassis", "HA_Chassis"),
}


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
    """The gateways of one or more router ports, or of the external ports of a network."""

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
    network_groups: tuple[GatewayList, ...] = ()

    @property
    def is_edited(self) -> bool:
        """Whether anything remains to be restored in its list or its network groups."""
        return any(each.is_edited for each in (self.gateways, *self.network_groups))

    @property
    def binding(self) -> str:
        """The SB logical port that is bound to the active gateway."""
        return f"cr-{self.port}"

    def is_named(self, text: str) -> bool:
        """Whether a user may mean this port. Neutron's router ID is the name in NB without its prefix."""
        router_id = self.router.removeprefix(_NEUTRON_PREFIX)
        return text in {self.name, self.router, self.label, self.port, router_id} - {""}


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
    groups = _network_groups(tables, names)
    for router in tables["Logical_Router"].values():
        listed = list(_listed_ports(router, tables, names))
        lists = [gateways for _, gateways in listed]
        for port, gateways in listed:
            if physnet := physnets.get(f"cr-{port['name']}"):
                linked = groups.get(router["name"], ())
                yield ForeignPort(
                    name="",
                    router=router["name"],
                    label=router["external_ids"].get(_ROUTER_LABEL, ""),
                    port=port["name"],
                    mac=port["mac"].lower(),
                    networks=tuple(sorted(port["networks"])),
                    physnet=physnet,
                    gateways=gateways,
                    network_groups=tuple(each for each in linked if _original(each, lists) is gateways),
                )


def _listed_ports(router: Columns, tables: Tables, names: ChassisNames) -> Iterator[tuple[Columns, GatewayList]]:
    """Yield the ports of a foreign router that have a list, with that list, in a stable order."""
    if OWNER not in router["external_ids"] and "chassis" not in router["options"]:
        for uuid in sorted(router["ports"]):
            if (port := tables["Logical_Router_Port"].get(uuid)) and (gateways := _list_of(uuid, port, tables, names)):
                yield port, gateways


def _network_groups(tables: Tables, names: ChassisNames) -> dict[str, list[GatewayList]]:
    """Return the groups of Neutron's networks by the name of the router to which each is linked, or by ""."""
    found: dict[str, list[GatewayList]] = {}
    for uuid, row in tables["HA_Chassis_Group"].items():
        ids = row["external_ids"]
        if _NETWORK_ID in ids and (group := read_list("HA_Chassis_Group", uuid, tables, names)):
            found.setdefault(_NEUTRON_PREFIX + ids[_ROUTER_ID] if ids.get(_ROUTER_ID) else "", []).append(group)
    return {router: sorted(groups, key=lambda each: each.uuid) for router, groups in found.items()}


def _original(group: GatewayList, lists: Sequence[GatewayList]) -> GatewayList | None:
    """Return the list of which a network group is a copy. Neutron copies any one of a router's lists."""

    def likeness(other: GatewayList) -> tuple[int, int, int]:
        pairs = [(ours, theirs) for ours in group.members for theirs in other.members if ours.host == theirs.host]
        return (
            sum(ours.priority == theirs.priority for ours, theirs in pairs),
            sum(ours.owner_priority == theirs.owner_priority for ours, theirs in pairs),
            len(pairs),
        )

    return None if any(each.uuid == group.uuid for each in lists) else max(lists, key=likeness)


def unlinked_group_edits(tables: Tables, names: ChassisNames) -> tuple[Edit, ...]:
    """Return the edits that restore the network groups that have lost their router, or its gateway port."""
    groups = _network_groups(tables, names)
    edited = {router: found for router, there in groups.items() if (found := [one for one in there if one.is_edited])}
    for router in tables["Logical_Router"].values() if edited else ():
        if router["name"] and router["name"] in edited and any(_listed_ports(router, tables, names)):
            del edited[router["name"]]
    return tuple(edit for found in edited.values() for group in found for edit in edits(group, group.owner_order))


def _list_of(uuid: str, port: Columns, tables: Tables, names: ChassisNames) -> GatewayList | None:
    """Return a port's list. OVN ignores `gateway_chassis` if the port also has a group (ovn-nb(5))."""
    if port["ha_chassis_group"] in tables["HA_Chassis_Group"]:
        return read_list("HA_Chassis_Group", port["ha_chassis_group"], tables, names)
    return read_list("Logical_Router_Port", uuid, tables, names)


def read_list(table: str, uuid: str, tables: Tables, names: ChassisNames) -> GatewayList | None:
    """Return the list that a row has; None if it is empty or Ovenbird's own."""
    holder, (column, member_table) = tables[table][uuid], _MEMBERS[table]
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


def network_group_edits(group: GatewayList, router: GatewayList, seen: Gateways | None = None) -> tuple[Edit, ...]:
    """Return the edits that give a network group the order of its router's list. Without `seen`, all members stay.

    A group that Neutron wrote while the list was edited has Ovenbird's values, which must not be restored. Wherever the
    two owner's orders disagree, the list's priorities therefore count as the owner's, as in Neutron's next copy.
    """
    shared = [host for host in router.owner_order if host in group.owner_order]
    owned = group
    if shared != [host for host in group.owner_order if host in shared]:
        owners = {each.host: each.owner_priority for each in router.members if not router.is_superseded(each)}
        copies = (replace(each, priority=owners.get(each.host, each.owner_priority), mark="") for each in group.members)
        owned = replace(group, members=tuple(copies))
    order = [host for host in router.order if host in shared]
    order += [host for host in owned.owner_order if host not in shared]
    order = order if order and router.is_edited else list(owned.owner_order)
    after = applied(owned, edits(owned, _without_last_peer(order, group, seen) if seen else order))
    wanted = {each.uuid: each for each in after.members}
    return tuple(Edit(group, each, wanted.get(each.uuid)) for each in group.members if wanted.get(each.uuid) != each)


def _without_last_peer(order: Sequence[str], group: GatewayList, seen: Gateways) -> Sequence[str]:
    """Return only the first live gateway if all others are dead or may be switched off, or else the whole order.

    ovn-controller releases an external port when it has no BFD session with another member of the group, unless there
    is no other member. Hosts with workloads do not count as peers, as they do for a router.
    """
    alive = [host for host in order if host not in seen.dead]
    peers = (host for host in alive[1:] if host in group.order or host in seen.healthy_since_s)
    return alive[:1] if alive and seen.drained.issuperset(peers) else order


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
