"""Virtual IPs with security groups and health checks, and the ACLs for targets that call their own load balancer."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
from tests.core.admission.admission_support import BASE, applied, ask, refused, the
from tests.core.nb_memory import NbMemory
from tests.core.samples import CONTEXT

from ovenbird.controller.reconcile.load_balancers import Holders
from ovenbird.model.manifests.documents import Document
from ovenbird.model.objects.kinds import Key
from ovenbird.plan.admission.admit import admit
from ovenbird.plan.admission.review.concerns import Site
from ovenbird.plan.admission.review.rules import stored_concerns
from ovenbird.plan.northbound.compile import compile_object
from ovenbird.plan.northbound.diff import audit
from ovenbird.plan.northbound.dirty import dirty
from ovenbird.plan.objects import names
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.objects.reachability import uplinks_needed

DUAL = BASE.replace("pool:", "cidr6: '2001:db8::/64', pool:")
WEB = "{kind: SecurityGroup, name: web, spec: {in: [{protocol: tcp, ports: [80], from_groups: [web]}]}}"
OTHER = "{kind: SecurityGroup, name: other, spec: {}}"
RED = "{kind: Network, name: red, spec: {cidr: 10.0.0.0/24, cidr6: 'fd00::/64', router: r1, security_groups: [other]}}"
ONE = "{kind: Port, name: one, spec: {network: red, address: 10.0.0.11, security_groups: [web]}}"
TWO = "{kind: Port, name: two, spec: {network: red, address: 10.0.0.12, security_groups: [web]}}"
VIP = "{kind: Port, name: vip, spec: {network: red, address: 10.0.0.50, holders: [one, two]}}"
BALANCER = """
kind: LoadBalancer
name: lb
spec: {network: public, address: 172.16.0.105, health_check: {}, ports: [{port: 80, targets: [{port: vip}]}]}
"""
FLOATING6 = "{kind: FloatingIP, name: f6, spec: {network: public, port: vip, address6: '2001:db8::5'}}"
BALANCER6 = BALANCER.replace("health_check: {}", "address6: '2001:db8::6'")
SITE = (DUAL, WEB, OTHER, RED, ONE, TWO)
BY_DEFAULT = TWO.replace(", security_groups: [web]", "")
LB = Key("LoadBalancer", "lb")


def vip_with(field: str) -> str:
    return VIP.replace("holders:", f"{field}, holders:")


def groups(inventory: Inventory) -> set[str]:
    listed = {place.uuid for place in compile_object(Key("Port", "vip"), inventory, CONTEXT)[0].listed}
    return {name for name in ("web", "other") if names.port_group(name) in listed}


def hairpins(inventory: Inventory) -> list[str]:
    return [row.columns["match"] for row in compile_object(LB, inventory, CONTEXT) if row.table == "ACL"]


def test_virtual_ip_is_a_member_of_the_groups_that_all_its_holders_have() -> None:
    assert groups(applied(*SITE, VIP)) == {"web"}
    assert groups(applied(*SITE, VIP, BY_DEFAULT)) == set()
    assert groups(applied(*SITE, VIP, BY_DEFAULT, RED.replace("[other]", "[other, web]"))) == {"web"}


@pytest.mark.parametrize(
    ("before", "change"),
    [
        ((BY_DEFAULT,), VIP),
        ((VIP,), BY_DEFAULT),
        ((VIP, BY_DEFAULT, RED.replace("[other]", "[web]")), RED),
        ((VIP, TWO.replace("[web]", "[web, other]")), WEB.replace("[web]", "[other]")),
    ],
)
def test_any_change_that_makes_holders_differ_in_a_referenced_group_warns(before: tuple[str, ...], change: str) -> None:
    warnings = ask(applied(*SITE, *before), change).warnings
    assert len([each for each in warnings if "do not match 10.0.0.50" in each.message]) == 1


def test_holders_may_differ_in_a_group_that_no_rule_refers_to() -> None:
    assert not ask(applied(*SITE, VIP), TWO.replace("[web]", "[web, other]")).warnings


@pytest.mark.parametrize(
    "field", ["security_groups: [other]", "security_groups: none", "port_security: false", "hosts: [n1]"]
)
def test_setting_without_effect_on_a_virtual_ip_is_refused(field: str) -> None:
    (problem,) = refused(applied(*SITE), vip_with(field))
    assert field.partition(":")[0] in problem.message


def test_repeated_groups_are_accepted_and_do_not_block_a_change_of_a_holder() -> None:
    inventory = applied(*SITE, vip_with("security_groups: [web]"))
    assert not list(stored_concerns(Site(view=inventory)))
    assert any("filters nothing" in each.message for each in ask(inventory, BY_DEFAULT).warnings)


def test_stored_groups_of_a_virtual_ip_are_kept_reported_and_restored() -> None:
    inventory = applied(*SITE, VIP)
    vip = the(inventory, "Port", "vip")
    stored = replace(vip, spec=vip.spec.model_copy(update={"security_groups": ("other",)}))
    inventory.put(stored)
    assert groups(inventory) == {"other"}
    assert [each.rule for each in stored_concerns(Site(view=inventory))] == ["virtual_ip.ignored_field"]
    assert ask(inventory, vip_with("security_groups: [other]")).changes[0].action == "unchanged"
    backup = [Document("Port", "vip", stored.spec, was=stored)]
    assert admit(applied(*SITE), backup, physnets=frozenset({"ext"}), underlay_mtu=1500, revision=9).warnings


@pytest.mark.parametrize("forwarding", [FLOATING6, BALANCER6])
def test_ipv6_address_for_a_virtual_ip_is_refused(forwarding: str) -> None:
    workload = VIP.replace(", holders: [one, two]", "")
    for problems in (refused(applied(*SITE, VIP), forwarding), refused(applied(*SITE, workload, forwarding), VIP)):
        assert ["has no IPv6 address" in each.message for each in problems] == [True]


@pytest.mark.parametrize(
    ("holders", "announced", "probed"),
    [("one, two", "two", "two"), ("one, two", "", "vip"), ("one, two", "vm1", "vip"), ("one", "", "one")],
)
def test_health_check_probes_the_current_holder(holders: str, announced: str, probed: str) -> None:
    inventory = applied(*SITE, VIP.replace("one, two", holders), BALANCER)
    row = compile_object(LB, inventory, replace(CONTEXT, announced={"vip": announced}))[0]
    assert row.columns["ip_port_mappings"] == {"10.0.0.50": f"{probed}:10.0.0.2"}


def test_new_controller_keeps_probing_the_holder_until_it_can_read_sb() -> None:
    inventory, nb = applied(*SITE, VIP, BALANCER), NbMemory()
    nb.execute(audit(inventory, replace(CONTEXT, announced={"vip": "two"}), nb.index))
    sb = SimpleNamespace(synced=False, announced=lambda: {"vip": "one"})
    holders = Holders(SimpleNamespace(inventory=inventory), nb, sb)
    holders.take_over()
    assert (holders.follow(), holders.announced) == (set(), {"vip": "two"})
    sb.synced = True
    assert (holders.follow(), holders.announced) == ({LB}, {"vip": "one"})


def test_every_holder_needs_the_uplink_of_a_distributed_floating_ip() -> None:
    inventory = applied(*SITE, VIP, FLOATING6.replace("address6: '2001:db8::5'", "distributed: true"))
    assert uplinks_needed(inventory) == {"one": {"ext"}, "two": {"ext"}}


def test_hairpin_acl_exists_only_while_a_rule_allows_the_targets_own_address() -> None:
    acl = "outport == @sg_web && flags.loopback && ip4.src == 172.16.0.105 && ip4.dst == 10.0.0.50 && tcp.dst == 80"
    assert hairpins(applied(*SITE, VIP, BALANCER)) == [acl]
    assert hairpins(applied(*SITE, VIP, BALANCER, WEB.replace("from_groups: [web]", "from: [10.0.0.48/30]"))) == [acl]
    assert not hairpins(applied(*SITE, VIP, BALANCER, WEB.replace("from_groups: [web]", "from: [10.0.0.0/28]")))
    assert not hairpins(applied(*SITE, VIP, BALANCER, BY_DEFAULT))


@pytest.mark.parametrize("change", [WEB.replace("80", "81"), ONE.replace("[web]", "[other]"), RED])
def test_changes_of_groups_reach_the_virtual_ip_and_its_load_balancer(change: str) -> None:
    site = (*SITE, BY_DEFAULT, RED.replace("[other]", "[web]"), VIP, BALANCER)
    old, new = applied(*site), applied(*site, change)
    differ = {
        each.key for each in new if compile_object(each.key, old, CONTEXT) != compile_object(each.key, new, CONTEXT)
    }
    assert LB in differ
    assert differ <= dirty([each.key for each in new], old, new)


@pytest.mark.parametrize(
    ("change", "table", "column"),
    [
        (BALANCER.replace("health_check: {}, ", ""), "Load_Balancer", "ip_port_mappings"),
        (VIP, "Logical_Switch_Port", "dhcpv6_options"),
    ],
)
def test_column_is_cleared_when_it_no_longer_applies(change: str, table: str, column: str) -> None:
    site = (*SITE, RED.replace("router:", "dhcp6: true, router:"), VIP.replace(", holders: [one, two]", ""), BALANCER)
    nb = NbMemory()
    for inventory, is_set in ((applied(*site), True), (applied(*site, change), False)):
        nb.execute(audit(inventory, CONTEXT, nb.index))
        (row,) = (row for row in nb.rows[table].values() if row["name"] in ("lb", "vip"))
        assert bool(row[column]) == is_set
