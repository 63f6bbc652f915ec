"""External addresses that another machine or a second gateway answers for are detected, reported and not allocated."""

import contextlib
import json
from collections.abc import Iterator

import pytest
from tests.lab.cluster.gateways.address_conflicts_support import assigned, reasons, second_gateway
from tests.lab.cluster.site import DECLARED, DISTRIBUTED, DUAL_PUBLIC, FLOATING, R1, VLAN, RunningCluster
from tests.waiting import eventually_sync, exactly

pytestmark = pytest.mark.lab

WITHIN_S = exactly(30)
INTRUDER = "02:00:00:00:0b:ad"
BALANCED = "172.16.0.156"


@contextlib.contextmanager
def machine(site: RunningCluster, name: str, *addresses: str, tag: str = "") -> Iterator[None]:
    """Connect a machine with these addresses to the external switch."""
    commands = [
        f"ip netns add {name}",
        f"ovs-vsctl add-port br-trunk {name} {tag} -- set interface {name} type=internal 'mac=\"{INTRUDER}\"'",
        f"ip link set {name} netns {name}",
        f"ip -n {name} link set {name} up",
        *(f"ip -n {name} addr add {each} dev {name} {'nodad' if ':' in each else ''}" for each in addresses),
    ]
    try:
        site.outside.run(["sh", "-ec", "; ".join(commands)]).checked()
        yield
    finally:
        site.outside.run(["sh", "-c", f"ovs-vsctl del-port br-trunk {name}; ip netns del {name}; ip neigh flush all"])


def test_conflict_is_reported_for_every_kind_of_address(breakable: RunningCluster) -> None:
    site = breakable
    ports = [{"port": 80, "targets": [{"port": "vm1"}]}]
    spec = {"network": "public", "address": BALANCED, "ports": ports}
    site.apply(f"{DUAL_PUBLIC}---\n{json.dumps({'kind': 'LoadBalancer', 'name': 'taken', 'spec': spec})}")
    try:
        (port,) = site.nb("Logical_Router_Port", "networks", where=["name=r2_public"])
        address6 = next(each for each in port["networks"] if ":" in each)
        tagged = assigned(site, "Router", "tenant")["address"]
        expected = {
            "Router/r1": R1,
            "Router/r2": address6.partition("/")[0],
            "Router/tenant": tagged,
            "FloatingIP/on-gateway": FLOATING,
            "FloatingIP/on-host": DISTRIBUTED,
            "LoadBalancer/taken": BALANCED,
        }
        untagged = (f"{each}/24" for each in (R1, FLOATING, DISTRIBUTED, BALANCED))
        with machine(site, "bad1", *untagged, address6), machine(site, "bad2", f"{tagged}/24", tag=f"tag={VLAN}"):
            eventually_sync(lambda: len(reasons(site)) >= len(expected), within_s=WITHIN_S, every_s=0.5)
            found = reasons(site)
            assert sorted((one["rule"], one["subject"]) for one in found) == [
                ("address.conflict", each) for each in sorted(expected)
            ]
            assert all(INTRUDER in one["message"] and expected[one["subject"]] in one["message"] for one in found)
            assert site.status()["verdict"] == "degraded"
        eventually_sync(lambda: not reasons(site), within_s=WITHIN_S, every_s=0.5)
    finally:
        site.delete(("LoadBalancer", "taken"))
        site.apply(DECLARED)


def test_gateway_that_still_answers_for_a_moved_router_is_detected(breakable: RunningCluster) -> None:
    """The router has no NAT, so that OVN does not answer a plain ARP probe for it."""
    site = breakable
    site.apply("{kind: Router, name: twice, spec: {external: {network: public, address: 172.16.0.78, snat: false}}}")
    try:
        assert site.cli("wait").status == 0
        eventually_sync(lambda: site.active("twice"), within_s=10)
        successor = site.standby("twice")
        with second_gateway(site, "twice"):
            (found,) = eventually_sync(
                lambda: [one for one in reasons(site) if one["subject"] == "Router/twice"],
                within_s=WITHIN_S,
                every_s=0.5,
            )
            assert found["rule"] == "address.duplicate_gateway"
            assert successor in found["message"]
            # The stale gateway's replies must not redirect the switch to it permanently.
            mac = assigned(site, "Router", "twice")["mac"]
            eventually_sync(lambda: site.fdb(mac) == f"x-{successor}", within_s=5)
        eventually_sync(lambda: not reasons(site), within_s=WITHIN_S, every_s=0.5)
    finally:
        site.delete(("Router", "twice"))


@pytest.mark.ci
def test_address_of_another_machine_is_not_allocated_unless_declared_explicitly(site: RunningCluster) -> None:
    declared = """
{kind: ExternalNetwork, name: shared, spec: {physnet: ext, vlan: 77, cidr: 172.18.0.0/24}}
---
{kind: Router, name: careful, spec: {external: {network: shared}}}
---
{kind: Router, name: insistent, spec: {external: {network: shared, address: 172.18.0.2}}}
"""
    # More addresses than the first survey covers.
    with machine(site, "bad3", *(f"172.18.0.{number}/24" for number in range(1, 41)), tag="tag=77"):
        answer = site.apply(declared)
        try:
            assert assigned(site, "Router", "careful")["address"] == "172.18.0.41"
            assert assigned(site, "Router", "insistent")["address"] == "172.18.0.2"
            assert [one["name"] for one in answer["warnings"] if "172.18.0.1," in one["message"]] == ["shared"]
        finally:
            site.delete(("Router", "careful"), ("Router", "insistent"), ("ExternalNetwork", "shared"))
    site.settled()
