"""What the controller concludes from single reports, and how the status words it."""

from dataclasses import replace

import pytest
from tests.core.gateways.control_room import RUNNING, ControlRoom, declared_router
from tests.core.gateways.decision_support import losing, room_with, seeing

from ovenbird.model.cluster import Cluster, Timers
from ovenbird.model.reports.facts import BfdReport, CheckResult, DaemonReport, GatewayHealthReport, State
from ovenbird.model.reports.loss import Loss, LossReport
from ovenbird.model.reports.sections import CpuPressureReport, Flap, TunnelsReport
from ovenbird.plan.gateways import bfd_timers, snapshot
from ovenbird.plan.gateways.decision import PairChanged
from ovenbird.plan.gateways.health.checks import has_failed_check, is_connected
from ovenbird.plan.gateways.health.partition import PairFault
from ovenbird.plan.gateways.health.readiness import Readiness
from ovenbird.plan.gateways.values import Cause, Fault
from ovenbird.plan.objects.rows import Gateway

OK, BAD, UNKNOWN = CheckResult(State.OK), CheckResult(State.BAD), CheckResult()
HOP, ROUTE = "next hop of public", "route via 192.0.2.7 in public"
NOT_RUNNING = "ovs-vswitchd or ovn-controller is not running"
HELD = "its tunnels are blocked until it has its flows and sees the other gateways"


@pytest.mark.parametrize(
    ("facts", "seen", "healthy", "why"),
    [
        ({}, {}, True, ""),
        ({}, {"registered": frozenset({"g1"})}, False, "not registered in SB"),
        ({}, {"registered": None}, None, "cannot be ruled out: not registered in SB"),
        ({}, {"confirms": {"g2": False}}, False, "has not confirmed the latest NB changes (nb_cfg)"),
        ({}, {"confirms": {}}, None, "cannot be ruled out: has not confirmed the latest NB changes (nb_cfg)"),
        ({}, {"reports": {}}, None, "no heartbeat from its agent"),
        ({"daemons": RUNNING | {"ovs-vswitchd": DaemonReport(alive=False)}}, {}, False, NOT_RUNNING),
        ({"daemons": {}}, {}, None, f"cannot be ruled out: {NOT_RUNNING}"),
        ({"held": True, "daemons": {}}, {}, False, HELD),
        ({"held": None}, {}, None, f"cannot be ruled out: {HELD}"),
        ({"controller": "not connected"}, {}, False, "ovn-controller is not connected to SB"),
        (seeing(g1=False, n1=False), {}, False, "no BFD session is up"),
        ({"bfd": (BfdReport(chassis="g1"),)}, {}, None, "cannot be ruled out: no BFD session is up"),
    ],
)
def test_status_says_why_a_gateway_is_not_ready(facts, seen, healthy, why):
    room = ControlRoom(declared_router("r"))
    room.facts["g2"] = facts
    room.snapshot = lambda complete=room.snapshot: replace(complete(), **seen)
    room.run(6)
    assert room.state.readiness.statuses["g2"] == Readiness(healthy=healthy, why=why)


def test_peers_outvote_a_gateways_last_report():
    room = room_with("declared")
    room.off = {"g2"}
    room.run(1)
    assert room.state.readiness.statuses["g2"] == Readiness(healthy=False, why="its peers report its BFD sessions down")


def test_restart_of_a_daemon_restarts_the_failback_delay():
    room = room_with("declared")
    room.drained = {"g1"}
    room.run(1)
    room.drained = set()
    room.run(30)
    room.facts["g1"] = {"daemons": RUNNING | {"ovn-controller": DaemonReport(pid=2, alive=True)}}
    assert room.seconds_until_on("r", "g1") == 61


def test_no_router_fails_back_while_a_host_has_not_joined_a_restored_cluster():
    room = room_with("declared")
    room.drained = {"g1"}
    room.run(1)
    room.drained = set()
    room.snapshot = lambda complete=room.snapshot: replace(complete(), not_rejoined=frozenset({"n1"}))
    room.run(70)
    assert room.active("r") == "g2"


def test_gateway_that_has_long_been_unknown_becomes_the_last_standby():
    room = room_with("declared", ("g1", "g2", "g3"))
    room.facts["g2"] = {"held": None}
    room.run(300)
    assert room.order("r") == ("g1", "g2", "g3")
    room.run(1)
    assert room.order("r") == ("g1", "g3", "g2")


def with_hosts(room, **changes):
    hosts = tuple(replace(host, **changes.get(host.name, {})) for host in room.cluster.hosts)
    room.cluster = replace(room.cluster, hosts=hosts)


def test_report_narrows_down_the_physical_networks_of_a_gateway_unless_it_is_empty():
    room = ControlRoom()
    with_hosts(room, g1={"uplinks": {"ext": "eth1", "other": "eth2"}, "zone": "east", "weight": 3})
    reports = dict(room.snapshot().reports)
    reports["g1"] = replace(reports["g1"], physnets=frozenset({"other"}))
    assert snapshot.gateway_hosts(room.cluster, reports) == (
        Gateway(name="g1", physnets=frozenset({"other"}), zone="east", weight=3),
        Gateway(name="g2", physnets=frozenset({"ext"})),
    )
    room.run(1)
    gateways = room.state.orders.conditions.gateways
    assert (gateways.weights, gateways.zones) == ({"g1": 3, "g2": 1}, {"g1": "east"})


@pytest.mark.parametrize("host", ["n1", "g1"])
@pytest.mark.parametrize(("answers", "active"), [(True, "g1"), (False, "g2"), (None, "g2")])
def test_drain_waits_for_a_host_without_the_central_hosts_that_answers_tunnel_probes(host, answers, active):
    room = room_with("declared")
    for name in room.facts:
        room.facts[name] = {"bfd": ()}
    room.facts["g2"]["tunnels"] = TunnelsReport(silent={True: (), False: (host,), None: None}[answers])
    room.run(1)
    room.silent = room.without_sb = {host}
    room.run(30)
    room.drained = {"g1"}
    room.run(2)
    assert room.active("r") == active


def test_router_leaves_a_gateway_that_does_not_forward_although_a_sender_cannot_follow():
    room = room_with("declared")
    room.facts["n1"] = {"controller": "not connected"}
    room.failing["g1"] = {"ovn-controller"}
    room.run(10)
    assert room.active("r") == "g1"
    room.failing["g1"] = {"uplink"}
    assert room.seconds_until_on("r", "g2") == 1


def test_router_leaves_a_gateway_that_is_cut_off_from_its_workloads():
    room = room_with("foreign")
    room.facts |= {"g1": seeing(g2=True, n1=False), "n1": seeing(g1=False, g2=True)}
    room.run(1)
    assert (room.active("r"), room.state.recheck_s) == ("g1", 0.2)
    room.run(1)
    assert room.promotions == [("r", "g2", Cause.UNFIT)]
    assert room.state.assessment.faults == {"r": {"g1": Fault.NO_TRAFFIC}}
    assert room.state.recheck_s > 1


def test_dead_next_hop_is_looked_at_again_before_the_next_report():
    room = room_with("declared")
    room.failing["g1"] = {HOP}
    room.run(1)
    assert (room.active("r"), room.state.recheck_s) == ("g1", 0.05)
    room.run(1)
    assert (room.active("r"), room.state.recheck_s > 1) == ("g2", True)


def test_new_controller_does_not_fail_back_to_a_lossy_gateway():
    room = room_with("declared", failback="preempt")
    room.move_on_loss()
    room.facts |= {"g1": losing(5), "g2": losing(0)}
    room.run(10)
    room.change_controller()
    room.run(10)
    assert room.promotions == [("r", "g2", Cause.UNFIT)]


@pytest.mark.parametrize(("percent", "order"), [(9, ("g2", "g1")), (10, ("g2",)), (90, ("g2", "g1"))])
def test_avoided_gateway_leaves_the_group_if_bfd_with_it_would_flap(percent, order):
    room = room_with("declared")
    room.move_on_loss()
    loss = LossReport(tunnels=Loss(), hosts={"g1": Loss(percent, 5, 95)})
    room.facts |= {"g1": losing(20), "g2": {"fitness": replace(losing(0)["fitness"], loss=loss)}}
    room.run(10)
    assert room.order("r") == order
    separations = [(event.pair, event.why.why) for event in room.events if isinstance(event, PairChanged)]
    assert separations == [({"g1", "g2"}, PairFault.PARTITION)] * (2 - len(order))


@pytest.mark.parametrize(
    ("findings", "verdict"),
    [
        ({"uplink": OK}, True),
        ({"uplink": OK, "bridge": BAD, HOP: UNKNOWN}, True),
        ({"uplink": OK, HOP: BAD, ROUTE: OK}, True),
        ({"uplink": OK, HOP: BAD, ROUTE: UNKNOWN}, False),
        ({"uplink": BAD, HOP: OK}, False),
        ({"uplink": OK, HOP: replace(OK, missed_probes=3)}, None),
        ({HOP: OK}, None),
    ],
)
def test_physical_network_is_connected_with_a_carrier_and_any_next_hop(findings, verdict):
    assert is_connected(findings) is verdict


@pytest.mark.parametrize(
    ("findings", "verdict"),
    [
        ({HOP: UNKNOWN, "ovn-controller": BAD}, False),
        ({HOP: BAD}, True),
        ({HOP: CheckResult(unanswered_probes=5)}, True),
    ],
)
def test_gateway_that_has_only_lost_its_ovn_controller_still_forwards(findings, verdict):
    assert has_failed_check(GatewayHealthReport(physnets={"ext": findings})) is verdict


SLOWED = "BFD detects a gateway failure after 300 ms instead of 150 ms: "


@pytest.mark.parametrize(
    ("late", "slowed_because", "flapped_because"),
    [
        (
            {"waited_ms": 150, "stolen_ms": 75},
            "g2 is so busy that its ovs-vswitchd waits for a CPU",
            "ovs-vswitchd on g2 waited up to 150 ms for a CPU: the cause is a busy host, not the network",
        ),
        (
            {"waited_ms": 75, "stolen_ms": 150},
            "the hypervisor of g2 withheld a CPU for up to 150 ms, and BFD flapped",
            "the hypervisor of g2 withheld a CPU for up to 150 ms: the cause is CPU steal, not the network",
        ),
    ],
)
def test_warnings_about_bfd_name_the_host_the_peers_and_the_worst_delay(late, slowed_because, flapped_because):
    flaps = Flap(peer="n1", at_s=400, waited_ms=75), Flap(peer="n2", at_s=999, **late)
    pressures = {"g1": CpuPressureReport(), "g2": CpuPressureReport(flaps=flaps)}
    assert list(bfd_timers.warnings(Cluster(name="c", hosts=(), timers=Timers.FAST), pressures, 1000)) == [
        ("g2", SLOWED + slowed_because),
        ("g2", f"BFD between g2 and n1, n2 flapped 2 times while {flapped_because}"),
    ]
