"""A large change reaches NB in parts that never conflict, and that end with the rows of a single transaction."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.core.nb_memory import NbMemory
from tests.core.samples import BLUE, CONTEXT, PUBLIC, R1, SAMPLE, VM1, declared

from ovenbird.controller.reconcile.backlog import weight
from ovenbird.controller.reconcile.worklist import Worklist
from ovenbird.model.objects.kinds import Declared, FloatingIP, Key, Network, Port, Route, SecurityGroup
from ovenbird.plan.northbound.compile import compile_object
from ovenbird.plan.northbound.diff import audit, diff
from ovenbird.plan.objects.inventory import Inventory


def tenant(number: int) -> list[Declared]:
    name, rules = f"t{number}", {"in": [{"from_groups": [f"t{number}"]}]}
    network = Network(
        cidr=f"10.{number}.0.0/24", router=name, security_groups=(name,), domain=f"{name}.example", dns=("10.9.9.9",)
    )
    ports = (
        declared(f"{name}-{at}", Port(network=name), address=f"10.{number}.0.{at}", mac=f"0a:00:00:01:0{number}:{at}")
        for at in range(10, 16)
    )
    return [
        declared(name, R1.spec, address=f"172.16.0.{10 + number}", mac=f"0a:00:00:02:00:0{number}"),
        declared(name, SecurityGroup.model_validate(rules)),
        declared(name, network, address=f"10.{number}.0.1", mac=f"0a:00:00:03:00:0{number}"),
        *ports,
        declared(name, FloatingIP(network="public", port=f"{name}-10"), address=f"172.16.0.{20 + number}"),
    ]


class Controller:
    """The steps of the reconciler's iteration, with an NB in memory."""

    def __init__(self, objects, part):
        self.inventory, self.nb, self.work = Inventory(objects), NbMemory(), Worklist(part)
        self.nb.execute(audit(self.inventory, CONTEXT, self.nb.index))

    def declare(self, objects):
        wanted = {each.key: each for each in objects}
        for key in sorted(wanted.keys() | {each.key for each in self.inventory}):
            if (old := self.inventory.get(key)) != wanted.get(key):
                self.work.change({key: old})
                self.inventory.put(wanted[key]) if key in wanted else self.inventory.remove(key)

    def plan(self, keys):
        return diff(keys, {key: compile_object(key, self.inventory, CONTEXT) for key in keys}, self.nb.index)

    def write_part(self, *, is_urgent=False) -> frozenset[Key]:
        plans = {key: self.plan([key]) for key in self.work.backlog.take_unchecked()}
        self.work.backlog.keep(key for key, plan in plans.items() if plan.steps or plan.conflicts)
        owners = self.work.take(self.inventory, self.nb.index, is_urgent=is_urgent).owners
        plan = self.plan(owners)
        assert not plan.conflicts
        self.nb.execute(plan)
        return owners

    def write_all(self) -> list[frozenset[Key]]:
        parts = [self.write_part()]
        while self.work.backlog:
            parts.append(self.write_part())
        assert not audit(self.inventory, CONTEXT, self.nb.index)
        return list(filter(None, parts))


def site(numbers) -> list[Declared]:
    return [*SAMPLE, *(each for number in numbers for each in tenant(number))]


sites = st.sets(st.integers(1, 5)).map(site) | st.just([])


@given(sites, sites, sites, st.integers(0, 6), st.sampled_from([1, 3, 10]))
def test_parts_converge_without_conflicts_also_if_another_change_overtakes_them(first, second, third, written, part):
    controller = Controller(first, part)
    controller.declare(second)
    for _ in range(written):
        controller.write_part()
    controller.declare(third)
    controller.write_all()


@pytest.mark.parametrize(("before", "after"), [([], range(1, 6)), (range(1, 6), [])], ids=["added", "deleted"])
def test_no_part_is_much_larger_than_the_limit(before, after):
    controller = Controller(site(before), part=10)
    controller.declare(site(after))
    assert max(map(weight, controller.write_all())) < 20


def test_changes_to_existing_objects_stay_together():
    before = site(range(1, 6))
    controller = Controller(before, part=3)
    changed = [
        declared(each.name, each.spec.model_copy(update={"dhcp": False}), **{"address": each.assigned.address})
        for each in before
        if each.kind == "Network"
    ]
    controller.declare([*site(range(1, 8)), *changed])
    (together,) = [part for part in controller.write_all() if part & {each.key for each in before}]
    assert together >= {each.key for each in before if each.kind in ("Network", "Port")}


def test_urgent_batch_has_only_the_routers_that_exist():
    controller = Controller(SAMPLE, part=3)
    controller.declare(site([1, 2]))
    while not controller.write_part():
        pass
    controller.work.again([R1.key, Key("Router", "t1")])
    assert controller.write_part(is_urgent=True) == {R1.key}
    controller.write_all()


def test_object_that_waits_is_not_repaired_as_drift():
    controller = Controller([PUBLIC, R1, BLUE, VM1, *tenant(1)], part=1)
    controller.declare([PUBLIC, R1, BLUE, VM1])
    controller.write_part()
    controller.work.suspect([Key("Network", "t1")])
    assert not controller.work.take(controller.inventory, controller.nb.index).suspects


def test_edited_object_does_not_go_ahead_of_the_rest_of_its_change():
    controller = Controller(SAMPLE, part=3)
    port = declared("vm1", Port(network="blue", security_groups=("t1",)), address="192.168.1.11", mac=VM1.assigned.mac)
    router = replace(R1, spec=R1.spec.model_copy(update={"routes": (Route(to="10.9.0.0/16", via="192.168.1.9"),)}))
    controller.declare([*site([1, 2]), port, router])
    controller.work.again([port.key])
    assert not controller.write_part()
    controller.work.again([router.key])
    assert controller.write_part(is_urgent=True) >= {router.key, port.key, Key("SecurityGroup", "t1")}
