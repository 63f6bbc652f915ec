"""With Ovenbird's Pacemaker configuration, at most one of two hosts is active, and the virtual IP follows it."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.hosts.pair import Pair
from tests.hosts.wires import Wires
from tests.waiting import eventually_sync

from ovenbird.plan.pacemaker.corosync import corosync_name
from ovenbird.plan.pacemaker.site import node_number

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1800)]


@pytest.fixture(scope="module")
def pair(disks: Path, wires: Wires) -> Iterator[Pair]:
    """Two hosts and their witness, running."""
    pair = Pair("bookworm", disks, wires)
    try:
        pair.create_cluster()
        yield pair
    finally:
        pair.remove()


def test_configuration_is_idempotent(pair: Pair) -> None:
    pair.await_both()
    assert pair.configure(pair.witnessed) == [False, False, False]


def test_failed_host_is_replaced_and_returns_as_standby(pair: Pair) -> None:
    active, other = pair.await_both()
    with pair.sampling() as seen:
        pair.machines[active].pull_the_plug()
        pair.await_active(other)
        pair.boot(active)
        assert pair.await_both() == (other, active)
    assert seen.most_active == 1


def test_after_a_power_failure_a_host_waits_for_the_other_one(pair: Pair) -> None:
    active, other = pair.await_both()
    for name in (active, other):
        pair.machines[name].pull_the_plug()
    with pair.sampling() as seen:
        pair.boot(other)
        eventually_sync(lambda: "Qdevice" in pair.machines[other].run("corosync-quorumtool", "-s").stdout, within_s=60)
        report = eventually_sync(lambda: pair.call(other, "return await status.query_pacemaker()"), within_s=30)
        assert not report["has_quorum"]
        assert not any(names for _, names, _ in seen.moments)
        pair.boot(active)
        pair.await_both()
    assert seen.most_active == 1


@pytest.mark.destructive
def test_two_clusters_of_the_same_name_both_fail_over_with_one_witness(pair: Pair, disks: Path, wires: Wires) -> None:
    namesake = Pair("bookworm", disks / "namesake", wires, pair.machines["witness"])
    try:
        namesake.create_cluster()
        roles = {each: each.await_both() for each in (pair, namesake)}
        for each in roles:
            name = corosync_name("pair", each.shared["key"])
            clients = each.call("witness", "return await witness.connected_clients(given['n'])", n=name)
            assert clients == {str(node_number(host.address)): host.address for host in each.hosts}
        for each, (active, _) in roles.items():
            each.machines[active].pull_the_plug()
        for each, (_, standby) in roles.items():
            each.await_active(standby)
    finally:
        namesake.remove()
