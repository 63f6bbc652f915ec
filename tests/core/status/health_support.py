"""What `test_health.py` shares with other tests."""

from dataclasses import replace

from ovenbird.model.cluster import Host, Role
from ovenbird.model.reports.facts import (
    DISK_STALLED,
    CertificateReport,
    CheckResult,
    DaemonReport,
    GatewayHealthReport,
    HostFacts,
    State,
    TaskReport,
    Withheld,
)
from ovenbird.model.reports.heartbeat import HEARTBEAT_STALE_S
from ovenbird.model.reports.loss import Loss, LossReport, UplinkLoss
from ovenbird.model.reports.sections import BondReport, TunnelsReport, UsageReport
from ovenbird.plan.status.assessment import (
    CONFIRM_STALE_S,
    HealthStatus,
)
from ovenbird.plan.status.certificates import DAY_S
from ovenbird.plan.status.observation import (
    Autonomy,
    BadDisk,
    Bfd,
    Chassis,
    Contact,
    Controller,
    CutOffFloatingIP,
    DatabaseView,
    GatewayHealthView,
    Member,
    MemberState,
    Northd,
    NorthdState,
    Problem,
    Reach,
    Report,
    RouterView,
    Snapshot,
)
from ovenbird.plan.status.reason import UNKNOWN_GRACE_S

L, F, D, A, U = (
    MemberState.LEADER,
    MemberState.FOLLOWER,
    MemberState.DISCONNECTED,
    MemberState.ABSENT,
    MemberState.UNKNOWN,
)
HOSTS = ("c1", "c2", "c3")
GATEWAYS = ("g1", "g2")
CID = "11111111-1111-4111-8111-111111111111"
OTHER_CID = "22222222-2222-4222-8222-222222222222"


def database(name="nb", states=(L, F, F)):
    members = [
        Member(host=host, remote=f"tcp:10.0.0.{n}:6641", state=state, cid="" if state in (A, U) else CID, term=3)
        for n, (host, state) in enumerate(zip(HOSTS, states, strict=False), 1)
    ]
    return DatabaseView(name=name, members=tuple(members))


def bfd(host, peer, up=True, age_s=1.0):
    return Bfd(host=host, peer=peer, up=up, age_s=age_s)


def router(name="r1", **changes):
    seen = RouterView(
        name=name, binding=f"cr-{name}_public", active="g1", gateways=(("g1", 100), ("g2", 99)), peers=frozenset({"n1"})
    )
    return replace(seen, **changes)


def healthy(**changes):
    seen = Snapshot(
        cluster="lab",
        observer="c1",
        at_s=1_000_000.0,
        databases=tuple(database(name) for name in ("nb", "sb", "ovenbird")),
        northds=tuple(
            Northd(host=host, state=NorthdState.ACTIVE if host == "c1" else NorthdState.STANDBY) for host in HOSTS
        ),
        controller=Controller(
            holder="c2", epoch=7, nb_epoch=7, declared_revision=4, nb_revision=4, confirmed_age_s=1.0
        ),
        sb_cfg=12,
        sb_cfg_age_s=60.0,
        chassis=tuple(
            Chassis(name=name, registered=True, nb_cfg=12, heartbeat_age_s=2.0) for name in (*GATEWAYS, "n1", "n2")
        ),
        bfd=(bfd("g1", "g2"), bfd("g2", "g1"), bfd("g1", "n1"), bfd("n1", "g1"), bfd("g2", "n1"), bfd("n1", "g2")),
        routers=(router(),),
    )
    return replace(seen, **changes)


def without_uplink(gateway):
    fitness = GatewayHealthReport(
        physnets={"ext": {"uplink": CheckResult(State.BAD, "eth1 has no carrier", since_s=0)}}
    )
    report = Report(facts=HostFacts(fitness=fitness), host_now_s=10)
    return healthy(routers=(router(physnet="ext"),), reports={gateway: report})


def nb(*states):
    return healthy(databases=(database(states=states), database("sb"), database("ovenbird")))


def northds(*states, report_age_s=None):
    """The first state is queried directly; the others come from host reports of the given age."""
    ages = (None, report_age_s, report_age_s)
    return healthy(
        northds=tuple(
            Northd(host=host, state=state, age_s=age) for host, state, age in zip(HOSTS, states, ages, strict=True)
        )
    )


def controller(**changes):
    return healthy(controller=replace(healthy().controller, **changes))


def chassis(name, **changes):
    """Return a healthy snapshot in which one chassis differs."""
    return healthy(chassis=tuple(replace(c, **changes) if c.name == name else c for c in healthy().chassis))


def with_bfd(**ups):
    """Return a healthy snapshot in which some ends of BFD sessions are changed, as in `g1_g2=False`."""
    changed = {tuple(pair.split("_")): up for pair, up in ups.items()}
    return healthy(bfd=tuple(replace(b, up=changed.get((b.host, b.peer), b.up)) for b in healthy().bfd))


def withdrawn(fault):
    return healthy(databases=(replace(database(), withdrawn={"c2": fault}),))


def two_clusters():
    view = database()
    return healthy(databases=(replace(view, members=(*view.members[:2], replace(view.members[2], cid=OTHER_CID))),))


def listed(*strangers, **changes):
    """Return a healthy snapshot in which NB has more members than its hosts."""
    view = database()
    view = replace(view, listed=(*view.members, *strangers))
    return healthy(databases=(replace(view, **changes), database("sb"), database("ovenbird")))


FORMER = Member(host="c2", remote="tcp:10.0.0.2:6641", state=MemberState.GONE, sid="1a2b")
STRANGER = Member(host="10.0.0.9", remote="tcp:10.0.0.9:6641", state=U, sid="9999")
ACTIVE, STANDBY, PAUSED = NorthdState.ACTIVE, NorthdState.STANDBY, NorthdState.PAUSED
STOPPED, NOT_ASKED = NorthdState.STOPPED, NorthdState.UNKNOWN
DEAD_G1 = {"g1_g2": False, "g2_g1": False, "g1_n1": False, "n1_g1": False}


def hung_northd():
    """Return a healthy snapshot in which one ovn-northd is running but not responding."""
    seen = northds(ACTIVE, STANDBY, NOT_ASKED)
    return replace(seen, northds=(*seen.northds[:2], replace(seen.northds[2], hangs=True)))


BAD_GATEWAY = GatewayHealthView(name="g1", physnet="ext", bad=("uplink: eth1 has no carrier",), unfit="uplink: ...")
HELD_GATEWAY = GatewayHealthView(name="g1", physnet="ext", unfit="uplink: eth1 has no carrier")


def certificate(left_days, life_days=365, **changes):
    ends_s = round(healthy().at_s + left_days * DAY_S)
    one = CertificateReport(host="n2", serial="ab", begins_s=ends_s - life_days * DAY_S, ends_s=ends_s)
    return healthy(certificates={"n2": replace(one, **changes)})


def reporting(**facts):
    """Return a healthy snapshot with a recent report of g1."""
    host = Host(name="g1", address="10.0.0.11", roles=frozenset({Role.GATEWAY}))
    return healthy(hosts=(host,), reports={"g1": Report(facts=HostFacts(**facts), host_now_s=100.0)})


def on_two_networks(seen, **changes):
    return replace(seen, hosts=(replace(seen.hosts[0], tunnel_address="10.0.1.11"),), **changes)


def lossy(*names, **facts):
    def report(name):
        loss = LossReport(uplinks={"ext": UplinkLoss(path=Loss(20, 10, 30) if name in names else Loss())})
        fitness = GatewayHealthReport(physnets={"ext": {}}, loss=loss)
        return Report(facts=HostFacts(fitness=fitness, **facts), host_now_s=0)

    return healthy(reports={name: report(name) for name in ("g1", "g2")})


def unanswered(for_s, needed="next hop of public"):
    finding = CheckResult(State.UNKNOWN, "it has never answered", 100.0 - for_s)
    seen = reporting(fitness=GatewayHealthReport(physnets={"ext": {"next hop of public": finding}}))
    return replace(seen, routers=(router(measured=frozenset({needed})),))


FULL = Withheld(why="/var/lib/ovn is full", hint="free space")
TRIGGERS = {
    "agent.withholds": (healthy(withheld={"c1": {"ovnnb_db": FULL}}), HealthStatus.DEGRADED),
    "host.overloaded": (replace(nb(L, F, U), late_s=0.5), HealthStatus.DEGRADED),
    "host.shutting_down": (reporting(leaving=True), HealthStatus.DEGRADED),
    "host.joining": (healthy(joining=frozenset({"n9"})), HealthStatus.DEGRADED),
    "host.duplicate": (healthy(duplicated=frozenset({"n2"})), HealthStatus.DEGRADED),
    "host.second_cluster": (healthy(second_cluster={"c4": "10.0.0.4"}), HealthStatus.DEGRADED),
    "database.two_members": (healthy(databases=(database(states=(L, F)),)), HealthStatus.DEGRADED),
    "agent.task_failed": (reporting(tasks={"switch": TaskReport(error="no such device")}), HealthStatus.DEGRADED),
    "host.too_old": (reporting(versions={"ovenbird": "0.1.0.20270101"}), HealthStatus.DEGRADED),
    "agent.task_stuck": (reporting(tasks={"switch": TaskReport(waits_for="bridges")}), HealthStatus.DEGRADED),
    "agent.repair_withheld": (reporting(daemons={"bird": DaemonReport(not_repaired="hung")}), HealthStatus.DEGRADED),
    "host.unknown": (reporting(unknown={"flows": "not measured"}), HealthStatus.DEGRADED),
    "host.feature_off": (reporting(features_off={"announcements": "table 9"}), HealthStatus.DEGRADED),
    "host.bond": (reporting(bonds={"bond0": BondReport(up=("a",), down=("b",))}), HealthStatus.DEGRADED),
    "host.tunnel_network": (
        on_two_networks(reporting(tunnels=TunnelsReport(has_address=False))),
        HealthStatus.DEGRADED,
    ),
    "host.management_network": (
        on_two_networks(reporting(), contacts={"g1": Contact(reach=Reach.NO_ANSWER, answers_on_tunnel_network=True)}),
        HealthStatus.DEGRADED,
    ),
    "host.conntrack_full": (reporting(usage=UsageReport(conntrack_percent=90)), HealthStatus.DEGRADED),
    "host.snat_ports": (reporting(usage=UsageReport(snat_percent={"r1": 90})), HealthStatus.DEGRADED),
    "database.disk_stalled": (
        healthy(disks=(BadDisk(host="c1", directory="/", trouble=DISK_STALLED),)),
        HealthStatus.DEGRADED,
    ),
    "host.no_flows": (reporting(switch={"flows": CheckResult(State.BAD)}), HealthStatus.DEGRADED),
    "host.switch_setting": (reporting(switch={"OpenFlow version": CheckResult(State.BAD)}), HealthStatus.DEGRADED),
    "host.switch_limit": (reporting(switch={"drops": CheckResult(State.BAD)}), HealthStatus.DEGRADED),
    "host.move_given_up": (reporting(switch={"move of eth0": CheckResult(State.BAD)}), HealthStatus.DEGRADED),
    "host.uplink": (reporting(switch={"uplink of ext": CheckResult(State.BAD)}), HealthStatus.DEGRADED),
    "host.certificate_rejected": (healthy(contacts={"n2": Contact(reach=Reach.REJECTED)}), HealthStatus.DEGRADED),
    "host.no_upstream": (
        healthy(cut_off=(CutOffFloatingIP(host="n2", floating_ip="web", evidence="silent"),)),
        HealthStatus.DEGRADED,
    ),
    "gateway.loss": (lossy("g1"), HealthStatus.DEGRADED),
    "gateway.yielded": (lossy(yielded="its uplink failed"), HealthStatus.DEGRADED),
    "gateway.unknown": (unanswered(UNKNOWN_GRACE_S), HealthStatus.DEGRADED),
    "database.no_quorum": (nb(D, A, A), HealthStatus.DOWN),
    "database.cut_off": (nb(D, U, U), HealthStatus.DOWN),
    "database.no_leader": (nb(F, F, F), HealthStatus.DEGRADED),
    "database.two_leaders": (nb(L, L, F), HealthStatus.DEGRADED),
    "database.two_clusters": (two_clusters(), HealthStatus.DEGRADED),
    "database.member_missing": (nb(L, F, A), HealthStatus.DEGRADED),
    "database.member_unknown": (nb(L, F, U), HealthStatus.DEGRADED),
    "database.member_gone": (listed(FORMER), HealthStatus.DEGRADED),
    "database.member_undeclared": (listed(STRANGER), HealthStatus.DEGRADED),
    "database.inconsistent": (healthy(databases=(replace(database(), inconsistent=("c2",)),)), HealthStatus.DEGRADED),
    "database.diverged": (withdrawn("diverged"), HealthStatus.DEGRADED),
    "database.outdated": (withdrawn("outdated"), HealthStatus.DEGRADED),
    "database.disk": (
        healthy(disks=(BadDisk(host="c1", directory="/var/lib/ovn", trouble="it is full"),)),
        HealthStatus.DEGRADED,
    ),
    "northd.none_active": (northds(STANDBY, STOPPED, PAUSED), HealthStatus.DOWN),
    "northd.taking_over": (northds(STANDBY, STANDBY, STOPPED, report_age_s=1.0), HealthStatus.DEGRADED),
    "northd.unknown_active": (northds(STANDBY, STANDBY, NOT_ASKED), HealthStatus.DEGRADED),
    "northd.two_active": (northds(ACTIVE, ACTIVE, STANDBY), HealthStatus.DEGRADED),
    "northd.missing": (northds(ACTIVE, STANDBY, STOPPED), HealthStatus.DEGRADED),
    "northd.unknown": (northds(ACTIVE, STANDBY, NOT_ASKED), HealthStatus.DEGRADED),
    "northd.hangs": (hung_northd(), HealthStatus.DEGRADED),
    "northd.behind": (healthy(nb_cfg=13, northd_silent_s=16.0), HealthStatus.DEGRADED),
    "controller.none": (controller(holder=""), HealthStatus.DEGRADED),
    "controller.unknown": (controller(holder=None), HealthStatus.DEGRADED),
    "controller.fence": (controller(nb_epoch=6), HealthStatus.DEGRADED),
    "controller.silent": (controller(confirmed_age_s=CONFIRM_STALE_S + 1), HealthStatus.DEGRADED),
    "controller.behind": (controller(nb_revision=3), HealthStatus.DEGRADED),
    "chassis.dead": (replace(with_bfd(**DEAD_G1), routers=(router(active="g2"),)), HealthStatus.DEGRADED),
    "chassis.unregistered": (chassis("n2", registered=False), HealthStatus.DEGRADED),
    "chassis.unknown": (chassis("n2", registered=None), HealthStatus.DEGRADED),
    "chassis.agent_silent": (chassis("n2", heartbeat_age_s=HEARTBEAT_STALE_S + 1), HealthStatus.DEGRADED),
    "chassis.agent_unknown": (chassis("n2", heartbeat_age_s=None), HealthStatus.DEGRADED),
    "chassis.lagging": (chassis("n2", nb_cfg=11), HealthStatus.DEGRADED),
    "chassis.daemon_dead": (chassis("n2", dead_daemons=("ovs-vswitchd",)), HealthStatus.DEGRADED),
    "chassis.disconnected": (chassis("n2", connected=False), HealthStatus.DEGRADED),
    "chassis.undeclared": (chassis("n2", declared=False), HealthStatus.DEGRADED),
    "bfd.down": (with_bfd(g1_n1=False), HealthStatus.DEGRADED),
    "bfd.unknown": (with_bfd(g1_g2=None, g2_g1=None), HealthStatus.DEGRADED),
    "router.not_forwarding": (without_uplink("g1"), HealthStatus.DOWN),
    "router.no_gateway": (healthy(routers=(router(active=""),)), HealthStatus.DOWN),
    "router.unknown": (healthy(routers=(router(active=None),)), HealthStatus.DEGRADED),
    "router.moved": (healthy(routers=(router(active="g2"),)), HealthStatus.DEGRADED),
    "router.last_gateway": (with_bfd(g1_g2=False, n1_g2=False, g2_g1=False, g2_n1=False), HealthStatus.DEGRADED),
    "router.drained_standby": (healthy(drained=frozenset({"g2"})), HealthStatus.DEGRADED),
    "gateway.bad": (healthy(fitness=(BAD_GATEWAY,)), HealthStatus.DEGRADED),
    "gateway.held_down": (healthy(fitness=(HELD_GATEWAY,)), HealthStatus.DEGRADED),
    "gateway.needs_central": (
        healthy(autonomy=(Autonomy(name="g1", works_alone=False, why="its relay holds nothing"),)),
        HealthStatus.DEGRADED,
    ),
    "gateway.on_copy": (healthy(autonomy=(Autonomy(name="g1", works_alone=True, path="copy"),)), HealthStatus.DEGRADED),
    "gateway.apart": (healthy(apart=frozenset({"partition g1 g2"})), HealthStatus.DEGRADED),
    "certificate.unusable": (certificate(0, serial="", trouble="no such file"), HealthStatus.DEGRADED),
    "certificate.ended": (certificate(-1), HealthStatus.DEGRADED),
    "certificate.ending": (certificate(59), HealthStatus.DEGRADED),
    "certificate.other_host": (certificate(300, host="n1"), HealthStatus.DEGRADED),
    "foreign_router.disputed": (
        healthy(problems=(Problem("ForeignRouter/edge", "should be on g2"),)),
        HealthStatus.DEGRADED,
    ),
    "problem": (healthy(problems=(Problem("Router/r1", "its name is taken"),)), HealthStatus.DEGRADED),
}
