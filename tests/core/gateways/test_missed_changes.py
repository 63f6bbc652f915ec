"""A host that has missed a change never acts against the cluster. `OVENBIRD_SEEDS=500` runs that many histories."""

import json
import zlib
from dataclasses import replace
from itertools import permutations

import pytest
from tests.core.gateways.histories import SEEDS, impaired_s, longest_duplicate_s
from tests.core.gateways.missed_changes import run_history
from tests.core.gateways.simulation import FOREIGN, Faults, Router, SimulatedGateways

from ovenbird.model.lenient_json import to_json
from ovenbird.plan.gateway_host.announcing.schedule import Announcement
from ovenbird.plan.gateway_host.forwarding.returning import Heard, grants_of, ranks_of
from ovenbird.plan.gateway_host.probes.messages import ROUND_S, Message
from ovenbird.plan.gateways.health.readiness import busy_gateways
from ovenbird.plan.gateways.order import priorities
from ovenbird.plan.gateways.values import Gateways, RouterState

BOTH_KINDS = {"r": Router(kind="manual"), "f": Router(kind=FOREIGN)}
ONCE_FAILED = {
    22: "a gateway that returned without SB stayed out of the groups",
    24: "so did the peer of one",
    119: "a partition never ended",
    228: "a new controller did not ask the hosts to confirm its predecessor's change",
    421: "the claim of a gateway that had left the group prevented the undoing of a move",
}
losses = pytest.mark.parametrize("loss", ["no_management", "no_sb"])


def isolated(site, *hosts):
    return tuple(pair for pair in permutations(site.chassis, 2) if not set(hosts).isdisjoint(pair))


def served_by(site):
    (gateways,) = {frozenset(site.answering(router)) for router in site.routers}
    return gateways


@pytest.mark.parametrize("seed", sorted({*range(SEEDS), *ONCE_FAILED}))
def test_generated_history(seed):
    run_history(seed)


@losses
@pytest.mark.parametrize("fault", ["tunnels", "reboot"])
@pytest.mark.parametrize("no_centrals", [False, True])
def test_gateway_that_returns_without_sb_gives_way_for_as_long_as_its_successor_lives(loss, fault, no_centrals):
    site, cut_off = SimulatedGateways(0, routers=BOTH_KINDS), Faults(**{loss: ("g1",)})
    site.run(20, cut_off)
    site.run(8, replace(cut_off, **({"off": ("g1",)} if fault == "reboot" else {"cuts": isolated(site, "g1")})))
    cut_off = replace(cut_off, no_centrals=no_centrals)
    samples = site.run(90, cut_off)
    assert (impaired_s(samples), longest_duplicate_s(samples, "r"), served_by(site)) == (0, 0, {"g2"})
    assert 0 < impaired_s(site.run(20, replace(cut_off, off=("g2",)))) < 1.5
    assert served_by(site) == {"g1"}


@losses
def test_standby_without_sb_does_not_take_over_from_a_drained_gateway_that_is_switched_off(loss):
    site, cut_off = SimulatedGateways(0, gateways=3), Faults(**{loss: ("g2",)})
    samples = site.run(22, cut_off)
    site.drain("g1")
    samples += site.run(10)
    off = site.run(30, replace(cut_off, off=("g1",)))
    assert (impaired_s(samples + off), longest_duplicate_s(off, "r"), served_by(site)) == (0, 0, {"g3"})


@losses
@pytest.mark.parametrize("changes_controller", [False, True])
def test_move_that_is_not_claimed_is_undone(loss, changes_controller):
    site, cut_off = SimulatedGateways(0, routers=BOTH_KINDS), Faults(**{loss: ("g2",)})
    site.run(1, cut_off)
    samples = site.run(3, replace(cut_off, no_carrier=("g1",)))
    if changes_controller:
        site.change_controller()
    assert impaired_s(samples + site.run(60, cut_off)) < (
        7 if changes_controller else 5
    )  # its next hop must answer too
    assert served_by(site) == {"g1"}


@losses
def test_drain_moves_nothing_to_a_gateway_that_has_just_lost_sb(loss):
    site = SimulatedGateways(0, routers=BOTH_KINDS)
    site.run(1, Faults(**{loss: ("g2",)}))
    site.drain("g1")
    assert (impaired_s(site.run(60)), served_by(site)) == (0, {"g1"})


@pytest.mark.parametrize("changes_controller", [False, True])
def test_routers_return_for_a_host_that_was_down_while_they_failed_over(changes_controller):
    site, cut_off = SimulatedGateways(0, routers=BOTH_KINDS), Faults(no_management=("n1",))
    site.run(30, cut_off)
    site.run(12, replace(cut_off, cuts=isolated(site, "g1", "n1")))
    assert site.sb.orders["r"][0] == "g2"
    if changes_controller:
        site.change_controller()
    assert impaired_s(site.run(60, cut_off)) < (14 if changes_controller else 6)
    assert served_by(site) == {"g1"}


def test_router_returns_to_a_gateway_without_sb_for_that_gateways_own_workloads():
    site, cut_off = SimulatedGateways(0, routers={"r": Router(("g1", "n1"))}), Faults(no_management=("g1",))
    site.run(30, cut_off)
    site.run(12, replace(cut_off, cuts=isolated(site, "g1")))
    assert impaired_s(site.run(90, cut_off)) < 6
    assert served_by(site) == {"g1"}


def test_host_that_only_reconnects_late_moves_no_router():
    site = SimulatedGateways(0, routers=BOTH_KINDS)
    site.run(40, Faults(cuts=isolated(site, "g1", "n1"), no_management=("g1", "n1")))
    site.run(8, Faults(no_management=("n1",)))
    site.run(20, Faults())
    assert {promotion.gateway for _, promotion in site.promotions} == {"g2"}


@pytest.mark.parametrize("lost", ["n1", "g1"])
def test_forced_drain_waits_for_no_host_and_is_not_undone(lost):
    site = SimulatedGateways(0, routers=BOTH_KINDS)
    site.run(30, Faults(no_management=(lost,)))
    site.drain("g1")
    site.run(10)
    assert served_by(site) == {"g1"}
    site.force("r", "f")
    site.run(20)
    site.drain()
    site.run(30)
    assert (served_by(site), site.delivered("r", ["n2"])) == ({"g2"}, 1)


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("loss", [0.2, 0.5])
def test_compute_host_with_a_full_link_moves_no_router(seed, loss):
    site = SimulatedGateways(seed, move_on_loss=False)
    site.run(90, Faults(underlay={"n1": loss}))
    assert site.promotions == []


def overruled(count, sender, recipient):
    """Return the routers for which g1 gives way after 8 s of messages from g2, and those that it has lost."""
    ports = {Announcement("ln", "ext", 0, f"mac {number}", f"r{number}"): f"r{number}_ext" for number in range(count)}
    old, lost = dict.fromkeys(ports.values(), ("g1", "g2")), set(list(ports)[::2])
    grants, heard = grants_of("g2", "g1", old | {ports[address]: ("g2", "g1") for address in lost}), Heard()
    for rounds in range(16):
        sent = sender.addressed(recipient, grants, rounds * ROUND_S)
        assert len(zlib.compress(json.dumps(to_json(sent)).encode())) < 1200
        heard = heard.after(sent.grants, sent.grants_page)
    return ranks_of("g1", old, ports, {"g2": heard}).overruled.get("g2", set()), lost


@pytest.mark.parametrize("count", [2, 100, 2000])
def test_gateway_gives_way_for_each_router_that_it_has_lost_and_for_no_other(count):
    found, lost = overruled(count, Message(sb="a"), Message(sb="a", outdated_at=7))
    assert found == lost


@pytest.mark.parametrize(
    "sender", [Message(sb="restored"), Message(sb="a", outdated_at=7), Message(sb="a", outdated_at=6)]
)
def test_gateway_does_not_give_way_to_priorities_that_may_be_older(sender):
    assert overruled(2, sender, Message(sb="a", outdated_at=7))[0] == set()


def test_planned_move_is_undone_if_the_new_gateway_loses_sb_after_the_round_trip():
    site = SimulatedGateways(0, routers={"r": Router(kind="manual")})
    site.move("r", "g2")
    for _ in range(100):
        if site.handover is None:
            site.run(0.05)
    assert impaired_s(site.run(60, Faults(no_management=("g2",)))) < 15
    assert served_by(site) == {"g1"}


def test_slow_gateway_gets_its_time_from_the_release_of_a_router():
    gateways = Gateways(healthy_since_s={"g1": 0, "g2": 0})
    moved = RouterState(
        name="r", order=("g2", "g1"), eligible=frozenset({"g1", "g2"}), preferred="g2", missed={"g2": ("g1", "g2")}
    )
    memory = priorities.FailbackState(changed_s=10)
    for now_s, active, first in ((11, "g1", "g2"), (14, None, "g2"), (15.9, None, "g2"), (16, None, "g1")):
        decision = priorities.decide(replace(moved, active=active), memory, gateways, now_s)
        assert decision.order[0] == first, now_s
        memory = decision.memory


@pytest.mark.parametrize("healthy", ["g1", "g3"], ids=["former gateway", "third gateway"])
@pytest.mark.parametrize("busy", [{"g2"}, set()], ids=["computes", "has failed"])
def test_router_stays_with_its_new_gateway_while_that_computes(busy, healthy):
    gateways = Gateways(healthy_since_s={healthy: 0}, busy=frozenset(busy))
    order = ("g2", "g3", "g1")
    moved = RouterState(name="r", order=order, eligible=frozenset(order), preferred="g2", missed={"g2": ("g1", "g2")})
    memory = priorities.FailbackState(changed_s=10, unclaimed_s=10)
    assert priorities.decide(moved, memory, gateways, 15).order[0] == ("g2" if busy else healthy)


def test_router_stays_with_its_new_gateway_between_two_computations():
    moved = RouterState(
        name="r", order=("g2", "g1"), eligible=frozenset({"g1", "g2"}), preferred="g2", missed={"g2": ("g1", "g2")}
    )
    memory = priorities.FailbackState(changed_s=10, unclaimed_s=10)
    busy = {}
    for now_s, computing, first in ((11, {"g2"}, "g2"), (15, set(), "g2"), (16, {"g2"}, "g2"), (26, set(), "g1")):
        busy = busy_gateways(busy, computing, now_s)
        gateways = Gateways(healthy_since_s={"g1": 0, "g2": 0}, busy=frozenset(busy))
        decision = priorities.decide(moved, memory, gateways, now_s)
        assert decision.order[0] == first, now_s
        memory = decision.memory


def test_router_returns_if_its_new_gateway_never_finishes_computing():
    gateways = Gateways(healthy_since_s={"g1": 0}, busy=frozenset({"g2"}))
    moved = RouterState(
        name="r", order=("g2", "g1"), eligible=frozenset({"g1", "g2"}), preferred="g2", missed={"g2": ("g1", "g2")}
    )
    memory = priorities.FailbackState(changed_s=10, unclaimed_s=10)
    assert [priorities.decide(moved, memory, gateways, now_s).order[0] for now_s in (39, 40)] == ["g2", "g1"]
