"""A router with two external networks has a gateway for each, and packets leave through the right one."""

import json
from collections.abc import Iterator

import pytest
from tests.lab.cluster.site import OUTSIDE, OUTSIDE_VLAN, SPACING_MS, VLAN, RunningCluster, ping
from tests.waiting import eventually_sync

from ovenbird_lab.drill.load.load import Load, Stream
from ovenbird_lab.drill.record.outage import largest

pytestmark = pytest.mark.lab

FAR_CLIENT, FLOATING = "203.0.113.1", "10.101.0.50"
MAIN = {"network": "public"}
FURTHER = {"network": "tenant-uplink", "address": "10.101.0.40"}
BEHIND = """\
{kind: Network, name: two-ways, spec: {cidr: 192.168.9.0/24, router: r2}}
---
{kind: Port, name: vm8, spec: {network: two-ways}}
---
{kind: Port, name: vm9, spec: {network: two-ways}}
"""
INWARD = f"{{kind: FloatingIP, name: inward, spec: {{network: tenant-uplink, port: vm9, address: {FLOATING}}}}}"
PLACES = {"vm8": "n1", "vm9": "n2"}
CLEANUP = [("FloatingIP", "inward"), ("Port", "vm8"), ("Port", "vm9"), ("Network", "two-ways")]


def router(site: RunningCluster, *further: dict[str, str]) -> None:
    spec = {"external": MAIN, "further": list(further), "gateways": {"failback_delay_s": 5}}
    site.apply(json.dumps({"kind": "Router", "name": "r2", "spec": spec}))


@pytest.fixture
def two_ways(site: RunningCluster) -> Iterator[RunningCluster]:
    """The cluster with workloads behind r2, which has one external network, and with a remote client."""
    site.apply(BEHIND)
    for port, node in PLACES.items():
        spec = {"type": "namespace", "address": "static"}
        site.api.post("/v1/attachments", {"port": port, "node": node, "spec": spec})
    site.outside.run(["ip", "addr", "add", f"{FAR_CLIENT}/32", "dev", "lo"]).checked()
    try:
        yield site
    finally:
        site.outside.run(["ip", "addr", "del", f"{FAR_CLIENT}/32", "dev", "lo"])
        for port in PLACES:
            site.api.delete(f"/v1/attachments/{port}")
        there = {(item["kind"], item["name"]) for item in site.api.get("/v1/objects")["objects"]}
        site.delete(*(key for key in CLEANUP if key in there))
        router(site)
        site.settled()


def first_port_rows(site: RunningCluster) -> list[object]:
    """Return all NB rows of the original gateway port."""
    return [
        site.nb(
            "Logical_Router_Port", "_uuid", "name", "mac", "networks", "ha_chassis_group", where=["name=r2_public"]
        ),
        site.nb("HA_Chassis_Group", "_uuid", "name", "ha_chassis", where=["name=r2"]),
        site.nb(
            "NAT",
            "_uuid",
            "external_ip",
            "logical_ip",
            where=["logical_ip=192.168.9.0/24", f"external_ip={own(site)[0]}"],
        ),
    ]


def own(site: RunningCluster) -> list[str]:
    assigned = site.api.get("/v1/objects/Router/r2")["assigned"]
    return [assigned["address"], *assigned.get("others", ())]


@pytest.mark.ci
def test_second_external_network_is_added_and_removed_without_affecting_the_first(two_ways: RunningCluster) -> None:
    site = two_ways
    vm8, vm9 = (site.lab.node(node).workload(port) for port, node in PLACES.items())
    eventually_sync(lambda: ping(vm8, OUTSIDE), within_s=20)
    eventually_sync(lambda: ping(vm9, OUTSIDE), within_s=20)
    before = first_port_rows(site)
    stream = Stream(name="snat", node="n1", workload="vm8", target=OUTSIDE)
    with Load(site.lab, [stream], interval_ms=SPACING_MS) as load:
        assert load.wait_flowing(timeout_s=60) == ()
        router(site, FURTHER)
        site.apply(INWARD)
        eventually_sync(lambda: site.bound_to("cr-r2_tenant-uplink"), within_s=10)
        eventually_sync(lambda: ping(vm8, OUTSIDE_VLAN), within_s=20)
        record = load.stop()[0][0]
    gap = largest(record, record.sent[0][1], record.received[-1][1])
    print("gap_ms", gap.ms)  # noqa: T201 - `pytest -rP` shows it
    assert gap.ms < 1000
    assert first_port_rows(site) == before, "the gateway port that is in use is not touched"

    # Each gateway port has its own HA chassis group, and moves independently.
    other = next(name for name in ("g1", "g2") if name != site.bound_to("cr-r2_public"))
    # A gateway that was unhealthy in an earlier test refuses moves until its hold-down ends.
    move = ("gateway", "move", "r2_tenant-uplink", "--to", other, "--wait")
    eventually_sync(lambda: site.cli(*move).status == 0, within_s=90, every_s=1)
    eventually_sync(lambda: site.bound_to("cr-r2_tenant-uplink") == other, within_s=10)
    assert site.bound_to("cr-r2_public") != other

    with site.capture("outside", "eth0", "icmp or (vlan and icmp)") as seen:
        # Outbound traffic is translated to the address of the gateway port that it leaves through.
        eventually_sync(lambda: ping(vm8, OUTSIDE_VLAN), within_s=10)
        eventually_sync(lambda: ping(vm8, OUTSIDE), within_s=10)
        eventually_sync(lambda: seen.matching(rf"{own(site)[1]} > {OUTSIDE_VLAN}: ICMP echo request"), within_s=5)
        eventually_sync(lambda: seen.matching(rf"{own(site)[0]} > {OUTSIDE}: ICMP echo request"), within_s=5)
        # Inbound, from the network itself and from a remote client: the reply leaves where the request came in.
        eventually_sync(lambda: ping(site.outside, FLOATING, options=["-I", OUTSIDE_VLAN]), within_s=10)
        eventually_sync(lambda: ping(site.outside, FLOATING, options=["-I", FAR_CLIENT]), within_s=10)
        answer = rf"{FLOATING} > {FAR_CLIENT}: ICMP echo reply"
        eventually_sync(lambda: seen.matching(answer), within_s=5)
    assert all(f"vlan {VLAN}," in line for line in seen.matching(answer))
    assert not seen.matching(r"192\.168\.9\.")

    # Removing the second network deletes its rows and nothing else.
    site.delete(("FloatingIP", "inward"))
    router(site)
    eventually_sync(
        lambda: not site.sb("Port_Binding", "logical_port", where=["logical_port=cr-r2_tenant-uplink"]), within_s=10
    )
    assert first_port_rows(site) == before
    eventually_sync(lambda: ping(vm8, OUTSIDE), within_s=10)
