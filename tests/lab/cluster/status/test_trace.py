"""`ovenbird trace` predicts what happens to real packets, even when a host on the path is dead."""

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from tests.lab.cluster.site import ADDRESS, DISTRIBUTED, FLOATING, OUTSIDE, R1, RunningCluster, ping
from tests.waiting import eventually_sync

from ovenbird.model.errors import Down, UserError
from ovenbird_lab.lab.faults import PowerOff
from ovenbird_lab.lab.process import Completed

pytestmark = pytest.mark.lab

GUARDED = """
kind: SecurityGroup
name: pings-from-green
spec: {in: [{protocol: icmp, from: [192.168.2.0/24]}, {protocol: tcp, ports: [8080]}]}
---
{kind: Port, name: vm3, spec: {network: blue, address: 192.168.1.13, security_groups: [pings-from-green]}}
---
{kind: Network, name: alone, spec: {cidr: 192.168.8.0/24}}
---
{kind: Port, name: nowhere, spec: {network: blue, address: 192.168.1.99}}
---
{kind: Port, name: solo, spec: {network: alone}}
"""


def traced(site: RunningCluster, source: str, target: str, tcp: int | None = None) -> dict[str, Any]:
    query = {"from": source, "to": target, "protocol": "tcp" if tcp else "", "port": str(tcp or "")}
    return site.api.get("/v1/trace", query=query, timeout_s=60)


def path(answer: dict[str, Any]) -> list[tuple[str, str]]:
    return [(hop["object"], hop["host"]) for hop in answer["hops"]]


@pytest.fixture(scope="module")
def guarded(whole: RunningCluster) -> Iterator[RunningCluster]:
    whole.apply(GUARDED)
    assert whole.cli("wait").status == 0
    yield whole
    whole.apply("{kind: Port, name: vm3, spec: {network: blue, address: 192.168.1.13}}")
    whole.delete(("Port", "solo"), ("Port", "nowhere"), ("Network", "alone"), ("SecurityGroup", "pings-from-green"))


@pytest.mark.ci
def test_outbound_trace_names_the_gateway_and_the_nat(guarded: RunningCluster) -> None:
    gateway = guarded.active("r1")
    answer = traced(guarded, "vm1", "8.8.8.8", 443)
    expected = [("Port/vm1", "n1"), ("Network/blue", "n1"), ("Router/r1", gateway), ("ExternalNetwork/public", gateway)]
    assert (answer["verdict"], path(answer)) == ("leaves", expected)
    assert answer["hops"][2]["notes"] == [f"next hop {OUTSIDE}", f"sender becomes {R1}"]
    distributed = traced(guarded, "vm3", "8.8.8.8")
    assert path(distributed)[-1] == ("ExternalNetwork/public", "n2")
    assert f"sender becomes {DISTRIBUTED}" in distributed["hops"][2]["notes"]


@pytest.mark.ci
def test_trace_agrees_with_ping_for_each_pair(guarded: RunningCluster) -> None:
    pairs = [("vm1", "vm2"), ("vm1", "vm3"), ("vm2", "vm3"), ("vm4", "vm2"), ("vm3", "vm1")]
    for source, target in pairs:
        answer = traced(guarded, source, target)
        address = FLOATING if source == "vm4" else ADDRESS[target]  # the private address is not routed externally
        arrives = answer["verdict"] == "arrives"
        ends = {"arrives": f"Port/{target}", "dropped": "Network/blue", "leaves": "ExternalNetwork/tenant-uplink"}
        eventually_sync(lambda: ping(guarded.workload(source), address) is arrives, within_s=5)  # noqa: B023
        assert path(answer)[-1][0] == ends[answer["verdict"]]


@pytest.mark.parametrize(
    ("words", "rule", "said"),
    [
        (
            ["vm1", "vm3"],
            "security_group",
            "SecurityGroup/pings-from-green allows Port/vm3 to receive icmp from 192.168.1.11",
        ),
        (["vm2", "vm3", 22], "security_group", "may receive icmp with 192.168.2.0/24; tcp 8080"),
        (["vm1", "nowhere"], "not_attached", "Port/nowhere is not attached to a host"),
        (["vm1", "192.168.2.77"], "unknown_address", "no port of Network/green has the address 192.168.2.77"),
        (["vm1", "192.168.1.77"], "unknown_address", "no port of Network/blue has the address 192.168.1.77"),
        (["solo", "8.8.8.8"], "no_router", "Network/alone has no router"),
        (["8.8.8.8", "vm1"], "no_way_in", "Port/vm1 is not reachable from an external network: it has no floating IP"),
        (["vm1", "r1", 22], "routers_own", "the address belongs to Router/r1"),
    ],
)
def test_trace_names_the_reason_for_a_drop(guarded: RunningCluster, words: list[Any], rule: str, said: str) -> None:
    answer = traced(guarded, *words)
    assert (answer["verdict"], answer["why"]["rule"]) == ("dropped", rule), answer
    assert said in answer["why"]["message"]


def test_dead_host_on_the_path_is_the_reason_for_a_drop(breakable: RunningCluster) -> None:
    PowerOff(lab=breakable.lab, node="n2").inject()

    def is_reported() -> bool:
        answer = traced(breakable, OUTSIDE, "vm2")
        assert answer["why"] and answer["why"]["rule"] == "host_dead", answer
        return path(answer)[-1] == ("Port/vm2", "n2") and "Port/vm2 is on n2, which is down" in answer["why"]["message"]

    eventually_sync(is_reported, within_s=20)


def test_read_only_user_runs_concurrent_traces_remotely(site: RunningCluster) -> None:
    desk, first = site.lab.node("n2"), site.central()

    def run(*words: str, given: str = "") -> Completed:
        own = ["env", "-u", "OVENBIRD_LAB", "XDG_CONFIG_HOME=/tmp/rita", "ovenbird"]
        return desk.run([*own, *words], stdin=given, timeout_s=60)

    added = first.run(["ovenbird", "access", "add", "rita", "--role", "read"], timeout_s=60).checked(subject="access")
    try:
        run("login", "-", given=added.stdout.split()[-1]).checked(subject="login")
        with ThreadPoolExecutor(4) as pool:
            found = list(pool.map(lambda _: run("trace", "vm1", "vm2", "-o", "json"), range(4)))
        assert [json.loads(each.stdout)["verdict"] for each in found] == ["arrives"] * 4
        assert 'ingress(dp="blue", inport="vm1")' in run("trace", "vm1", "vm2", "--raw").stdout
    finally:
        first.run(["ovenbird", "access", "remove", "rita"], timeout_s=60).checked(subject="access")


def test_unknown_endpoints_are_refused_with_a_suggestion(site: RunningCluster) -> None:
    unknown = site.cli("trace", "vm1", "vm22", "-o", "json")
    assert (unknown.status, unknown.json["error"]["hint"]) == (UserError.exit_status, "did you mean 'vm2'?")
    dropped = site.cli("trace", "vm1", "192.168.1.77")
    assert (dropped.status, "dropped here" in dropped.out) == (Down.exit_status, True)
    assert site.cli("trace", "1.1.1.1", "8.8.8.8").status == UserError.exit_status
    assert site.cli("trace", "vm1", "vm2", "--tcp", "80", "--icmp").status == UserError.exit_status
