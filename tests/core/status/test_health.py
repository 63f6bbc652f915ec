"""Health rules: one example triggers each rule and a near miss does not. Also properties of every snapshot."""

import re
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.core.status.health_support import (
    ACTIVE,
    BAD_GATEWAY,
    DEAD_G1,
    FORMER,
    HELD_GATEWAY,
    NOT_ASKED,
    OTHER_CID,
    PAUSED,
    STANDBY,
    STOPPED,
    STRANGER,
    TRIGGERS,
    A,
    D,
    F,
    L,
    U,
    certificate,
    chassis,
    controller,
    database,
    healthy,
    hung_northd,
    listed,
    lossy,
    nb,
    northds,
    on_two_networks,
    reporting,
    router,
    unanswered,
    with_bfd,
    withdrawn,
    without_uplink,
)
from tools import health_reference

from ovenbird.model.reports.facts import (
    BgpReport,
    CheckResult,
    DaemonReport,
    GatewayHealthReport,
    State,
    TaskReport,
)
from ovenbird.model.reports.heartbeat import HEARTBEAT_STALE_S
from ovenbird.model.reports.sections import BondReport, TunnelsReport, UsageReport
from ovenbird.plan.status.assessment import (
    CONFIRM_STALE_S,
    LAG_GRACE_S,
    HealthStatus,
    evaluate_health,
    is_gateway_up,
    sessions_needed,
    why_unhealthy,
)
from ovenbird.plan.status.observation import (
    Autonomy,
    BadDisk,
    Contact,
    GatewayHealthView,
    MemberState,
    Problem,
    Reach,
    UnlearnedAddress,
)
from ovenbird.plan.status.reason import UNKNOWN_GRACE_S
from ovenbird.plan.status.rule import Rule
from ovenbird.plan.status.rules.databases import database_rules

NEAR_MISSES = {
    "agent.withholds": healthy(withheld={"c1": {}}),
    "host.overloaded": healthy(late_s=5.0),
    "host.shutting_down": reporting(),
    "host.joining": healthy(duplicated=frozenset({"n2"})),
    "host.duplicate": healthy(second_cluster={"c4": "10.0.0.4"}),
    "host.second_cluster": healthy(duplicated=frozenset({"n2"})),
    "database.two_members": healthy(databases=(replace(database(states=(L, F)), is_active_backup=True),)),
    "agent.task_failed": reporting(tasks={"switch": TaskReport(waits_for="bridges")}),
    "agent.task_stuck": reporting(tasks={"switch": TaskReport(error="no such device")}),
    "agent.repair_withheld": reporting(daemons={"bird": DaemonReport(activity="it is hung")}),
    "host.too_old": reporting(versions={"ovenbird": "0.2.0"}),
    "host.unknown": reporting(switch={"flows": CheckResult(State.UNKNOWN)}),
    "host.feature_off": reporting(features_off={}),
    "host.bond": reporting(bonds={"bond0": BondReport(up=("a",))}),
    "host.tunnel_network": on_two_networks(reporting(tunnels=TunnelsReport(has_address=True, answers=True))),
    "host.management_network": on_two_networks(reporting(), contacts={"g1": Contact(reach=Reach.NO_ANSWER)}),
    "host.conntrack_full": reporting(usage=UsageReport(conntrack_percent=85)),
    "host.snat_ports": reporting(usage=UsageReport(snat_percent={"r1": 85})),
    "database.disk_stalled": healthy(disks=(BadDisk(host="c1", directory="/", trouble="it is full"),)),
    "host.no_flows": reporting(switch={"uplink of ext": CheckResult(State.BAD)}),
    "host.switch_setting": reporting(switch={"flows": CheckResult(State.BAD)}),
    "host.switch_limit": reporting(switch={"flows": CheckResult(State.BAD)}),
    "host.move_given_up": reporting(switch={"move of eth0": CheckResult(State.UNKNOWN)}),
    "host.uplink": reporting(switch={"uplink of ext": CheckResult(State.OK)}),
    "host.certificate_rejected": healthy(contacts={"n2": Contact(reach=Reach.REACHABLE)}),
    "host.no_upstream": reporting(upstream={"next hop of public": CheckResult(State.BAD)}),
    "gateway.loss": lossy("g1", "g2"),
    "gateway.yielded": lossy(),
    "gateway.unknown": unanswered(UNKNOWN_GRACE_S - 1),
    "database.no_quorum": nb(L, F, A),
    "database.cut_off": nb(D, F, U),
    "database.no_leader": nb(F, F, U),
    "database.two_leaders": nb(L, F, F),
    "database.two_clusters": nb(L, F, A),
    "database.member_missing": nb(L, F, U),
    "database.member_unknown": nb(L, F, A),
    "database.member_gone": listed(STRANGER),
    "database.member_undeclared": listed(FORMER),
    "database.inconsistent": nb(L, F, A),
    "database.diverged": withdrawn("outdated"),
    "database.outdated": withdrawn("diverged"),
    "database.disk": nb(L, F, A),
    "northd.none_active": northds(STANDBY, STOPPED, NOT_ASKED),
    "northd.taking_over": northds(STANDBY, PAUSED, STOPPED, report_age_s=1.0),
    "northd.unknown_active": northds(ACTIVE, STANDBY, NOT_ASKED),
    "northd.two_active": northds(ACTIVE, STANDBY, STANDBY),
    "northd.missing": northds(ACTIVE, STANDBY, NOT_ASKED),
    "northd.unknown": hung_northd(),
    "northd.hangs": northds(ACTIVE, STANDBY, NOT_ASKED),
    "northd.behind": healthy(nb_cfg=13, northd_silent_s=16.0, northd_timeout_s=60.0),
    "controller.none": controller(holder="c1"),
    "controller.unknown": controller(holder=""),
    "controller.fence": controller(nb_epoch=7),
    "controller.silent": controller(confirmed_age_s=CONFIRM_STALE_S),
    "controller.behind": controller(nb_revision=5),
    "chassis.dead": with_bfd(g1_n1=False, n1_g1=False),
    "chassis.unregistered": chassis("n2", registered=None),
    "chassis.unknown": chassis("n2", registered=False),
    "chassis.agent_silent": chassis("n2", heartbeat_age_s=HEARTBEAT_STALE_S),
    "chassis.agent_unknown": chassis("n2", heartbeat_age_s=HEARTBEAT_STALE_S + 1),
    "chassis.lagging": replace(chassis("n2", nb_cfg=11), sb_cfg_age_s=LAG_GRACE_S),
    "chassis.daemon_dead": chassis("n2", dead_daemons=("ovs-vswitchd",), heartbeat_age_s=HEARTBEAT_STALE_S + 1),
    "chassis.disconnected": chassis("n2", connected=None),
    "chassis.undeclared": chassis("n2", declared=True),
    "bfd.down": with_bfd(g1_g2=None),
    "bfd.unknown": with_bfd(g1_g2=None),
    "router.no_gateway": healthy(routers=(router(active=None),)),
    "router.not_forwarding": without_uplink("g2"),
    "router.unknown": healthy(routers=(router(active=""),)),
    "router.moved": healthy(routers=(router(gateways=(("g1", 5),)),)),
    "router.last_gateway": healthy(routers=(router(gateways=(("g1", 5),)),)),
    "router.drained_standby": healthy(
        drained=frozenset({"g2"}), routers=(router(gateways=(("g1", 100), ("g3", 99), ("g2", 1))),)
    ),
    "gateway.bad": healthy(fitness=(HELD_GATEWAY,)),
    "gateway.held_down": healthy(fitness=(BAD_GATEWAY,)),
    "gateway.needs_central": healthy(autonomy=(Autonomy(name="g1", works_alone=None),)),
    "gateway.on_copy": healthy(autonomy=(Autonomy(name="g1", works_alone=True, path="members"),)),
    "gateway.apart": healthy(apart=frozenset()),
    "certificate.unusable": certificate(300, trouble="no central host answers"),
    "certificate.ended": certificate(0.1),
    "certificate.ending": certificate(61),
    "certificate.other_host": replace(certificate(300, host="CN of ovs-pki"), manual_tls_dir="/etc/ovenbird/tls"),
    "foreign_router.disputed": healthy(problems=(Problem("Router/r1", "its name is taken"),)),
    "problem": healthy(),
}


def test_cluster_without_faults_is_healthy():
    assert evaluate_health(healthy()).reasons == ()
    assert evaluate_health(healthy()).verdict is HealthStatus.HEALTHY


@pytest.mark.parametrize("rule", TRIGGERS)
def test_rule_triggers(rule):
    snapshot, verdict = TRIGGERS[rule]
    found = [reason for reason in evaluate_health(snapshot).reasons if reason.rule == rule]
    assert [reason.verdict for reason in found] == [verdict] * len(found) != []
    assert evaluate_health(snapshot).verdict is verdict


@pytest.mark.parametrize("rule", NEAR_MISSES)
def test_rule_does_not_trigger_on_a_near_miss(rule):
    assert rule not in {reason.rule for reason in evaluate_health(NEAR_MISSES[rule]).reasons}


WARNING = re.compile(r'\bwarning\(\s*"([a-z_]+\.[a-z_]+)"')


def test_every_warning_is_documented():
    root = Path(__file__).parents[3]
    manual = (root / "docs/reference/warnings.md").read_text()
    plan = root / "src/ovenbird/plan"
    sources = (*plan.glob("status/**/*.py"), plan / "diagnosis/replication.py")
    rules = {rule for path in sources for rule in WARNING.findall(path.read_text())}
    documented = set(re.findall(r"^\| `([a-z_.]+)` \|", manual, re.MULTILINE))
    assert rules == documented - {"client.certificate", "client.addresses"}


def test_manual_has_the_declared_rules():
    page = health_reference.PAGE.read_text()
    assert health_reference.with_current_tables(page) == page, "run `python -m tools.health_reference`"
    assert all(rule.meaning and rule.impact and rule.remedy for rule in Rule)


def test_every_rule_has_an_example_and_a_near_miss():
    package = Path(__file__).parents[3] / "src/ovenbird/plan/status"
    sources = {path.stem: path.read_text() for path in (package / "assessment.py", *package.glob("rules/*.py"))}
    rules = {name: {Rule[each] for each in re.findall(r"Rule\.([A-Z_]+)", text)} for name, text in sources.items()}
    here = rules["assessment"] | rules["databases"] | rules["hosts"] | rules["gateways"]
    assert here - {"gateway.not_learnt"} <= set(TRIGGERS) == set(NEAR_MISSES)


def test_upstream_network_is_not_blamed_for_announcements_that_the_bridge_rejects():
    def rules(**switch):
        unlearned = (
            UnlearnedAddress(gateway="g1", address="172.16.0.1", mac="02:00:00:00:00:01", next_hop="172.16.0.254"),
        )
        return {one.rule for one in evaluate_health(replace(reporting(switch=switch), unlearned=unlearned)).reasons}

    assert rules(**{"OpenFlow version": CheckResult(State.BAD)}) ^ rules() == {
        "host.switch_setting",
        "gateway.not_learnt",
    }


def test_unused_next_hop_may_stay_unknown():
    assert "gateway.unknown" not in {one.rule for one in evaluate_health(unanswered(60, "next hop of other")).reasons}


def test_stuck_chassis_is_detected_during_continuous_changes():
    stuck = replace(chassis("n2", nb_cfg=3), sb_cfg_age_s=1.0, sb_cfg_due=4)
    assert [(one.rule, one.subject) for one in evaluate_health(stuck).reasons] == [("chassis.lagging", "n2")]
    assert evaluate_health(replace(stuck, sb_cfg_due=3)).reasons == ()


def no_quorum(*states, former=0):
    """Return the DOWN reason for an NB without quorum whose declared members are in these states."""
    view = database(states=states)
    view = replace(view, listed=(*view.members, *[FORMER] * former))
    [reason] = [one for one in evaluate_health(healthy(databases=(view,))).reasons if one.verdict is HealthStatus.DOWN]
    return reason


def test_unresponsive_member_is_no_quorum_if_the_other_two_are_lost():
    assert no_quorum(U, A, A).rule == "database.no_quorum"
    assert no_quorum(D, D, U).rule == "database.no_quorum"
    assert no_quorum(D, U, U).rule == "database.cut_off"


def test_quorum_hint_names_only_the_hosts_that_are_down():
    assert no_quorum(D, U, D, former=1).hint.startswith("bring back c2: quorum needs 3 of 4 members, 2 running")
    assert no_quorum(D, A, A).hint == "bring back one of these hosts: c2, c3"
    assert no_quorum(D, U, U).hint == (
        "bring back one of these hosts: c2, c3; if only c1 is partitioned, check the status on another central host"
    )
    assert "cannot reach each other" in no_quorum(D, D, U).hint
    assert no_quorum(D, A, D, former=3).hint.endswith(
        "too few of the others can return: run `ovenbird db recover` on c1"
    )


def test_former_member_is_reported_with_the_command_that_removes_it():
    [reason] = evaluate_health(listed(FORMER)).reasons
    assert "nb has 4 members, so quorum needs 3" in reason.message
    assert f"`ovenbird host remove {FORMER.sid}`" in reason.hint


def test_router_without_candidates_in_sb_points_to_the_gateway_list():
    [reason] = [
        one
        for one in evaluate_health(healthy(routers=(router(active="", gateways=()),))).reasons
        if one.subject == "r1"
    ]
    assert reason.hint == "SB lists no gateway for this router: run `ovenbird gateway list`"


def test_one_router_without_gateway_is_degraded_and_all_is_down():
    one = evaluate_health(healthy(routers=(router(), router("r2", active=""))))
    both = evaluate_health(healthy(routers=(router(active=""), router("r2", active=""))))
    assert (one.verdict, both.verdict) == (HealthStatus.DEGRADED, HealthStatus.DOWN)


def test_router_on_a_failed_gateway_has_no_gateway_until_failover():
    before = with_bfd(**DEAD_G1)
    after = replace(before, routers=(router(active="g2"),))
    assert "router.no_gateway" in {reason.rule for reason in evaluate_health(before).reasons}
    rules = {reason.rule for reason in evaluate_health(after).reasons}
    assert "router.no_gateway" not in rules
    assert {"router.moved", "router.last_gateway", "bfd.down"} <= rules


@pytest.mark.parametrize("rule", ["router.drained_standby", "router.last_gateway"])
def test_managed_foreign_router_without_a_standby_is_reported_like_a_declared_one(rule):
    declared = TRIGGERS[rule][0]
    foreign = replace(declared, routers=(), managed_routers=(router(mode="foreign"),))
    assert rule in {reason.rule for reason in evaluate_health(foreign).reasons}
    assert evaluate_health(foreign) == evaluate_health(declared)


def test_managed_foreign_router_needs_only_one_standby_that_is_not_drained():
    managed = router(mode="foreign", gateways=(("g1", 3), ("g2", 2), ("n1", 1)))
    snapshot = healthy(routers=(), managed_routers=(managed,), drained=frozenset({"g2"}))
    assert evaluate_health(snapshot).reasons == ()
    (reason,) = evaluate_health(replace(snapshot, drained=frozenset({"g2", "n1"}))).reasons
    assert (reason.rule, reason.subject) == ("router.drained_standby", "r1")


def test_peers_bfd_state_overrides_a_gateways_own_report():
    snapshot = with_bfd(g2_g1=False, n1_g1=False)
    assert is_gateway_up(snapshot, "g1") is False
    assert is_gateway_up(with_bfd(g2_g1=False), "g1") is True
    assert is_gateway_up(with_bfd(g2_g1=None, n1_g1=None), "g1") is True
    assert is_gateway_up(replace(snapshot, bfd=()), "g1") is True
    assert is_gateway_up(replace(chassis("g1", heartbeat_age_s=None), bfd=()), "g1") is None


def test_unresponsive_agent_does_not_make_its_gateway_down():
    snapshot = chassis("g1", heartbeat_age_s=3600.0)
    assert {reason.rule for reason in evaluate_health(snapshot).reasons} == {"chassis.agent_silent"}


def test_stale_bfd_state_is_unknown():
    old = healthy(bfd=tuple(replace(b, age_s=HEARTBEAT_STALE_S + 1, up=False) for b in healthy().bfd))
    assert {reason.rule for reason in evaluate_health(old).reasons} == {"bfd.unknown"}


def test_groups_of_one_need_no_bfd_and_others_need_each_pair_once():
    assert sessions_needed((router(gateways=(("g1", 5),)),)) == []
    assert sessions_needed((router(), router("r2"))) == [("g1", "g2"), ("g1", "n1"), ("g2", "n1")]


def test_cluster_without_routers_needs_neither_gateways_nor_bfd():
    assert evaluate_health(healthy(routers=(), bfd=())).verdict is HealthStatus.HEALTHY


def test_reasons_come_worst_first():
    snapshot = replace(nb(D, A, A), problems=(Problem("Router/r1", "x"),))
    severities = [reason.verdict for reason in evaluate_health(snapshot).reasons]
    assert severities == sorted(severities, key=[HealthStatus.DOWN, HealthStatus.DEGRADED].index)
    assert set(severities) == {HealthStatus.DOWN, HealthStatus.DEGRADED}


members = st.sampled_from([L, F, U])
known_or_not = st.sampled_from([True, None])


@st.composite
def partly_unknown(draw):
    """Draw a healthy snapshot in which any query may have failed."""
    seen = healthy()
    views = tuple(
        replace(view, members=tuple(replace(m, state=draw(st.sampled_from([m.state, U]))) for m in view.members))
        for view in seen.databases
    )
    return replace(
        seen,
        databases=draw(st.sampled_from([views, ()])),
        northds=tuple(replace(n, state=draw(st.sampled_from([n.state, NOT_ASKED]))) for n in seen.northds),
        controller=replace(
            seen.controller,
            holder=draw(st.sampled_from(["c2", None])),
            nb_epoch=draw(st.sampled_from([7, None])),
            nb_revision=draw(st.sampled_from([4, None])),
            confirmed_age_s=draw(st.sampled_from([1.0, None])),
        ),
        sb_cfg=draw(st.sampled_from([12, None])),
        sb_cfg_age_s=draw(st.sampled_from([60.0, None])),
        chassis=tuple(
            replace(
                c,
                registered=draw(known_or_not),
                nb_cfg=draw(st.sampled_from([12, None])),
                heartbeat_age_s=draw(st.sampled_from([2.0, 500.0, None])),
            )
            for c in seen.chassis
        ),
        bfd=tuple(replace(b, up=draw(known_or_not)) for b in seen.bfd),
        routers=draw(st.sampled_from([seen.routers, None, (router(active=None),)])),
    )


@given(partly_unknown())
def test_unknown_alone_is_never_down(snapshot):
    assert evaluate_health(snapshot).verdict is not HealthStatus.DOWN


@given(partly_unknown())
def test_unknown_is_never_healthy(snapshot):
    asked = (
        all(m.state is not U for view in snapshot.databases for m in view.members)
        and all(n.state is not NOT_ASKED for n in snapshot.northds)
        and snapshot.controller.holder is not None
        and snapshot.controller.nb_epoch is not None
        and all(c.registered is not None and c.heartbeat_age_s == 2.0 for c in snapshot.chassis)
        and snapshot.routers == healthy().routers
    )
    if not asked:
        assert evaluate_health(snapshot).verdict is not HealthStatus.HEALTHY


def test_failed_gateway_check_is_reported_with_its_evidence():
    found = evaluate_health(healthy(fitness=(BAD_GATEWAY,)))
    assert [(one.rule, one.subject) for one in found.reasons] == [("gateway.bad", "g1")]
    assert "eth1 has no carrier" in found.reasons[0].message
    unjudged = replace(BAD_GATEWAY, bad=(), unfit=None)
    assert evaluate_health(healthy(fitness=(unjudged,))).verdict is HealthStatus.HEALTHY


def test_gateway_is_unhealthy_only_for_routers_of_that_physical_network():
    seen = healthy(fitness=(GatewayHealthView(name="g1", physnet="ext", bad=("uplink: dead",), unfit=None),))
    assert why_unhealthy(seen, router(physnet="ext"), "g1") == "uplink: dead"
    assert why_unhealthy(seen, router(physnet="other"), "g1") == ""
    assert why_unhealthy(seen, router(physnet="ext"), "g2") == ""
    needs_other = replace(router(physnet="ext"), lacking={"g2": "next hop of public: silent"})
    assert (why_unhealthy(seen, needs_other, "g1"), why_unhealthy(seen, needs_other, "g2")) == (
        "",
        "next hop of public: silent",
    )


def test_member_of_another_raft_cluster_is_blamed_on_neither_the_network_nor_a_lost_member():
    view = database()
    apart = replace(view.members[2], cid=OTHER_CID, state=MemberState.DISCONNECTED)
    members = (*view.members[:2], apart)
    seen = listed(members=members, listed=(*members[:2], replace(FORMER, host="c3")))
    assert [one.rule for one in database_rules(seen)] == ["database.two_clusters"]


def test_leader_on_a_central_host_that_the_observer_has_missed_is_not_an_election() -> None:
    view = nb(F, F, F).databases[0]
    view = replace(view, listed=(*view.members, replace(STRANGER, state=L)))
    assert [each.rule for each in evaluate_health(healthy(databases=(view,))).reasons] == ["database.member_undeclared"]


def test_bgp_session_that_keeps_flapping_is_reported():
    uplink = {"uplink": CheckResult(State.UNKNOWN, "BFD keeps ending the BGP session", 40.0)}
    flapping = reporting(fitness=GatewayHealthReport(physnets={"ext": uplink}))
    assert evaluate_health(flapping).reasons == ()
    sessions = (BgpReport(neighbor="10.98.1.1", state="Established"),)
    reports = {name: replace(one, facts=replace(one.facts, bgp=sessions)) for name, one in flapping.reports.items()}
    assert {one.rule for one in evaluate_health(replace(flapping, reports=reports)).reasons} == {"gateway.unknown"}
