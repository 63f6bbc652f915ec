"""Security groups in NB: a port group with ACLs. Ports add themselves, and foreign groups are left unchanged."""

import re
from dataclasses import replace

import pytest
from tests.core.admission.admission_support import BASE, applied
from tests.core.nb_memory import NbMemory
from tests.core.samples import BLUE, CONTEXT, SAMPLE, VM1, VM2, declared

from ovenbird.model.objects.kinds import Declared, Key, Port, SecurityGroup
from ovenbird.plan.northbound.compile import compile_object
from ovenbird.plan.northbound.diff import audit, diff
from ovenbird.plan.northbound.security_groups import rules_by_acl
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.objects.names import dhcp_group, port_group
from ovenbird.plan.objects.rows import ConflictKind, Insert, Mutate, Plan, row_uuid
from ovenbird.plan.trace.rules import describe_rules

FOREIGN = "00000000-0000-0000-0000-000000000001"
ANYTHING_OUT = ("from-lport", 1000, "inport == @sg_web_1 && ip", "allow-related")
NOTHING_ELSE_IN = ("to-lport", 1001, "outport == @sg_web_1 && ip", "drop")
NO_FORGED_PROBE = ("from-lport", 3000, "eth.src == $svc_monitor_mac", "drop")


def group(name: str, **rules: list[dict[str, object]]) -> Declared:
    return declared(name, SecurityGroup.model_validate(rules))


WEB = group("web-1", **{"in": [{"protocol": "tcp", "ports": [80]}]})
GUARDED = replace(BLUE, spec=BLUE.spec.model_copy(update={"security_groups": ("web-1",)}))
OBJECTS = (WEB, *(GUARDED if item is BLUE else item for item in SAMPLE))


def acls(item: Declared) -> set[tuple[str, int, str, str]]:
    first, switch, port, *rows = compile_object(item.key, Inventory([item]), CONTEXT)
    assert (switch.table, port.table) == ("Logical_Switch", "Logical_Switch_Port")
    assert (first.table, first.columns["name"]) == ("Port_Group", "sg_web_1")
    return {tuple(row.columns[name] for name in ("direction", "priority", "match", "action")) for row in rows}


@pytest.mark.parametrize(
    ("rule", "matches"),
    [
        ({}, ["ip"]),
        ({"protocol": "icmp"}, ["icmp"]),
        ({"protocol": "icmp", "types": ["echo-request"]}, ["(icmp4.type == 8 || icmp6.type == 128)"]),
        (
            {"protocol": "icmp", "types": ["echo-reply", "time-exceeded"], "from": ["10.0.0.0/8"]},
            ["ip4.src == 10.0.0.0/8 && ((icmp4.type == {0, 11} && !ip.is_frag) || icmp6.type == {129, 3})"],
        ),
        ({"protocol": "udp", "ports": [53]}, ["udp.dst == 53"]),
        (
            {"protocol": "tcp", "ports": [80, 443, "8000-8100"]},
            ["(tcp.dst == {80, 443} || (tcp.dst >= 8000 && tcp.dst <= 8100))"],
        ),
        (
            {"protocol": "tcp", "from": ["10.0.0.0/8", "fe80::/10", "192.0.2.7/32"]},
            ["ip4.src == {10.0.0.0/8, 192.0.2.7/32} && tcp", "ip6.src == fe80::/10 && tcp"],
        ),
        (
            {"from_groups": ["web-1", "db"]},
            [f"ip{family}.src == $sg_{name}_ip{family} && ip" for name in ("web_1", "db") for family in (4, 6)],
        ),
    ],
)
def test_match_for_each_type_of_rule(rule: dict[str, object], matches: list[str]) -> None:
    allowed = {("to-lport", 1002, f"outport == @sg_web_1 && {match}", "allow-related") for match in matches}
    assert acls(group("web-1", **{"in": [rule]})) == {ANYTHING_OUT, NOTHING_ELSE_IN, NO_FORGED_PROBE, *allowed}


def test_egress_rules_drop_everything_else_except_dhcp() -> None:
    found = acls(group("web-1", out=[{"protocol": "tcp", "to": ["10.0.0.0/8"]}]))
    before_balancing = "((reg1 == 10.0.0.0/8 && reg4 == 0) || (reg4 == 10.0.0.0/8 && reg1 == 0))"
    broadcast, multicast = "eth.bcast && ip4.dst == 255.255.255.255", "eth.mcast && ip6.dst == ff02::1:2"
    outward = {(priority, match, action) for direction, priority, match, action in found if direction == "from-lport"}
    assert found - {NOTHING_ELSE_IN} == {("from-lport", *each) for each in outward}
    assert outward == {
        (1001, "inport == @sg_web_1 && ip", "drop"),
        NO_FORGED_PROBE[1:],
        (1002, f"inport == @sg_web_1 && {broadcast} && udp.src == 68 && udp.dst == 67", "allow-related"),
        (1002, f"inport == @sg_web_1 && {multicast} && udp.src == 546 && udp.dst == 547", "allow-related"),
        (1002, "inport == @sg_web_1 && ip4.dst == 10.0.0.0/8 && tcp", "allow-related"),
        (1002, f"inport == @sg_web_1 && ct_mark.natted == 1 && tcp && ip4 && {before_balancing}", "allow-related"),
    }


def plan_for(nb: NbMemory, *objects: Declared, owners: list[Key]) -> Plan:
    inventory = Inventory(objects)
    return diff(owners, {key: compile_object(key, inventory, CONTEXT) for key in owners}, nb.index)


@pytest.fixture
def nb() -> NbMemory:
    memory = NbMemory()
    memory.execute(audit(Inventory(OBJECTS), CONTEXT, memory.index))
    return memory


def members(nb: NbMemory, uuid: str = port_group("web-1")) -> set[str]:
    return {nb.rows["Logical_Switch_Port"][port]["name"] for port in nb.rows["Port_Group"][uuid]["ports"]}


def test_new_port_is_one_insert_and_a_mutation_of_its_group_and_of_the_dhcp_clients(nb: NbMemory) -> None:
    port = declared("vm3", Port(network="blue"), address="192.168.1.13", mac="0a:00:00:00:00:13")
    plan = plan_for(nb, *OBJECTS, port, owners=[port.key])
    assert [(type(step), step.table) for step in plan.steps] == [
        (Insert, "Logical_Switch_Port"),
        (Mutate, "Port_Group"),
        (Mutate, "Port_Group"),
        (Mutate, "Logical_Switch"),
    ]
    nb.execute(plan)
    assert members(nb) == {"sg_web_1", "vm1", "vm2", "vm3"}


def test_groups_of_a_port_override_those_of_its_network(nb: NbMemory) -> None:
    own = replace(VM1, spec=VM1.spec.model_copy(update={"security_groups": ()}))
    steps = plan_for(nb, *(own if item is VM1 else item for item in OBJECTS), owners=[VM1.key]).steps
    assert set(steps) == {
        Mutate("Port_Group", uuid, "ports", delete=frozenset({vm1()}), reason="add 0, remove 1")
        for uuid in (port_group("web-1"), dhcp_group("blue"))
    }


def test_deleted_port_is_removed_from_its_groups(nb: NbMemory) -> None:
    """ovsdb-server does not always do that, and a later port of the same name would be a member."""
    steps = plan_for(nb, *(item for item in OBJECTS if item is not VM1), owners=[VM1.key]).steps
    left = {step.uuid for step in steps if isinstance(step, Mutate) and vm1() in step.delete}
    assert left > {port_group("web-1"), dhcp_group("blue")}


def vm1() -> str:
    return row_uuid("Logical_Switch_Port", "vm1")


def test_port_is_not_created_without_its_group() -> None:
    nb = NbMemory()
    nb.insert("Port_Group", FOREIGN, name="sg_web_1")
    plan = audit(Inventory(OBJECTS), CONTEXT, nb.index)
    assert {(each.kind, each.owner) for each in plan.conflicts} == {
        (ConflictKind.NAME_TAKEN, WEB.key),
        *((ConflictKind.MISSING_ROW, key) for key in (WEB.key, VM1.key, VM2.key)),
    }
    nb.execute(plan)
    assert vm1() not in nb.rows["Logical_Switch_Port"]


def test_foreign_port_groups_and_acls_are_unchanged(nb: NbMemory) -> None:
    acl = FOREIGN.replace("1", "2")
    nb.execute(
        Plan(
            (
                Insert(
                    "Port_Group", FOREIGN, {"name": "theirs", "ports": frozenset({vm1()}), "acls": frozenset({acl})}
                ),
                Insert("ACL", acl, {"match": "ip", "action": "drop"}),
            )
        )
    )
    assert audit(Inventory(OBJECTS), CONTEXT, nb.index) == Plan()
    nb.execute(audit(Inventory(), CONTEXT, nb.index))
    assert nb.rows["Port_Group"].keys() == {FOREIGN}
    assert nb.rows["ACL"].keys() == {acl}


def test_drift_in_an_owned_group_is_reconciled(nb: NbMemory) -> None:
    touched = nb.execute(Plan((Mutate("Port_Group", port_group("web-1"), "ports", delete=frozenset({vm1()})),)))
    assert touched == {WEB.key, VM1.key}
    nb.execute(plan_for(nb, *OBJECTS, owners=sorted(touched)))
    assert members(nb) == {"sg_web_1", "vm1", "vm2"}


def test_only_logged_rules_have_a_meter_and_a_name() -> None:
    rules = {"in": [{"protocol": "icmp"}, {"protocol": "tcp", "log": True}], "log_dropped": True}
    item = declared("web-1", SecurityGroup.model_validate(rules))
    rows = compile_object(item.key, Inventory([item]), CONTEXT)
    names = {
        row.columns.get("name"): row.columns["match"] for row in rows if row.table == "ACL" and "log" in row.columns
    }
    assert names == {"web-1 in 2": "outport == @sg_web_1 && tcp", "web-1 in dropped": "outport == @sg_web_1 && ip"}
    assert {"Meter", "Meter_Band"} <= {row.table for row in rows}
    assert not {row.table for row in compile_object(WEB.key, Inventory([WEB]), CONTEXT)} & {"Meter", "Meter_Band"}


def test_rule_acls_have_labels_and_built_in_acls_do_not() -> None:
    rules = {"in": [{"protocol": "tcp"}, {"from": ["10.0.0.0/8", "fe80::/10"]}, {"protocol": "tcp"}], "out": [{}]}
    item = declared("web-1", SecurityGroup.model_validate(rules))
    rows = {row.uuid: row.columns for row in compile_object(item.key, Inventory([item]), CONTEXT) if row.table == "ACL"}
    found = rules_by_acl(item, item.spec, Inventory([item]))
    assert sorted(found.values()) == ["in 1", "in 2", "in 2", "in dropped", "out 1", "out dropped"]
    assert {
        uuid for uuid in rows if re.search("udp.src|svc_monitor", rows[uuid]["match"])
    } == rows.keys() - found.keys()
    assert {rows[uuid]["action"] for uuid, rule in found.items() if rule.endswith("dropped")} == {"drop"}
    assert set(found.values()) < {name for name, _ in describe_rules(item.spec)}


SHARED = """
{kind: SecurityGroup, name: web, spec: {in: none}}
---
{kind: SecurityGroup, name: db, spec: {in: [{from_groups: [web]}]}}
---
{kind: Router, name: prod, spec: %s}
---
{kind: Network, name: prod, spec: {cidr: 10.1.0.0/24, router: prod}}
---
{kind: Network, name: stage, spec: {cidr: %s}}
---
{kind: Port, name: prod-web, spec: {network: prod, security_groups: [web]}}
---
{kind: Port, name: stage-db, spec: {network: stage, security_groups: [db]}}
"""
STAGE_WEB = "{kind: Port, name: stage-web, spec: {network: stage, security_groups: [web]}}"
ROUTED, TRANSLATED = "{external: {network: public, snat: false}}", "{external: {network: public}}"
EVERYWHERE, IN_STAGE = "ip4.src == $sg_web_ip4", "ip4.src == $sg_web_Network_stage_ip4"


@pytest.mark.parametrize(
    ("router", "cidr", "more", "expected"),
    [
        (ROUTED, "10.2.0.0/24", (), [EVERYWHERE]),
        (ROUTED, "10.2.0.0/24", (STAGE_WEB,), [IN_STAGE, f"{EVERYWHERE} && ip4.src == 10.1.0.0/24"]),
        (ROUTED, "10.2.0.0/24, physnet: ext, vlan: 7", (STAGE_WEB,), [EVERYWHERE]),
        (ROUTED, "10.1.0.0/16", (), []),
        (ROUTED, "10.1.0.0/24", (STAGE_WEB,), [IN_STAGE]),
        (TRANSLATED, "10.2.0.0/24", (), []),
        (TRANSLATED, "10.2.0.0/24", (STAGE_WEB,), [IN_STAGE]),
    ],
)
def test_member_is_a_peer_only_where_its_address_identifies_it(router, cidr, more, expected) -> None:
    view = applied(BASE, SHARED % (router, cidr), *more)
    matches = (row.columns.get("match", "") for row in compile_object(Key("SecurityGroup", "db"), view, CONTEXT))
    assert [each for each in matches if "ip4.src" in each] == [f"outport == @sg_db && {one} && ip" for one in expected]
