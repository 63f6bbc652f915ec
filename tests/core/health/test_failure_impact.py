"""What a host's death would do is told as it would be: who takes over, what stops, and what hangs by a thread then."""

from __future__ import annotations

from ovenbird.plan.health.failure_impact import Impact, consequences
from ovenbird.plan.health.observation import Bfd, Chassis, DatabaseView, Member, MemberState, RouterView, Snapshot
from ovenbird.plan.workloads.workload_inventory import Kind, State, Workload, WorkloadInventory

CENTRALS = ("c1", "c2", "c3")


def database(*living: str, expected: tuple[str, ...] = CENTRALS, is_active_backup: bool = False) -> DatabaseView:
    """The first that lives leads."""
    states = {name: MemberState.FOLLOWER for name in living} | {living[0]: MemberState.LEADER}
    members = tuple(
        Member(host=name, remote="", state=states.get(name, MemberState.UNKNOWN), sid=name) for name in expected
    )
    return DatabaseView(name="nb", members=members, is_active_backup=is_active_backup)


def told(host: str, *views: DatabaseView, routers: tuple[RouterView, ...] = (), **more: object) -> dict[str, str]:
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


def test_a_database_outlives_as_many_as_its_majority_allows():
    assert list(told("c2", database(*CENTRALS)).values()) == ["weaker"]
    assert list(told("c2", database("c1", "c2")).values()) == ["stops"], "c3 is dead already"
    assert list(told("c3", database("c1", "c2")).values()) == ["weaker"], "it counts for nothing"
    five = (*CENTRALS, "c4", "c5")
    assert list(told("c2", database(*five, expected=five)).values()) == ["goes on"]
    (only,) = told("c1", database("c1", expected=("c1",)))
    assert "nobody else has what is declared" in only


def test_the_copy_of_two_hosts_takes_over_only_if_it_follows():
    both = ("c1", "c2")
    then = "nb: c2 takes over, perhaps without what was changed in the last 1 s"
    assert told("c1", database("c1", "c2", expected=both, is_active_backup=True)) == {then: "weaker"}
    assert list(told("c1", database("c1", expected=both, is_active_backup=True)).values()) == ["stops"]
    assert list(told("c2", database("c1", expected=both, is_active_backup=True)).values()) == ["weaker"]


def test_routers_go_to_who_lives():
    routers = (router("r1", "g1", "g1", "g2", "g3"), router("r2", "g1", "g1"), router("r3", "g2", "g2", "g1"))
    found = told("g1", routers=routers)
    assert found == {
        "1 router: r2; no other gateway lives, and what is behind is cut off from outside": "stops",
        "1 router without a standby then: r3": "weaker",
        "1 router: r1; g2 takes over": "goes on",
    }
    dead = (Bfd(host="g1", peer="g2", up=False), Bfd(host="g3", peer="g2", up=False))
    assert "1 router: r1; g3 takes over" in told("g1", routers=routers[:1], bfd=dead)


def test_who_does_nothing_is_missed_by_nobody():
    assert told("n1", database(*CENTRALS)) == {"everything: it carries nothing now": "goes on"}
    there = tuple(Workload(port=port, host="n1", kind=Kind.GUEST, state=State.ATTACHED) for port in ("vm1", "vm2"))
    lost = consequences(
        Snapshot(cluster="", observer="", at_s=0, running=WorkloadInventory(by_host={"n1": there})), "n1"
    )
    assert [(each.fate, each.text) for each in lost] == [(Impact.STOPS, "2 workloads on it: vm1, vm2")]
