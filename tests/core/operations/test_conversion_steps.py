"""Converting the service model: each step follows from the current state, so it can be interrupted at any point."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ovenbird.model.cluster import Cluster, Host, Role
from ovenbird.plan.operations.conversion import (
    RAFT,
    Conversion,
    Convert,
    Done,
    RemoveCentralRole,
    RestoreCentralRole,
    Settle,
    conversion_warnings,
    current_conversion,
    next_step,
    with_model,
)

HOSTS = ("h1", "h2", "h3")
BOTH = frozenset({Role.CENTRAL, Role.COMPUTE})


def cluster(databases: str) -> Cluster:
    hosts = tuple(Host(name=name, address=f"10.0.0.{at}", roles=BOTH) for at, name in enumerate(HOSTS, 1))
    return Cluster(name="c", hosts=hosts, databases=databases)


def changed(before: Cluster, step: object, to: str) -> Cluster:
    """Return the configuration after a step."""
    match step:
        case Convert():
            return replace(before, databases=to)
        case RemoveCentralRole(names):
            roles = {Role.COMPUTE}
        case RestoreCentralRole(names):
            roles = BOTH
    return replace(
        before,
        hosts=tuple(replace(one, roles=frozenset(roles)) if one.name in names else one for one in before.hosts),
    )


def steps(there: Cluster, change: Conversion) -> tuple[list[object], Cluster]:
    taken: list[object] = []
    while not isinstance(step := next_step(there, change, ""), Done):
        taken.append(step)
        there = changed(there, step, change.to)
        assert len(taken) < 9
    return taken, there


def test_one_host_keeps_the_databases_during_conversion():
    to_backups = Conversion(to="active-backup", at="h1", hosts=HOSTS)
    taken, there = steps(cluster("raft"), to_backups)
    assert taken == [
        RemoveCentralRole(("h3",)),
        RemoveCentralRole(("h2",)),
        Convert(),
        RestoreCentralRole(("h2", "h3")),
    ]
    taken, again = steps(there, replace(to_backups, to="raft"))
    assert taken == [RemoveCentralRole(("h2", "h3")), Convert(), RestoreCentralRole(("h2", "h3"))]
    assert again == cluster("raft")


@pytest.mark.parametrize("after", range(4))
def test_conversion_can_be_reversed_after_each_step(after: int):
    change, there = Conversion(to="active-backup", at="h1", hosts=HOSTS), cluster("raft")
    for _ in range(after):
        there = changed(there, next_step(there, change, ""), change.to)
    assert steps(there, replace(change, to="raft"))[1] == cluster("raft")


def test_conversion_waits_until_the_databases_match_the_configuration():
    change = Conversion(to="active-backup", at="h1", hosts=HOSTS)
    assert next_step(cluster("raft"), change, "nb of h2") == Settle("nb of h2")


def test_conversion_in_progress_is_read_from_its_record():
    assert current_conversion({":databases": '{"to":"raft","at":"h1","hosts":["h1"],"new":1}'}) == Conversion(
        to="raft", at="h1", hosts=("h1",)
    )
    assert current_conversion({}) is None
    (warning,) = conversion_warnings(
        {":databases": '{"to":"active-backup","at":"h1","hosts":["h1"],"address":"10.0.0.9"}'}
    )
    assert "`ovenbird db convert active-backup --address 10.0.0.9` on h1" in warning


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
