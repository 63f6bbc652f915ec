"""References to security groups: unknown groups are rejected, and a group in use cannot be deleted."""

import pytest
from tests.core.admission.admission_support import BASE, applied, ask, refused

from ovenbird.model.errors import Refused
from ovenbird.model.objects.kinds import Key
from ovenbird.plan.admission.admit import admit_delete

GROUPS = """\
{kind: SecurityGroup, name: web, spec: {in: [{from_groups: [web]}]}}
---
{kind: SecurityGroup, name: db, spec: {in: [{from_groups: [web]}]}}
---
{kind: Port, name: vm2, spec: {network: blue, security_groups: [db]}}
"""


def test_all_unknown_groups_are_reported_at_once() -> None:
    text = """\
kind: SecurityGroup
name: db
spec:
  out:
    - {protocol: icmp}
    - {to_groups: [db, wbe]}
---
kind: Network
name: green
spec:
  cidr: 10.0.0.0/24
  security_groups: [web, wbe]
---
kind: Port
name: vm2
spec:
  network: blue
  security_groups: [wbe]
"""
    problems = refused(applied(BASE, GROUPS), text)
    assert [(each.name, each.line, each.message) for each in problems] == [
        ("db", 6, "SecurityGroup/wbe does not exist"),
        ("green", 12, "SecurityGroup/wbe does not exist"),
        ("vm2", 18, "SecurityGroup/wbe does not exist"),
    ]
    assert "'web'" in problems[0].hint


def test_group_in_use_cannot_be_deleted_but_self_references_do_not_count() -> None:
    inventory = applied(BASE, GROUPS)
    web, db, vm2 = Key("SecurityGroup", "web"), Key("SecurityGroup", "db"), Key("Port", "vm2")
    with pytest.raises(Refused) as caught:
        admit_delete(inventory, [web, db])
    assert [(each.name, each.message) for each in caught.value.problems] == [("db", "is used by Port/vm2")]
    with pytest.raises(Refused) as caught:
        admit_delete(inventory, [web])
    assert caught.value.problems[0].message == "is used by SecurityGroup/db"
    assert [change.key for change in admit_delete(inventory, [web, db, vm2]).changes] == [vm2, web, db]


def test_group_used_by_a_network_cannot_be_deleted() -> None:
    network = "{kind: Network, name: green, spec: {cidr: 10.0.0.0/24, security_groups: [db]}}"
    inventory = applied(BASE, GROUPS, network, "{kind: Port, name: vm2, spec: {network: blue}}")
    with pytest.raises(Refused, match="SecurityGroup/db cannot be deleted"):
        admit_delete(inventory, [Key("SecurityGroup", "db")])
    assert ask(inventory, network.replace("db", "web"))
