"""The output of status, wait and apply in a real cluster, while it is healthy and while a gateway is down."""

import re

import pytest
from tests.interfaces.command import Done, ovenbird
from tests.lab.labs import GATEWAY_PAIR, await_healthy, or_skip
from tests.waiting import eventually_sync

from ovenbird_lab.lab.faults import DiskFull

pytestmark = [pytest.mark.lab, pytest.mark.topology(GATEWAY_PAIR)]

NETWORKS = """\
kind: ExternalNetwork
name: public
spec: {physnet: ext, cidr: 172.16.0.0/24, gateway: 172.16.0.254, pool: [172.16.0.100-172.16.0.199]}
---
kind: Router
name: r1
spec: {external: {network: public}}
---
kind: Network
name: blue
spec: {cidr: 192.168.1.0/24, router: r1}
---
kind: Port
name: vm1
spec: {network: blue}
"""


def test_lost_gateway_is_reported_until_it_returns(lab):
    [server] = lab.central_sockets()

    def run(*args: str, given: str = "") -> Done:
        return ovenbird(*args, server=server, given=given)

    def rules() -> set[str]:
        return {f"{reason['rule']} {reason['subject']}" for reason in run("status", "-o", "json").json["reasons"]}

    applied = run("apply", "-f", "-", "--wait", "-o", "json", given=NETWORKS)
    assert (applied.status, applied.json["realised"]["state"]) == (0, "done"), applied
    attached = run("port", "attach", "vm1", "--node", "n1", "--wait", "-o", "json")
    assert attached.json["status"]["state"] == "attached"

    healthy = eventually_sync(lambda: (one := run("status", "-o", "json")).status == 0 and one.json, within_s=30)
    [router] = healthy["routers"]
    wanted, standby = (gateway["chassis"] for gateway in router["gateways"])
    assert (router["active"], {gateway["alive"] for gateway in router["gateways"]}) == (wanted, {True})
    assert {"host": wanted, "peer": "n1", "up": True}.items() <= {
        key: value
        for one in healthy["bfd"]
        if (one["host"], one["peer"]) == (wanted, "n1")
        for key, value in one.items()
    }.items()

    assert run("gateway", "drain", standby).status == 0
    eventually_sync(lambda: "router.drained_standby r1" in rules(), within_s=10)
    assert "gateway.drained" in run("check").out
    assert run("gateway", "undrain", standby).status == 0
    eventually_sync(lambda: rules() == set(), within_s=10)

    lab.power_off(wanted)
    # Its peers detect the failure by BFD long before its agent misses a heartbeat.
    eventually_sync(lambda: f"chassis.dead {wanted}" in rules(), within_s=5)
    expected = {"router.last_gateway r1", f"bfd.down {min(wanted, 'n1')}-{max(wanted, 'n1')}"}
    # The move itself is reported only until the controller has followed the failover, which may be immediate.
    eventually_sync(lambda: expected <= rules(), within_s=20)
    degraded = run("status", "-o", "json")
    assert (degraded.status, degraded.json["verdict"]) == (4, "degraded")
    assert degraded.json["routers"][0]["active"] == standby
    late = run("wait", "--timeout", "1")
    assert late.status == 75
    assert wanted in late.err
    assert standby not in late.err

    lab.power_on(wanted)
    again = eventually_sync(lambda: (one := run("status", "-o", "json")).status == 0 and one.json, within_s=60)
    assert again["routers"][0]["active"] in (wanted, standby), (
        "failback follows the router's policy, and the test does not wait for it"
    )
    assert run("wait", "--timeout", "20").status == 0


def test_full_disk_is_named_as_the_cause_of_the_lost_quorum(lab):
    def first_diagnosis() -> dict:
        status = ovenbird("status", "-o", "json", server=lab.central_sockets()[0]).json
        assert status["verdict"] == "down"
        return status["matters"][0]

    fault = or_skip(DiskFull(lab=lab, node="c1"))
    fault.inject()
    found = eventually_sync(first_diagnosis, within_s=20, every_s=0.5)
    assert re.fullmatch(r"the agent on c1 is not running .* is full or not writable, so .* no quorum", found["title"])
    assert all(re.match(r"On c1, free space in /var/lib/\w+ \(\d+ MiB needed\)", step) for step in found["steps"])
    assert found["steps"]
    fault.heal()
    await_healthy(lab)
