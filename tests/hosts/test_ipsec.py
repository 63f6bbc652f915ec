"""IPsec on Debian 12 and 13, as far as a kernel without ESP and Open vSwitch allows."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.hosts.host_network_firewall_support import join_command, refusal
from tests.hosts.images import root_with_all
from tests.hosts.ipsec_support import INSTALLED
from tests.hosts.machine import Machine, boot, reboot
from tests.hosts.wires import Wires
from tests.waiting import eventually_sync

from ovenbird.model.cluster import IpsecStage
from ovenbird.plan.ipsec.stages import USERSPACE
from ovenbird.plan.ipsec.xfrm import policy_changes, read_policies

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(1200),
    pytest.mark.skipif(Path("/sys/module/openvswitch").exists(), reason="nothing is refused on the kernel datapath"),
]
FIREWALLS = ("ufw --force enable", "systemctl start firewalld")


@pytest.fixture
def machines(disks: Path, wires: Wires, package: Path) -> Iterator[list[Machine]]:
    made = []
    for number, (release, further) in enumerate(INSTALLED.items(), 1):
        root, disk = root_with_all(release, *further), disks / f"ipsec-{number}"
        made.append(Machine(f"h{number}", 90 + number, root, disk, wires, installed=package))
    try:
        boot(*made)
        yield made
    finally:
        for machine in made:
            machine.remove()


def force_keys_stage(central: Machine) -> None:
    """Write to the database what the preflight checks refuse."""
    spec = central.ask("get", "cluster")["objects"][0]["spec"] | {"ipsec": "keys"}
    update = {
        "op": "update",
        "table": "Object",
        "where": [["kind", "==", "Cluster"]],
        "row": {"spec": json.dumps(spec)},
    }
    central.do("ovsdb-client", "transact", "unix:/run/ovenbird/db.sock", json.dumps(["Ovenbird", update]))


def authentications(machine: Machine) -> int:
    return machine.do("journalctl", "--unit=ovenbird-charon").count("established between")


def test_refusals_units_and_authentication_between_both_releases(machines: list[Machine]) -> None:
    first, second = machines
    for machine, firewall in zip(machines, FIREWALLS, strict=True):
        machine.do("sh", "-c", firewall)
        problems, commands = refusal(machine, "ovenbird", "init", "--ipsec")
        assert "UDP 6668 (IKE), ESP (IPsec)" in problems
        machine.do("sh", "-ec", "\n".join(commands), timeout_s=300)
        problems, commands = refusal(machine, "ovenbird", "init", "--ipsec")
        assert (USERSPACE in problems, "strongSwan" in problems, commands) == (True, False, [])
        machine.do("systemctl", "start", "strongswan")
    first.do("ovenbird", "init", timeout_s=300)
    second.do(*join_command(first, "h2", "--roles", "compute"), timeout_s=300)
    assert USERSPACE in first.run("ovenbird", "ipsec", "enable").stderr

    force_keys_stage(first)
    for machine in machines:
        before = eventually_sync(lambda machine=machine: authentications(machine), within_s=60, every_s=1)
        machine.do("systemctl", "restart", "ovenbird-charon")
        eventually_sync(lambda machine=machine, count=before: authentications(machine) > count, within_s=60, every_s=1)
        assert "SIGTERM" not in machine.do("journalctl", "--unit=ovenbird-charon")
    first.do("ovenbird", "ipsec", "disable")
    for machine in machines:
        states = machine.run("systemctl", "is-active", "ovenbird-charon", "strongswan").stdout
        assert states.split() == ["inactive", "active"]
        machine.do("systemctl", "mask", "--now", "ovenbird")
        machine.path("/var/lib/ovenbird/ipsec-policies").write_text(policy_changes(IpsecStage.ON))
    reboot(machines)
    for machine in machines:
        assert read_policies(machine.do("ip", "xfrm", "policy")) == {"in", "out", "fwd", "errors"}
