"""The cluster of the installation tutorial, on three Debian 13 machines, stays quiet for ten minutes."""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.hosts.images import root_of
from tests.hosts.manual import INSTALL, tutorial_site
from tests.lab.gateways.idle_support import LONG_S
from tests.waiting import eventually_sync

pytestmark = [pytest.mark.lab, pytest.mark.timeout(3600)]

RELEASE = "trixie"
FLOATING, CLIENT = "172.16.0.101", "198.18.0.1"
FLOATING_IP = {"kind": "FloatingIP", "name": "vm1", "spec": {"network": "public", "port": "vm1", "address": FLOATING}}


@pytest.fixture
def site(package, disks, wires):
    with tutorial_site(package, root_of(RELEASE), disks, wires) as site:
        yield site


def test_cluster_of_the_tutorial_answers_every_packet(site, wires):
    site.follow(INSTALL, "Steps")
    site.follow(INSTALL, "Verification")
    h1 = site["h1"]
    h1.do("sh", "-c", f"echo '{json.dumps(FLOATING_IP)}' | ovenbird apply --wait -f -")
    h1.do("ovenbird", "gateway", "move", "r1", "--to", "h2", "--wait")  # vm1 is then on a standby
    wires.outside("sh", "-ec", f"ip link set lo up; ip address add {CLIENT}/32 dev lo").check_returncode()
    ping = ("ping", "-n", "-q", "-W1", "-I", CLIENT, FLOATING)
    eventually_sync(lambda: wires.outside(*ping, "-c1").returncode == 0, within_s=10)
    site.await_verdict("healthy")

    def history():
        return [change["at_ms"] for change in h1.ask("gateway", "history")["changes"]]

    before, verdicts = history(), set()
    with ThreadPoolExecutor() as pool:
        pinging = pool.submit(wires.outside, *ping, "-i0.2", f"-c{5 * LONG_S}", timeout_s=2 * LONG_S)
        eventually_sync(
            lambda: verdicts.add(site.status().get("verdict")) or pinging.done(), within_s=LONG_S, every_s=3
        )
    assert f" {5 * LONG_S} received" in pinging.result().stdout
    assert (verdicts, history()) == ({"healthy"}, before)
