"""`ovenbird check connectivity` sends real packets for every workload, explains drops, and leaves no state behind."""

from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from tests.lab.cluster.site import ADDRESS, DISTRIBUTED, FLOATING, HOME, OUTSIDE, OUTSIDE_VLAN, RunningCluster
from tests.lab.listening import serving, udp_sink
from tests.waiting import eventually_sync, stays_true

from ovenbird.model.errors import Degraded, UserError
from ovenbird_lab.drill.load.testbed import attach
from ovenbird_lab.lab.faults import Stop

pytestmark = pytest.mark.lab

MTU = 1442
"""What Geneve leaves of an MTU of 1500."""


def check(site: RunningCluster, *ports: str) -> dict[tuple[str, str], dict[str, Any]]:
    answer = site.api.post("/v1/connectivity", {"ports": list(ports)}, timeout_s=120)
    return {(ping["from"], ping["to"]): ping for ping in answer["pings"]}


@pytest.mark.ci
def test_every_workload_pings_its_networks_and_the_upstream_router_at_full_size(site: RunningCluster) -> None:
    planned = site.cli("check", "connectivity", "--list", "-o", "json").json["pings"]
    done = site.cli("check", "connectivity", "-o", "json")
    pings = done.json["pings"]
    assert (done.status, {ping["state"] for ping in pings}) == (0, {"answered"}), done
    assert [ping | {"state": None} for ping in pings] == planned
    seen = {(ping["about"], ping["from"], ping["host"], ping["to"], ping["bytes"]) for ping in pings}
    assert seen >= {
        ("network", "Port/vm1", "n1", f"Port/vm3 ({ADDRESS['vm3']})", MTU),
        ("router", "Port/vm1", "n1", f"Port/vm2 ({ADDRESS['vm2']})", MTU),
        ("floating IP", "Port/vm1", "n1", f"FloatingIP/on-host ({DISTRIBUTED})", MTU),
        ("floating IP", "Port/vm3", "n2", f"FloatingIP/on-gateway ({FLOATING})", MTU),
        ("outside", "Port/vm4", "n1", OUTSIDE_VLAN, MTU),
        *(("outside", f"Port/{port}", HOME[port], OUTSIDE, MTU) for port in ("vm1", "vm2", "vm3")),
    }
    # No state is left behind.
    assert not site.ovenbird_rows("Request", "key")
    eventually_sync(lambda: not any("echoes" in site.facts(host) for host in set(HOME.values())), within_s=10)


def test_workload_that_its_host_is_still_attaching_is_tested(site: RunningCluster) -> None:
    site.apply("kind: Port\nname: newest\nspec: {network: blue}\n")
    try:
        attach(site.api, "newest", "n1")
        assert {ping["state"] for ping in check(site, "newest").values()} == {"answered"}
    finally:
        site.cli("port", "detach", "newest")
        site.delete(("Port", "newest"))


def test_check_waits_for_the_attachment_of_its_destination_but_not_for_an_unrelated_one(site: RunningCluster) -> None:
    def attached(**probe: Any) -> int:
        return site.api.post("/v1/connectivity", {"ports": ["vm1"], "dry_run": True, **probe})["attached"]

    before, delay = attached(), Stop(lab=site.lab, node="n2", daemon="agent")
    site.apply("kind: Port\nname: newest\nspec: {network: blue}\n")
    try:
        with ThreadPoolExecutor() as pool:
            delay.inject()
            attach(site.api, "newest", "n2")
            to_newest = pool.submit(attached, to="newest")
            assert attached() == before
            stays_true(lambda: not to_newest.done(), for_s=0.5, every_s=0.1)
            delay.heal()
        assert to_newest.result() == before + 1
    finally:
        delay.heal()
        site.cli("port", "detach", "newest")
        site.delete(("Port", "newest"))


def test_unresponsive_workload_is_distinguished_from_a_small_path_mtu(breakable: RunningCluster) -> None:
    unresponsive, narrow = breakable.workload("vm3"), breakable.lab.node("n2")
    unresponsive.run(["sysctl", "-qw", "net.ipv4.icmp_echo_ignore_all=1"], timeout_s=10).checked(subject="sysctl")
    narrow.run(["ip", "link", "set", "eth0", "mtu", "1400"], timeout_s=10).checked(subject="ip")
    try:
        pings = check(breakable, "vm1", "vm2", "vm3")
        to_vm3, to_vm2 = (pings["Port/vm1", f"Port/{port} ({ADDRESS[port]})"] for port in ("vm3", "vm2"))
        assert (to_vm3["state"], to_vm3["why"]["rule"]) == ("silent", "no_answer")
        assert "check that Port/vm3" in to_vm3["why"]["message"]
        assert to_vm2["state"] == "small"
        assert pings["Port/vm1", OUTSIDE]["state"] == "answered"
        done = breakable.cli("check", "connectivity", "vm1", "vm2")
        assert (done.status, "ONLY SMALL PACKETS" in done.out) == (Degraded.exit_status, True)
    finally:
        narrow.run(["ip", "link", "set", "eth0", "mtu", "1500"], timeout_s=10).checked(subject="ip")
        unresponsive.run(["sysctl", "-qw", "net.ipv4.icmp_echo_ignore_all=0"], timeout_s=10).checked(subject="sysctl")


def test_tcp_check_sends_a_syn_but_never_establishes_a_connection(site: RunningCluster) -> None:
    with serving(site.workload("vm2"), ADDRESS["vm2"], 8080):
        done = site.cli("check", "connectivity", "vm1", "vm2", "vm3", "--tcp", "8080", "-o", "json")
        states = {(ping["from"], ping["to"]): ping["state"] for ping in done.json["pings"]}
        assert states["Port/vm1", f"Port/vm2 ({ADDRESS['vm2']})"] == "answered"
        assert states["Port/vm1", f"Port/vm3 ({ADDRESS['vm3']})"] == "closed"
        assert states["Port/vm1", f"FloatingIP/on-gateway ({FLOATING})"] == "answered"
        assert (done.status, OUTSIDE in str(states)) == (0, False)
        shown = ["ss", "-Htn", "state", "syn-recv", "state", "established"]
        eventually_sync(lambda: site.workload("vm2").run(shown, timeout_s=10).stdout == "", within_s=5)


def test_udp_arrival_is_reported_by_the_destination_host(site: RunningCluster) -> None:
    with udp_sink(site.workload("vm2"), 5353):
        done = site.cli("check", "connectivity", "vm1", "vm2", "vm3", "--udp", "5353", "-o", "json")
    states = {(ping["from"], ping["to"]): ping["state"] for ping in done.json["pings"]}
    assert states["Port/vm1", f"Port/vm2 ({ADDRESS['vm2']})"] == "arrived"
    assert states["Port/vm1", f"FloatingIP/on-gateway ({FLOATING})"] == "arrived"
    assert states["Port/vm1", f"Port/vm3 ({ADDRESS['vm3']})"] == "closed"
    assert done.status == 0


def test_single_external_address_can_be_checked_with_any_protocol(site: RunningCluster) -> None:
    with serving(site.outside, OUTSIDE, 8080):
        for words, state in ((["--tcp", "8080"], "answered"), (["--udp", "8080"], "closed"), ([], "answered")):
            done = site.cli("check", "connectivity", "vm1", "--to", OUTSIDE, *words, "-o", "json")
            assert (done.status, [ping["state"] for ping in done.json["pings"]]) == (0, [state]), done
    # An external UDP receiver need not reply, but an unresolvable next hop is a failure.
    done = site.cli("check", "connectivity", "vm1", "--to", "9.9.9.9", "--udp", "53")
    assert (done.status, "sent; no reply" in done.out) == (0, True), done
    done = site.cli("check", "connectivity", "vm1", "--to", "172.16.0.77", "--udp", "53")
    assert (done.status, "next hop 172.16.0.77 does not answer" in done.out) == (Degraded.exit_status, True)


def test_drop_by_a_security_group_is_not_a_failure(site: RunningCluster) -> None:
    site.apply("{kind: SecurityGroup, name: closed, spec: {}}")
    site.apply(
        f"{{kind: Port, name: vm2, spec: {{network: green, address: {ADDRESS['vm2']}, security_groups: [closed]}}}}"
    )
    try:
        assert site.cli("wait").status == 0
        ping = check(site, "vm1", "vm2")["Port/vm1", f"Port/vm2 ({ADDRESS['vm2']})"]
        assert (ping["state"], ping["why"]["rule"]) == ("refused", "security_group")
        done = site.cli("check", "connectivity", "vm1", "vm2", "--udp", "53")
        assert (done.status, "blocked by a security group" in done.out) == (0, True)
    finally:
        site.apply(f"{{kind: Port, name: vm2, spec: {{network: green, address: {ADDRESS['vm2']}}}}}")
        site.delete(("SecurityGroup", "closed"))


def test_a_port_without_a_workload_cannot_ping(site: RunningCluster) -> None:
    done = site.cli("check", "connectivity", "vm9")
    assert (done.status, "Port/vm9 is not attached" in done.err) == (UserError.exit_status, True)
