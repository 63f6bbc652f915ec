"""Properties of dirty tracking, compilation and diffing together, with random networks and random damage to NB.

The random objects have dangling references, unassigned addresses and conflicting names, because compilation and diffing
must cope with any input.
"""

from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from tests.core.nb_memory import NbMemory
from tests.core.samples import declared

from ovenbird.model.objects.kinds import (
    KINDS,
    Assigned,
    BalancedPort,
    Declared,
    ExternalNetwork,
    FloatingIP,
    Key,
    LoadBalancer,
    Network,
    Port,
    Route,
    Router,
    RouterExternal,
    RouterGateways,
    SecurityGroup,
    Target,
)
from ovenbird.model.objects.load_balancers import HealthCheck
from ovenbird.model.objects.qos import Qos
from ovenbird.model.objects.router_external import Outgoing
from ovenbird.plan.northbound.compile import CompileContext, compile_object
from ovenbird.plan.northbound.diff import audit, diff
from ovenbird.plan.northbound.dirty import dirty, dirty_by_placement
from ovenbird.plan.northbound.view import TABLES, ActualRow
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.objects.rows import Delete, Insert, Mutate, Placement, Plan, Update

NAMES = ["a", "b", "c"]
name = st.sampled_from(NAMES)
maybe = st.sampled_from([None, *NAMES])


def assigned(prefix: str) -> st.SearchStrategy[Assigned]:
    number = st.integers(10, 13)
    return st.builds(
        lambda given, mac: Assigned(
            address=f"{prefix}{given}" if mac else "", mac=f"0a:00:00:00:00:{mac:02}" if mac else ""
        ),
        number,
        st.integers(0, 3),
    )


def kind(
    spec: st.SearchStrategy[Any], prefix: str, names: st.SearchStrategy[str] = name
) -> st.SearchStrategy[Declared]:
    return st.builds(
        lambda spec, name, assigned: Declared(kind=type(spec).__name__, name=name, spec=spec, assigned=assigned),
        spec,
        name,
        assigned(prefix),
    )


limits = st.sampled_from([None, Qos.model_validate({"in": {"rate_kbit_s": 9}, "dscp": 1})])
outgoing = st.sampled_from([(), (Outgoing(address="172.16.0.9", networks=("a",), ports=("a", "b")),)])
externals = st.builds(
    ExternalNetwork,
    physnet=name,
    vlan=st.sampled_from([None, 7]),
    cidr=st.sampled_from(["172.16.0.0/24", "172.16.0.0/16"]),
    gateway=st.sampled_from([None, "172.16.0.254"]),
    mtu=st.sampled_from([1400, 1500]),
)
networks = st.builds(
    Network,
    cidr=st.sampled_from(["10.0.0.0/24", "10.1.0.0/24"]),
    router=maybe,
    dhcp=st.booleans(),
    mtu=st.sampled_from([None, 1400]),
    security_groups=st.sampled_from([(), ("a",), ("b", "c")]),
    dns=st.just(("10.9.9.9",)),
    domain=st.sampled_from([None, "a.example"]),
)
rules = st.fixed_dictionaries(
    {},
    optional={
        "protocol": st.sampled_from(["tcp", "icmp", "vrrp"]),
        "log": st.booleans(),
        "from_groups": st.lists(name, max_size=2),
    },
)
security_groups = st.fixed_dictionaries({"in": st.lists(rules, max_size=2), "out": st.sampled_from([(), "none"])}).map(
    SecurityGroup.model_validate
)


def routers_of(*modes: str, outgoing: st.SearchStrategy[Any]) -> st.SearchStrategy[Router]:
    external = st.builds(RouterExternal, network=name, snat=st.booleans(), qos=limits, outgoing=outgoing)
    routes = [(), (Route(to="0.0.0.0/0", via="10.0.0.9"),), (Route(to="10.9.0.0/16", via="10.0.0.9"),)]
    routes.append(tuple(Route(to="10.9.0.0/16", via=via, snat=True) for via in ("10.1.0.9", "10.0.0.9")))
    gateways = st.builds(RouterGateways, mode=st.sampled_from(modes))
    return st.builds(Router, external=st.none() | external, gateways=gateways, routes=st.sampled_from(routes))


routers = st.one_of(
    routers_of("active-standby", "shared", outgoing=outgoing),
    routers_of("gateway-router", "active-active", outgoing=st.just(())),
)
ports = st.builds(
    Port,
    network=name,
    port_security=st.booleans(),
    security_groups=st.sampled_from([None, (), ("a",), ("a", "b")]),
    qos=limits,
) | st.one_of(
    st.builds(Port, network=name, holders=st.sampled_from([("a",), ("a", "b")])),
    st.builds(Port, network=name, parent=name, vlan=st.sampled_from([5, 6])),
)
floating_ips = st.builds(FloatingIP, network=name, port=name, distributed=st.booleans(), qos=limits)
listeners = st.builds(
    BalancedPort, port=st.sampled_from([80, 443]), targets=st.lists(st.builds(Target, port=name), min_size=1).map(tuple)
)
load_balancers = st.builds(
    LoadBalancer,
    network=name,
    protocol=st.sampled_from(["tcp", "udp"]),
    ports=st.lists(listeners, min_size=1, max_size=2).map(tuple),
    health_check=st.sampled_from([None, HealthCheck()]),
)
objects = st.one_of(
    kind(load_balancers, "172.16.0."),
    kind(externals, "172.16.0."),
    kind(networks, "10.0.0."),
    kind(routers, "172.16.0."),
    kind(ports, "10.0.0."),
    kind(floating_ips, "172.16.0."),
    kind(security_groups, "10.0.0."),
)
inventories = st.lists(objects, max_size=12, unique_by=lambda item: item.key).map(Inventory)
placements = st.dictionaries(
    name | name.map(lambda router: f"{router}_1") | name.map(lambda router: f"{router}_2"),
    st.sampled_from([(("gw1", 100),), (("gw1", 100), ("gw2", 90)), (("gw2", 100), ("gw1", 90))]),
).map(lambda routers: Placement(routers=routers))
KEYS = [Key(kind, name) for kind in KINDS for name in NAMES]


def desired_of(inventory: Inventory, context: CompileContext) -> dict[Key, Any]:
    return {key: compile_object(key, inventory, context) for key in KEYS}


def marked_rows(nb: NbMemory) -> dict[str, dict[str, Any]]:
    """Return every row that has an owner."""
    return {uuid: row for table in TABLES for uuid, row in nb.rows[table].items() if ActualRow(table, uuid, row).owner}


def foreign_rows(nb: NbMemory, wanted: Collection[str]) -> dict[str, Any]:
    """Return every foreign row, ignoring its references to owned rows, because the server drops weak references."""
    ours = marked_rows(nb).keys() | set(wanted)
    return {
        uuid: {
            column: value - ours if isinstance(value, frozenset) else value
            for column, value in row.items()
            if column not in ("dhcpv4_options", "copp")
        }
        for table in TABLES
        for uuid, row in nb.rows[table].items()
        if uuid not in ours
    }


def assert_converges(nb: NbMemory, inventory: Inventory, context: CompileContext) -> None:
    """Audit and execute, then check that every row is correct or has a conflict, and that no foreign row changed."""
    wanted = {row.uuid: row for rows in desired_of(inventory, context).values() for row in rows}
    foreign = foreign_rows(nb, wanted)
    plan = audit(inventory, context, nb.index)
    assert not {step.uuid for step in plan.steps if not isinstance(step, Mutate)} & foreign.keys()
    nb.execute(plan)
    assert foreign_rows(nb, wanted) == foreign
    again = audit(inventory, context, nb.index)
    assert again.steps == ()
    assert again.conflicts == plan.conflicts
    if not plan.conflicts:
        marked = marked_rows(nb)
        assert marked.keys() == wanted.keys()
        for uuid, row in wanted.items():
            for column, value in row.columns.items():
                there = marked[uuid][column]
                # A map may also contain foreign keys.
                assert value.items() <= there.items() if isinstance(value, Mapping) else value == there
            for column, members in row.members.items():
                assert {uuid for uuid in marked[row.uuid][column] if uuid in marked} == members
            listed = {holder for holder in nb.index.lists(uuid) if holder.uuid in marked}
            assert listed == {(place.table, place.uuid, place.column) for place in row.listed}
            held = [parent for parent in nb.index.holders(uuid)]
            assert held == ([(row.parent.table, row.parent.uuid, row.parent.column)] if row.parent else [])


BASE = (
    declared("a", ExternalNetwork(physnet="a", cidr="172.16.0.0/24", gateway="172.16.0.254")),
    declared("a", Router(external=RouterExternal(network="a")), address="172.16.0.10", mac="0a:00:00:00:00:01"),
    declared("b", Router(external=RouterExternal(network="a")), address="172.16.0.11", mac="0a:00:00:00:00:02"),
    declared("a", SecurityGroup.model_validate({"in": [{"from_groups": ["a"]}]})),
    declared(
        "a", Network(cidr="10.0.0.0/24", router="a", security_groups=("a",), domain="a.example", dns=("10.9.9.9",))
    ),
    declared("a", Port(network="a"), address="10.0.0.10", mac="0a:00:00:00:00:01"),
    declared("a", FloatingIP(network="a", port="a"), address="172.16.0.12", mac="0a:00:00:00:00:03"),
    declared(
        "a",
        LoadBalancer(network="a", ports=(BalancedPort(port=80, targets=(Target(port="a"),)),)),
        address="172.16.0.13",
    ),
    declared("c", Port(network="a", holders=("a",)), address="10.0.0.11", mac="0a:00:00:00:00:04"),
    declared(
        "c",
        LoadBalancer(network="a", ports=(BalancedPort(port=80, targets=(Target(port="c"),)),)),
        address="172.16.0.14",
    ),
)
"""A network in which every object has dependents, so that a missing dependency is detected."""


@st.composite
def steps_from_base(draw: st.DrawFn) -> Declared | Key:
    """Generate the deletion of one object of BASE, or a change to one of its fields."""
    item = draw(st.sampled_from(BASE))
    if draw(st.integers(0, 3)) == 0:
        return item.key
    if item.assigned.address and draw(st.booleans()):
        address = draw(st.sampled_from(["", item.assigned.address[:-1] + "9"]))
        return replace(item, assigned=replace(item.assigned, address=address))
    other = draw(objects.filter(lambda other: other.kind == item.kind))
    field = draw(st.sampled_from(sorted(type(item.spec).model_fields)))
    return replace(item, spec=item.spec.model_copy(update={field: getattr(other.spec, field)}))


@given(
    st.lists(steps_from_base(), max_size=1), st.lists(steps_from_base(), min_size=1, max_size=2), placements, placements
)
def test_diff_of_the_dirty_set_equals_the_full_diff(first, changes, before, after):
    was, now = CompileContext(placement=before), CompileContext(placement=after)
    old, new = Inventory(BASE), Inventory(BASE)
    for view, steps in ((old, first), (new, first), (new, changes)):
        for step in steps:
            if isinstance(step, Key):
                view.remove(step)
            else:
                view.put(step)
    changed = {change if isinstance(change, Key) else change.key for change in changes}
    old_rows, new_rows = desired_of(old, was), desired_of(new, now)
    found = dirty(changed, old, new) | dirty_by_placement(before, after)
    assert {key for key in KEYS if old_rows[key] != new_rows[key]} <= found
    nb = NbMemory()
    nb.execute(diff(KEYS, old_rows, nb.index))
    some = diff(found, {key: compile_object(key, new, now) for key in found}, nb.index)
    full = audit(new, now, nb.index)
    if not full.conflicts and not audit(old, was, nb.index).conflicts:
        assert some == full


@given(inventories, inventories, placements)
def test_any_state_converges_to_any_other(old, new, placement):
    context = CompileContext(placement=placement)
    nb = NbMemory()
    assert_converges(nb, old, context)
    assert_converges(nb, new, context)


@given(inventories, inventories, placements, st.data())
def test_manual_nb_changes_are_reconciled_and_foreign_rows_are_kept(old, new, placement, data):
    context = CompileContext(placement=placement)
    nb = NbMemory()
    nb.execute(audit(old, context, nb.index))
    for number in range(data.draw(st.integers(1, 4))):
        damage(nb, number, data)
    assert_converges(nb, new, context)


def damage(nb: NbMemory, number: int, data: Any) -> None:
    """Make one change that an operator might make with ovn-nbctl, if the server accepts it."""
    rows = [ActualRow(table, uuid, row) for table in TABLES for uuid, row in sorted(nb.rows[table].items())]
    parents = [row for row in rows if row.table in ("Logical_Switch", "Logical_Router")]
    fresh = f"00000000-0000-0000-0000-{number:012}"
    table = data.draw(st.sampled_from(["Logical_Switch", "HA_Chassis_Group", "Load_Balancer_Group", "Port_Group"]))
    acts = [st.builds(lambda name: [Insert(table, fresh, {"name": name})], name)]
    if parents:
        acts += [
            st.builds(act, st.sampled_from(parents), st.just(fresh), port_names) for act in (add_port, empty, drop)
        ]
        acts += [
            st.builds(balance, st.sampled_from(parents), st.just(fresh)),
            st.builds(unbalance, st.sampled_from(parents)),
        ]
        acts += [st.builds(hang, st.sampled_from(parents), st.sampled_from(parents))]
    rows = [row for row in rows if "external_ids" in row.columns]
    if rows:
        acts += [st.builds(edit, st.sampled_from(rows)), st.builds(unmark, st.sampled_from(rows))]
    nb.attempt(Plan(tuple(data.draw(st.one_of(acts)))))


port_names = st.sampled_from([*NAMES, "a_b", "b_to_a", "mine"])


def add_port(parent: ActualRow, fresh: str, label: str) -> list[Any]:
    port = Insert(f"{parent.table}_Port", fresh, {"name": label})
    return [port, Mutate(parent.table, parent.uuid, "ports", insert=frozenset({fresh}))]


def empty(parent: ActualRow, _fresh: str, _label: str) -> list[Any]:
    return [Mutate(parent.table, parent.uuid, "ports", delete=parent.columns["ports"])]


def drop(parent: ActualRow, _fresh: str, _label: str) -> list[Any]:
    return [Delete(parent.table, parent.uuid)]


def hang(parent: ActualRow, other: ActualRow) -> list[Any]:
    same = parent.table == other.table
    return [Mutate(parent.table, parent.uuid, "ports", insert=other.columns["ports"])] if same else []


def balance(parent: ActualRow, fresh: str) -> list[Any]:
    """Add a foreign load balancer to a foreign group, and to Ovenbird's group if there is one."""
    balancer, group = Insert("Load_Balancer", fresh, {"name": "theirs"}), fresh.replace("0000-", "1111-", 1)
    return [
        balancer,
        Insert("Load_Balancer_Group", group, {"name": fresh, "load_balancer": frozenset({fresh})}),
        Mutate(parent.table, parent.uuid, "load_balancer_group", insert=frozenset({group})),
        *(
            Mutate("Load_Balancer_Group", ours, "load_balancer", insert=frozenset({fresh}))
            for ours in parent.columns["load_balancer_group"]
        ),
    ]


def unbalance(parent: ActualRow) -> list[Any]:
    column = "load_balancer_group"
    return [Mutate(parent.table, parent.uuid, column, delete=parent.columns[column])]


def edit(row: ActualRow) -> list[Any]:
    note = Update(row.table, row.uuid, {"external_ids": {**row.columns["external_ids"], "note": "x"}})
    return [note, Update(row.table, row.uuid, {"options": {"chassis": "gw9"}})] if "options" in row.columns else [note]


def unmark(row: ActualRow) -> list[Any]:
    return [Update(row.table, row.uuid, {"external_ids": {}})]
