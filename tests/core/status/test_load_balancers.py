"""Targets lost through a cluster fault change the health status; a guest's own failure is only a warning."""

from dataclasses import replace

import pytest
from tests.core.status.conditions_support import balanced, n1_down, running
from tests.core.status.health_support import chassis

from ovenbird.plan.status.assessment import evaluate_health
from ovenbird.plan.status.observation import Snapshot
from ovenbird.plan.status.rules.load_balancers import (
    MAX_WARNINGS,
    load_balancer_health,
    load_balancer_rules,
    target_warnings,
)
from ovenbird.plan.workloads.inventory import Fault


def seeing(snapshot: Snapshot, **changes) -> Snapshot:
    return replace(snapshot, running=replace(snapshot.running, **changes))


@pytest.mark.parametrize(
    ("snapshot", "states", "rules"),
    [
        (balanced(vm1=True, vm2=False, idle=False), "up failing stopped", ""),
        (balanced(vm1=None, idle=None), "unknown stopped", ""),
        (balanced(vm1=None, pending_s=32), "unknown", "unknown"),
        (balanced(checked=False, vm1=None, idle=None), "unchecked stopped", ""),
        (n1_down(balanced(vm1=True, idle=False)), "lost stopped", "no_target"),
        (n1_down(balanced(checked=False, vm1=None)), "lost", "no_target"),
        (seeing(n1_down(balanced(vm1=False, vm2=True)), bound={"vm1": "n1", "vm2": "n2"}), "lost up", "target_lost"),
        (seeing(balanced(vm1=True), down={"n1": "only its agent is silent"}), "unknown", ""),
        (replace(seeing(balanced(vm1=False), down={"n1": "silent, and no BFD"}), bfd=()), "lost", "no_target"),
        (seeing(balanced(vm1=True, idle=False), unreadable="no quorum"), "unknown unknown", ""),
        (replace(balanced(vm1=True), chassis=chassis("n1", connected=False).chassis), "unknown", ""),
        (replace(balanced(vm1=False), running=running(fault=Fault.NO_UPLINK)), "lost", "no_target"),
        (replace(balanced(vm1=False), running=running(fault=Fault.WRONG_MAC)), "failing", ""),
    ],
)
def test_targets_and_reasons(snapshot, states, rules):
    (found,) = load_balancer_health(snapshot)
    assert [one.state.value for one in found.targets.values()] == states.split()
    assert [one.rule for one in load_balancer_rules(snapshot)] == [f"load_balancer.{one}" for one in rules.split()]


def test_stopped_guests_are_warnings_and_long_lists_are_truncated():
    stopped = balanced(vm1=False, idle=False)
    assert evaluate_health(stopped).reasons == ()
    assert len(target_warnings(stopped)) == 3
    assert target_warnings(balanced(vm1=True)) == []
    assert len(target_warnings(balanced(**{f"idle{n}": False for n in range(100)}))) == MAX_WARNINGS + 1


def test_address_that_a_vlan_cannot_resolve_is_reported_although_its_targets_are_up():
    healthy = balanced(vm1=True)
    (view,) = healthy.load_balancers
    (reason,) = evaluate_health(replace(healthy, load_balancers=(replace(view, unserved_network="rack"),))).reasons
    assert reason.rule == "load_balancer.in_vlan"
    assert "Network/rack cannot reach LoadBalancer/web" in reason.message
