"""Converting the service model: each step follows from the current state, so it can be interrupted at any point."""

from dataclasses import replace

import pytest

from ovenbird.model.cluster import Cluster, Host, Role
from ovenbird.plan.operations.conversion import (
    RAFT,
    Conversion,
    Convert,
    RemoveCentralRole,
    RestoreCentralRole,
    conversion_problems,
    next_step,
    with_central_role,
    with_model,
)
from ovenbird.plan.operations.progress import Failed, Finished, Waiting

HOSTS = ("h1", "h2", "h3")
BOTH = frozenset({Role.CENTRAL, Role.COMPUTE})


def cluster(databases: str) -> Cluster:
    hosts = tuple(Host(name=name, address=f"10.0.0.{at}", roles=BOTH) for at, name in enumerate(HOSTS, 1))
    return Cluster(name="c", hosts=hosts, databases=databases)


TO_BACKUPS = Conversion(to="active-backup", at="h1", hosts=HOSTS)


def changed(before: Cluster, step: object, change: Conversion) -> Cluster:
    """Return the configuration after a step."""
    if isinstance(step, RemoveCentralRole | RestoreCentralRole):
        return with_central_role(before, step.hosts, is_central=isinstance(step, RestoreCentralRole))
    assert step == Convert()
    return with_model(before, change.to, change.address, change.accepted_risk)


def steps(there: Cluster, change: Conversion, ends: type = Finished) -> tuple[list[object], Cluster]:
    taken: list[object] = []
    while not isinstance(step := next_step(there, change, ""), ends):
        taken.append(step)
        there = changed(there, step, change)
        assert len(taken) < 9
    return taken, there


def after_steps(count: int, change: Conversion = TO_BACKUPS) -> Cluster:
    there = cluster("raft")
    for _ in range(count):
        there = changed(there, next_step(there, change, ""), change)
    return there


def without(there: Cluster, name: str) -> Cluster:
    return replace(there, hosts=tuple(host for host in there.hosts if host.name != name))


def centrals(there: Cluster) -> list[str]:
    return [host.name for host in there.centrals]


def test_one_host_keeps_the_databases_during_conversion():
    taken, there = steps(cluster("raft"), TO_BACKUPS)
    assert taken == [
        RemoveCentralRole(("h3",)),
        RemoveCentralRole(("h2",)),
        Convert(),
        RestoreCentralRole(("h2", "h3")),
    ]
    taken, again = steps(there, replace(TO_BACKUPS, to="raft"))
    assert taken == [RemoveCentralRole(("h2", "h3")), Convert(), RestoreCentralRole(("h2", "h3"))]
    assert again == cluster("raft")


@pytest.mark.parametrize("after", range(4))
def test_conversion_can_be_reversed_after_each_step(after: int):
    assert steps(after_steps(after), replace(TO_BACKUPS, to="raft"))[1] == cluster("raft")


def test_conversion_waits_until_the_databases_match_the_configuration():
    assert isinstance(next_step(cluster("raft"), TO_BACKUPS, "nb of h2"), Waiting)


@pytest.mark.parametrize("after", range(3))
def test_removal_that_leaves_an_unsafe_pair_rolls_the_conversion_back(after: int):
    _, there = steps(without(after_steps(after), "h3"), TO_BACKUPS, ends=Failed)
    assert there == without(cluster("raft"), "h3")


def test_removal_after_the_files_were_converted_never_creates_an_unsafe_pair():
    taken, there = steps(without(after_steps(3), "h3"), TO_BACKUPS, ends=Failed)
    assert (taken, there.databases, centrals(there)) == ([], "active-backup", ["h1"])


@pytest.mark.parametrize("after", range(4))
def test_conversion_finishes_without_a_removed_host_if_that_is_safe(after: int):
    accepted = replace(TO_BACKUPS, accepted_risk="two-actives")
    _, there = steps(without(after_steps(after, accepted), "h3"), accepted)
    assert (there.databases, centrals(there)) == ("active-backup", ["h1", "h2"])


def test_removal_of_the_converting_host_gives_the_others_their_role_back():
    accepted = replace(TO_BACKUPS, accepted_risk="two-actives")
    _, there = steps(without(after_steps(1), "h1"), accepted, ends=Failed)
    assert there == without(cluster("raft"), "h1")


def test_preflight_names_every_problem():
    assert not list(conversion_problems(cluster("raft"), TO_BACKUPS))
    pair = without(cluster("raft"), "h3")
    only_central = replace(pair, hosts=tuple(replace(one, roles=frozenset({Role.CENTRAL})) for one in pair.hosts))
    assert [each.name for each in conversion_problems(only_central, TO_BACKUPS)] == ["h2", ""]
    assert len(list(conversion_problems(with_model(pair, "active-backup"), replace(TO_BACKUPS, to=RAFT)))) == 1


def test_conversion_to_raft_drops_active_backup_settings():
    backed = Cluster(
        name="blue",
        hosts=(),
        databases="active-backup",
        address="10.0.0.100",
        load_balancer=True,
        witness="10.0.0.9",
        accepted_risk="two-actives",
    )
    assert with_model(backed, RAFT) == Cluster(name="blue", hosts=())
