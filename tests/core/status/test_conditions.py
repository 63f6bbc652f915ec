"""Each object's condition follows from the health reasons, and is healthy only with evidence."""

from dataclasses import replace

import pytest
from tests.core.samples import SAMPLE
from tests.core.status.conditions_support import VM1, balanced, measured, n1_down, running
from tests.core.status.health_support import BAD_GATEWAY, HELD_GATEWAY, F, L, U, chassis, nb, router

from ovenbird.api.monitoring.web_ui import MAX_ROWS, tables
from ovenbird.model.objects.kinds import FloatingIP
from ovenbird.model.reports.facts import HostFacts, TaskReport
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.status.assessment import Health, evaluate_health
from ovenbird.plan.status.observation import Contact, Controller, Reach, Report, Snapshot
from ovenbird.plan.status.reason import HealthStatus, degraded
from ovenbird.plan.status.rules.load_balancers import load_balancer_health
from ovenbird.plan.status.rules.tunnels import tunnel_down
from ovenbird.plan.status.views.conditions import BAD, HEALTHY, UNKNOWN, WARNING, Conditions
from ovenbird.plan.workloads.inventory import Fault, GatewayPort, WorkloadInventory

FLOATING = FloatingIP(network="public", port="vm1")


def of(snapshot: Snapshot) -> Conditions:
    return Conditions(snapshot, evaluate_health(snapshot))


@pytest.mark.parametrize(
    ("snapshot", "state"),
    [
        (measured(), HEALTHY),
        (measured(reports={}), UNKNOWN),
        (measured(reports={"g2": Report(facts=HostFacts(tasks={"a": TaskReport(error="x")}), host_now_s=1)}), UNKNOWN),
        (measured(contacts={"g2": Contact(reach=Reach.REJECTED)}), WARNING),
        (measured(chassis=chassis("g2", connected=False).chassis), WARNING),
        (measured(routers=(router(lacking={"g2": "uplink"}),)), WARNING),
    ],
)
def test_standby_is_healthy_only_with_recent_passing_checks(snapshot, state):
    port = snapshot.routers[0]
    assert of(snapshot).gateway("g2", port).state == state
    assert of(snapshot).standbys(port) == (["g2"] if state == HEALTHY else [])


@pytest.mark.parametrize(
    ("snapshot", "state"),
    [
        (measured(), HEALTHY),
        (n1_down(measured()), UNKNOWN),
        (measured(running=replace(running(), down={"n1": "silent"})), UNKNOWN),
        (measured(running=replace(running(), unreadable="no quorum")), UNKNOWN),
        (measured(chassis=chassis("n1", dead_daemons=("ovs-vswitchd",)).chassis), WARNING),
        (measured(running=running(fault=Fault.WRONG_MAC)), WARNING),
        (measured(running=running(fault=Fault.CONTESTED)), BAD),
    ],
)
def test_workload_and_floating_ip_inherit_their_hosts_condition(snapshot, state):
    assert of(snapshot).workload(snapshot.running.on("n1")[0]).state == state
    assert of(snapshot).floating_ip("web", FLOATING, "r1").state == state


def test_addresses_inherit_their_routers_condition():
    snapshot = replace(balanced(vm1=True), routers=(router(active=""),))
    assert of(snapshot).floating_ip("web", FLOATING, "r1").state == BAD
    assert of(snapshot).floating_ip("web", FLOATING.model_copy(update={"distributed": True}), "r1").state == HEALTHY
    assert of(snapshot).load_balancer(*load_balancer_health(snapshot)).state == BAD
    internal = replace(snapshot, load_balancers=(replace(snapshot.load_balancers[0], is_internal=True),))
    assert of(internal).load_balancer(*load_balancer_health(internal)).state == HEALTHY


@pytest.mark.parametrize(
    ("snapshot", "state"),
    [
        (balanced(vm1=True, vm2=True), HEALTHY),
        (balanced(vm1=True, vm2=None), UNKNOWN),
        (balanced(checked=False, vm1=None), UNKNOWN),
        (balanced(vm1=True, idle=False), WARNING),
        (n1_down(balanced(vm1=True)), BAD),
    ],
)
def test_load_balancer_is_healthy_only_when_all_targets_pass_a_check(snapshot, state):
    assert of(snapshot).load_balancer(*load_balancer_health(snapshot)).state == state


def test_reason_affects_only_the_hosts_that_it_concerns():
    def marked(conditions: Conditions) -> dict[str, str]:
        found = {name: conditions.host(name).state for name in ("c1", "c2", "c3", "g1", "g2", "n1", "n2")}
        return {name: state for name, state in found.items() if state != HEALTHY}

    assert marked(of(measured())) == {}
    assert marked(of(n1_down(measured()))) == {"n1": BAD}
    assert marked(of(nb(L, F, U))) == {"c3": UNKNOWN}
    tunnel = Health(HealthStatus.DEGRADED, (tunnel_down("n1", ["n2"]),))
    assert marked(Conditions(measured(), tunnel)) == {"n1": WARNING, "n2": WARNING}
    assert len(marked(of(measured(controller=Controller())))) == 7


def test_host_that_a_message_merely_mentions_is_not_affected():
    reason = degraded("database.member_missing", "nb", "nb: c3 is absent (c1 refused it)").on("c3")
    conditions = Conditions(measured(), Health(HealthStatus.DEGRADED, (reason,)))
    assert [conditions.host(name).state for name in ("c1", "c3")] == [HEALTHY, WARNING]


def test_router_stops_forwarding_on_a_failing_gateway_but_not_in_hold_down():
    port = router(physnet="ext")
    assert of(measured(routers=(port,), fitness=(BAD_GATEWAY,))).why_not_forwarding(port)
    assert not of(measured(routers=(port,), fitness=(HELD_GATEWAY,))).why_not_forwarding(port)


def test_long_table_is_truncated_with_the_worst_first():
    many = (*(replace(VM1, port=f"a{n}") for n in range(1000)), replace(VM1, port="z", fault=Fault.UNBOUND))
    inventory = Inventory()
    for each in SAMPLE:
        inventory.put(each)
    table = tables(of(measured(running=WorkloadInventory(by_host={"n1": many}))), inventory, {})[0]
    assert (table["count"], len(table["shown"]), table["shown"][0]["name"]) == (1001, MAX_ROWS, "z")


def test_workload_is_shown_with_its_address_and_the_type_that_port_list_prints():
    inventory = Inventory()
    for each in SAMPLE:
        inventory.put(each)
    conditions = of(measured(running=WorkloadInventory(by_host={"n1": (VM1,)})))
    (row,) = tables(conditions, inventory, {"vm1": "namespace"})[0]["shown"]
    assert row["where"] == "192.168.1.11, namespace on n1"


def test_managed_foreign_router_shows_that_it_has_no_standby():
    snapshot = measured(routers=(), managed_routers=(router("theirs/gw"),), drained=frozenset({"g2"}))
    port = GatewayPort(port="cr-gw", router="theirs", host="g1", managed_as="theirs/gw")
    found = Conditions(snapshot, evaluate_health(snapshot)).gateway_port(port)
    assert (found.state, found.note) == (WARNING, "no standby")
