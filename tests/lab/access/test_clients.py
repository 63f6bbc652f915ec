"""A client keeps its access through a CA rotation, a recovery and a failover of the virtual IP, or is told why not."""

import json
import shutil
import subprocess

import pytest
from tests.lab.access.clients_support import certify, writes
from tests.lab.databases.pacemaker_support import active
from tests.lab.hosts.join_support import OVENBIRD, asked, ovenbird
from tests.lab.labs import Topology
from tests.lab.operations import ended, newest, warnings
from tests.waiting import eventually_sync

from ovenbird_lab.lab.faults import PowerOff
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node

pytestmark = [pytest.mark.lab, pytest.mark.timeout(900), pytest.mark.destructive]

TERM = "/var/lib/ovenbird/term"
"""Lists the standbys that are in sync."""
RAFT = """
nodes:
  - {name: c1, roles: [central]}
  - {name: c2, roles: [central]}
  - {name: c3, roles: [central]}
  - {name: n1, roles: [compute]}
"""
PAIR = """
databases: active-backup
nodes:
  - {name: c1, roles: [central]}
  - {name: c2, roles: [central]}
  - {name: n1, roles: [compute]}
"""


def rules(node: Node) -> set[str]:
    return {one["rule"] for one in json.loads(ovenbird(node, "status", "-o", "json").stdout).get("reasons", ())}


@pytest.mark.topology(Topology.of(RAFT))
def test_rotation_waits_for_a_client_and_recovery_names_it(lab: Lab) -> None:
    first, machine = lab.node("c1"), lab.node("n1")
    remote = certify(first, machine, "add", "cms", "--from", machine.address)
    assert writes(machine, remote, "before")

    with first.popen([OVENBIRD, "cert", "rotate-ca"], stdout=subprocess.DEVNULL) as rotation:
        eventually_sync(lambda: "client renew cms" in warnings(first), within_s=60, every_s=1)
        assert writes(machine, remote, "with-old-files")
        eventually_sync(lambda: "cms" in json.dumps(newest(first)), within_s=60, every_s=1)
        certify(first, machine, "renew", "cms")
        assert writes(machine, remote, "with-new-files")
        assert newest(first)["state"] not in ("done", "failed")
        asked(first, "client", "confirm", "cms")
        assert ended(first)["state"] == "done"
        assert rotation.wait(60) == 0
    eventually_sync(lambda: writes(machine, remote, "after"), within_s=20)
    assert asked(first, "client", "show", "cms")["needs"] == []

    lab.power_off("c2")
    lab.power_off("c3")
    recover = [OVENBIRD, "db", "recover", "--without", "c2", "--without", "c3"]
    done = eventually_sync(lambda: (found := first.run(recover, timeout_s=120)).ok and found, within_s=60)
    assert "client confirm cms" in done.stderr
    eventually_sync(lambda: "client.restart" in rules(first), within_s=30)
    eventually_sync(lambda: writes(machine, remote, "recovered"), within_s=30)
    asked(first, "client", "confirm", "cms")
    eventually_sync(lambda: "client.restart" not in rules(first), within_s=30)


@pytest.mark.topology(Topology.of(PAIR))
@pytest.mark.skipif(shutil.which("pacemakerd") is None, reason="Pacemaker is not installed")
def test_client_follows_the_virtual_ip(lab: Lab) -> None:
    lost, machine = eventually_sync(lambda: active(lab), within_s=60, every_s=1), lab.node("n1")
    remote = certify(lab.node(lost), machine, "add", "cms", "--from", machine.address)
    assert remote == f"ssl:{lab.spec.address}:6651"
    assert writes(machine, remote, "before")
    standby = lab.node("c2" if lost == "c1" else "c1")
    eventually_sync(lambda: standby.name in lab.node(lost).path(TERM).read_text(), within_s=60)
    fault = PowerOff(lab=lab, node=lost, limit_s=300)
    fault.inject()
    eventually_sync(lambda: writes(machine, remote, "after"), within_s=60)
    fault.heal()
    survivor = lab.node(eventually_sync(lambda: active(lab), within_s=120, every_s=1))
    assert not writes(machine, f"ssl:{lab.node(lost).address}:6651", "standby")
    assert "(before)" in ovenbird(survivor, "db", "exec", "ovn-nbctl", "ls-list").stdout
    ovenbird(survivor, "client", "remove", "cms").checked()
    eventually_sync(lambda: not writes(machine, remote, "removed"), within_s=20)
