"""The predicted impact of a host failure: what fails over, what stops, and what loses its redundancy."""

from ovenbird.plan.status.observation import Bfd, Chassis, DatabaseView, Member, MemberState, RouterView, Snapshot
from ovenbird.plan.status.views.failure_impact import Impact, consequences
from ovenbird.plan.workloads.inventory import Kind, State, Workload, WorkloadInventory

CENTRALS = ("c1", "c2", "c3")


def database(*up: str, expected: tuple[str, ...] = CENTRALS, is_active_backup: bool = False) -> DatabaseView:
    """The first of the live members is the leader."""
    states = {name: MemberState.FOLLOWER for name in up} | {up[0]: MemberState.LEADER}
    members = tuple(
        Member(host=name, remote="", state=states.get(name, MemberState.UNKNOWN), sid=name) for name in expected
    )
    return DatabaseView(name="nb", members=members, is_active_backup=is_active_backup)


def impact(host: str, *views: DatabaseView, routers: tuple[RouterView, ...] = (), **more: object) -> dict[str, str]:
    gateways = {name for router in routers for name, _ in router.gateways}
    snapshot = Snapshot(
        cluster="blue",
        observer="c1",
        at_s=0,
        databases=views,
        routers=routers,
        chassis=tuple(Chassis(name=name, registered=True, heartbeat_age_s=1) for name in gateways),
        **more,  # type: ignore[arg-type]
    )
    return {each.text: each.fate.value for each in consequences(snapshot, host)}


def router(name: str, active: str, *gateways: str) -> RouterView:
    order = tuple((gateway, 100 - number) for number, gateway in enumerate(gateways))
    return RouterView(name=name, binding=f"cr-{name}", active=active, gateways=order)


def test_database_tolerates_failures_while_it_keeps_quorum():
    assert list(impact("c2", database(*CENTRALS)).values()) == ["weaker"]
    assert list(impact("c2", database("c1", "c2")).values()) == ["stops"], "c3 is already down"
    assert list(impact("c3", database("c1", "c2")).values()) == ["weaker"], "c3 is down, so nothing changes"
    five = (*CENTRALS, "c4", "c5")
    assert list(impact("c2", database(*five, expected=five)).values()) == ["goes on"]
    (only,) = impact("c1", database("c1", expected=("c1",)))
    assert "no other host has the desired state" in only


def test_standby_takes_over_only_if_it_replicates():
    both = ("c1", "c2")
    then = "nb: c2 takes over, possibly losing the changes of the last 1 s"
    assert impact("c1", database("c1", "c2", expected=both, is_active_backup=True)) == {then: "weaker"}
    assert list(impact("c1", database("c1", expected=both, is_active_backup=True)).values()) == ["stops"]
    assert list(impact("c2", database("c1", expected=both, is_active_backup=True)).values()) == ["weaker"]


def test_routers_fail_over_to_live_gateways():
    routers = (router("r1", "g1", "g1", "g2", "g3"), router("r2", "g1", "g1"), router("r3", "g2", "g2", "g1"))
    found = impact("g1", routers=routers)
    assert found == {
        "1 router: r2; no other gateway is up, so north-south traffic stops": "stops",
        "1 router left without a standby: r3": "weaker",
        "1 router: r1; g2 takes over": "goes on",
    }
    dead = (Bfd(host="g1", peer="g2", up=False), Bfd(host="g3", peer="g2", up=False))
    assert "1 router: r1; g3 takes over" in impact("g1", routers=routers[:1], bfd=dead)


def test_idle_host_has_no_impact_and_workloads_stop_with_their_host():
    assert impact("n1", database(*CENTRALS)) == {"everything: no service depends on this host": "goes on"}
    there = tuple(Workload(port=port, host="n1", kind=Kind.GUEST, state=State.ATTACHED) for port in ("vm1", "vm2"))
    lost = consequences(
        Snapshot(cluster="", observer="", at_s=0, running=WorkloadInventory(by_host={"n1": there})), "n1"
    )
    assert [(each.fate, each.text) for each in lost] == [(Impact.STOPS, "2 workloads on it: vm1, vm2")]
