"""`lab up` builds its cluster with `init` and `join`, and finishes that after an interruption."""

import subprocess
import sys
from pathlib import Path

import pytest
from tests.lab.labs import unique_name
from tests.waiting import eventually_sync

from ovenbird.client.client import Client
from ovenbird_lab.lab.joining import is_member
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.readiness import wait_ready
from ovenbird_lab.lab.spec import from_yaml
from ovenbird_lab.lab.state import StateFile

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

LAB_FILE = """
timers: conservative
underlay_mtu: 1600
nodes:
  - {name: c1, roles: [central]}
  - {name: g1, roles: [gateway], zone: a, weight: 3}
"""
CREATE = """
import sys
from pathlib import Path
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.spec import from_yaml
Lab.create(from_yaml(sys.argv[2], name=sys.argv[1]), root=Path(sys.argv[3]))
"""


def declared(lab: Lab) -> tuple[object, ...]:
    """Wait until the lab is healthy, and return the settings that `init` and `join` alone do not all declare."""
    wait_ready(lab, timeout_s=60, progress=lambda _line: None)
    api = Client(lab.central_sockets())
    cluster, host = (api.get(f"/v1/objects/{key}")["spec"] for key in (f"Cluster/{lab.name}", "Host/g1"))
    return cluster["timers"], cluster["underlay_mtu"], host["zone"], host["weight"]


def test_interrupted_up_is_finished_and_a_node_with_a_new_disk_joins_again(root: Path) -> None:
    name = unique_name()

    def has_joined(node: str) -> bool:
        state = StateFile(name, root=root).read()
        return state is not None and bool(state.joining) and is_member(Lab.open(name, root=root).node(node))

    for node in ("c1", "g1"):
        with subprocess.Popen([sys.executable, "-c", CREATE, name, LAB_FILE, str(root)]) as creator:
            try:
                eventually_sync(lambda: has_joined(node) or creator.poll(), within_s=60, every_s=0.01)  # noqa: B023
                assert creator.poll() is None, "`lab up` has failed"
            finally:
                creator.kill()
    lab = Lab.create(from_yaml(LAB_FILE, name=name), root=root)
    assert declared(lab) == ("conservative", 1600, "a", 3)
    gateway = lab.node("g1")
    assert not gateway.path("/etc/ovenbird/cluster.yaml").exists()

    certificate = gateway.disk("/etc/ovenbird/tls/host.pem").read_text()
    lab.power_off("g1")
    lab.up()
    assert gateway.disk("/etc/ovenbird/tls/host.pem").read_text() == certificate, "a reboot is not a join"

    lab.power_off("g1")
    lab.replace_disk("g1")
    lab.up()
    assert declared(lab) == ("conservative", 1600, "a", 3)
