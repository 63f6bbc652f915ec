"""Internal DNS in NB: one row for each port of a network with a domain, and the DHCP options."""

from dataclasses import replace

import pytest
from tests.core.model.documents_support import problems_of
from tests.core.nb_memory import NbMemory
from tests.core.samples import BLUE, CONTEXT, SAMPLE, VM1, declared

from ovenbird.model.objects.kinds import Declared, Network, Port, SecurityGroup
from ovenbird.plan.capabilities import NB_SCHEMAS, Capabilities
from ovenbird.plan.northbound.compile import compile_object
from ovenbird.plan.northbound.diff import audit, diff
from ovenbird.plan.northbound.dirty import dirty
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.objects.names import network_switch
from ovenbird.plan.objects.rows import Insert, Mutate, row_uuid


def named(**changes: object) -> tuple[Declared, ...]:
    blue = replace(BLUE, spec=BLUE.spec.model_copy(update={"domain": "blue.example", **changes}))
    return tuple(blue if item is BLUE else item for item in SAMPLE)


def test_workload_has_forward_and_reverse_records() -> None:
    _, row = compile_object(VM1.key, Inventory(named(cidr6="fd00:1::/64")), CONTEXT)
    assert row.columns["records"] == {
        "vm1.blue.example": "192.168.1.11 fd00:1::800:ff:fe00:11",
        "11.1.168.192.in-addr.arpa": "vm1.blue.example",
        "1.1.0.0.0.0.e.f.f.f.0.0.0.0.8.0.0.0.0.0.0.0.0.0.1.0.0.0.0.0.d.f.ip6.arpa": "vm1.blue.example",
    }


def test_adding_a_record_changes_no_other() -> None:
    nb = NbMemory()
    nb.execute(audit(Inventory(named()), CONTEXT, nb.index))
    port = declared("vm3", Port(network="blue"), address="192.168.1.13", mac="0a:00:00:00:00:13")
    objects = Inventory((*named(), port))
    plan = diff([port.key], {port.key: compile_object(port.key, objects, CONTEXT)}, nb.index)
    assert [(type(step), step.table) for step in plan.steps] == [
        (Insert, "DNS"),
        (Insert, "Logical_Switch_Port"),
        (Mutate, "Logical_Switch"),
        (Mutate, "Logical_Switch"),
    ]
    nb.execute(plan)
    switch = nb.rows["Logical_Switch"][network_switch("blue")]
    assert switch["dns_records"] == {row_uuid("DNS", name) for name in ("vm1", "vm2", "vm3")}
    plan = diff([port.key], {port.key: ()}, nb.index)
    (list_of_names,) = (step for step in plan.steps if isinstance(step, Mutate) and step.column == "dns_records")
    assert list_of_names.delete == {row_uuid("DNS", "vm3")}, "the reference is removed explicitly: see diff.py"
    nb.execute(audit(Inventory(SAMPLE), CONTEXT, nb.index))
    assert nb.rows["DNS"] == {}


def test_network_with_a_domain_stays_stateless_and_filters_only_while_a_port_has_groups() -> None:
    def filtered(objects: tuple[Declared, ...]) -> list[int]:
        nb.execute(audit(Inventory(objects), CONTEXT, nb.index))
        return [len(row.get("ports", ())) for row in nb.rows["Port_Group"].values() if row["name"] == "dns_blue"]

    nb, group = NbMemory(), declared("web", SecurityGroup())
    assert filtered(named()) == [0]
    assert not any(group["ports"] for group in nb.rows["Port_Group"].values())
    assert filtered((*named(security_groups=("web",)), group)) == [2]
    assert filtered((*named(security_groups=("web",), domain=None), group)) == []
    assert not any("53" in row["match"] for row in nb.rows["Logical_Router_Policy"].values())


def test_upgrade_of_ovn_moves_the_mark_from_queries_to_responses() -> None:
    nb, objects = NbMemory(), Inventory(named())
    for version, policies, qos_rules in (("7.0.0", ["allow", "drop"], 0), (NB_SCHEMAS["24.03"], ["drop"], 1)):
        nb.execute(audit(objects, replace(CONTEXT, capabilities=Capabilities(version)), nb.index))
        assert (
            sorted(row["action"] for row in nb.rows["Logical_Router_Policy"].values() if "53" in row["match"])
            == policies
        )
        assert len(nb.rows["QoS"]) == qos_rules


def test_dhcp_advertises_the_domain() -> None:
    rows = compile_object(BLUE.key, Inventory(named()), CONTEXT)
    (options,) = [row.columns["options"] for row in rows if row.table == "DHCP_Options"]
    assert (options["domain_name"], options["dns_server"]) == ('"blue.example"', "{10.9.9.9, 10.9.9.8}")


def test_domain_requires_a_dns_server() -> None:
    (problem,) = problems_of("kind: Network\nname: n\nspec: {cidr: 10.0.0.0/24, domain: blue.example}\n")
    assert "domain requires dns" in problem.message


@pytest.mark.parametrize("domain", ["Blue", "blue.", "blue..example", "-a", "a_b", "a" * 64, "'a b'"])
def test_invalid_domain_is_rejected(domain: str) -> None:
    (problem,) = problems_of(f"kind: Network\nname: n\nspec:\n  cidr: 10.0.0.0/24\n  domain: {domain}\n")
    assert problem.line == 5
    assert "is not a valid domain; use labels of a-z" in problem.message


def test_domain_length_leaves_space_for_port_names() -> None:
    long = ".".join(["a" * 62] * 3) + ".a"
    (problem,) = problems_of(f"kind: Network\nname: n\nspec: {{cidr: 10.0.0.0/24, domain: {long}}}\n")
    assert "the domain is too long: 190 characters" in problem.message


def behind_r1(name: str, number: int, **fields: object) -> tuple[Declared, Declared]:
    """Return a network with a domain, and its port."""
    spec = Network(cidr=f"10.0.{number}.0/24", router="r1", dns=("10.9.9.9",), domain="blue.example")
    port = declared(f"in-{name}", Port(network=name), address=f"10.0.{number}.5", mac=f"0a:00:00:00:01:0{number}")
    return declared(name, spec.model_copy(update=fields)), port


def resolved(nb: NbMemory, network: str) -> set[str]:
    switch = nb.index.row("Logical_Switch", network_switch(network))
    rows = (
        nb.index.row("DNS", uuid)
        for uuid in nb.index.rows("DNS")
        if switch.uuid in {h.uuid for h in nb.index.lists(uuid)}
    )
    return {name.removesuffix(".blue.example") for row in rows for name in row.columns["records"] if "arpa" not in name}


def test_names_reach_only_the_virtual_networks_that_have_a_domain_and_the_same_router() -> None:
    others = {
        "amber": {},
        "plain": {"domain": None},
        "wired": {"physnet": "ext", "vlan": 9},
        "apart": {"router": None},
    }
    objects = [each for at, (name, fields) in enumerate(others.items()) for each in behind_r1(name, at, **fields)]
    nb = NbMemory()
    nb.execute(audit(Inventory((*named(), *objects)), CONTEXT, nb.index))
    shared = {"vm1", "vm2", "in-amber", "in-wired"}
    assert {name: resolved(nb, name) for name in ("blue", *others)} == {
        "blue": shared,
        "amber": shared,
        "plain": set(),
        "wired": {"in-wired"},
        "apart": {"in-apart"},
    }


@pytest.mark.parametrize("missing", ["amber", "in-amber", "zinc", "in-zinc", "blue", "vm1"])
def test_shared_names_follow_each_addition_and_deletion(missing: str) -> None:
    objects = (*named(), *behind_r1("amber", 1), *behind_r1("zinc", 2))
    (key,) = (each.key for each in objects if each.name == missing and each.kind in ("Network", "Port"))
    whole, without = Inventory(objects), Inventory(each for each in objects if each.key != key)
    for old, new in ((whole, without), (without, whole)):
        nb, keys = NbMemory(), dirty([key], old, new)
        nb.execute(audit(old, CONTEXT, nb.index))
        nb.execute(diff(keys, {each: compile_object(each, new, CONTEXT) for each in keys}, nb.index))
        assert not audit(new, CONTEXT, nb.index)
