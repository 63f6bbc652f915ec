"""A CA rotation ends in a defined state when it loses its record, its key or its executor."""

import signal

import pytest
from tests.lab.access.certificates_support import KEYS
from tests.lab.hosts.join_support import asked
from tests.lab.labs import Topology
from tests.lab.operations import ended, killed, newest, refusal, remove_dead, warnings
from tests.waiting import eventually_sync

from ovenbird.pki.ca import pem_blocks
from ovenbird.pki.certificate_renewal import short_fingerprint
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(600),
    pytest.mark.topology(Topology.sized(central=3, gateways=0, computes=1)),
]


def trusted(node: Node) -> tuple[str, ...]:
    return tuple(map(short_fingerprint, pem_blocks(node.path(f"{KEYS}/ca.pem").read_text())))


def test_rotation_that_was_ended_by_force_is_reported_and_resumed(lab: Lab) -> None:
    first, late = lab.node("c1"), lab.node("n1").daemon("agent")
    late.signal(signal.SIGSTOP)
    try:
        with killed(first, "cert", "rotate-ca") as id_:
            _, new = eventually_sync(lambda: len(both := trusted(first)) == 2 and both, within_s=20)
        asked(first, "operation", "abort", id_, "--force")
    finally:
        late.signal(signal.SIGCONT)
    eventually_sync(lambda: all(len(trusted(node)) == 2 for node in lab.nodes.values()), within_s=30)
    assert "rotate-ca" in warnings(first)
    assert asked(first, "cert", "list")["rotation"]["operation"] == ""
    assert {tuple(one["trusted"]) for one in asked(first, "cert", "rotate-ca")["certificates"]} == {(new,)}


@pytest.mark.destructive
def test_another_central_host_finishes_after_the_executor_is_lost_and_removed(lab: Lab) -> None:
    first, second = lab.node("c1"), lab.node("c2")
    old = trusted(second)
    with killed(first, "cert", "rotate-ca") as id_:
        eventually_sync(lambda: newest(first)["steps"], within_s=30)
        lab.power_off("c1")
    (new,) = set(trusted(second)) - set(old)
    assert eventually_sync(lambda: refusal(second, "operation", "abort", id_), within_s=20) == "too_late"
    remove_dead(second, "c1")
    operation = ended(second)
    assert (operation["state"], operation["executor"] != "c1") == ("done", True), operation
    assert {trusted(lab.node(name)) for name in ("c2", "c3", "n1")} == {(new,)}
