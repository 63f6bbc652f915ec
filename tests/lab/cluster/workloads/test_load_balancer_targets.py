"""Load balancers, virtual IPs and security groups in combination, verified with real connections."""

import json
from collections.abc import Iterator, Mapping
from contextlib import ExitStack

import pytest
from tests.lab.cluster.site import RunningCluster, own_address6
from tests.lab.cluster.workloads.load_balancer_targets_support import answers, holding, serving
from tests.lab.cluster.workloads.security_groups_support import attach, talking
from tests.waiting import eventually_sync

from ovenbird_lab.lab.node import Workload

pytestmark = pytest.mark.lab

WHERE = {"app1": "n1", "app2": "n2", "caller": "n1"}
APP1, APP2, CALLER, VIP = "192.168.81.11", "192.168.81.12", "192.168.81.13", "192.168.81.50"
SHARED, SHARED6, FLOATING = "10.136.0.2", "2001:db8:136::80", "10.136.0.11"
"""SHARED is the address of the router and of the load balancers."""
CALLERS = f"""
kind: SecurityGroup
name: callers
spec:
  in: [{{from_groups: [callers]}}]
  out:
    - {{protocol: tcp, ports: [80], to: [{SHARED}/32, "{SHARED6}/128"]}}
    - {{protocol: udp, ports: [53]}}
    - {{protocol: tcp, ports: [8082], to_groups: [apps]}}
"""
DECLARED = f"""
kind: ExternalNetwork
name: island
spec: {{physnet: ext, vlan: 136, cidr: 10.136.0.0/24, cidr6: "2001:db8:136::/64"}}
---
{{kind: Router, name: island, spec: {{external: {{network: island, address: {SHARED}}}}}}}
---
kind: SecurityGroup
name: apps
spec:
  in:
    - {{protocol: tcp, ports: [8080, 8083], from_groups: [apps, callers]}}
    - {{protocol: udp, ports: [8080], from: [192.168.81.0/24, "fd00:81::/64"]}}
    - {{protocol: tcp, ports: [8081], from_groups: [callers]}}
    - {{protocol: tcp, ports: [8082, 8084], from: [10.136.0.0/24, {CALLER}/32]}}
---
{CALLERS}
---
kind: Network
name: apps
spec: {{cidr: 192.168.81.0/24, cidr6: "fd00:81::/64", router: island, security_groups: [callers]}}
---
{{kind: Port, name: app1, spec: {{network: apps, address: {APP1}, security_groups: [apps]}}}}
---
{{kind: Port, name: app2, spec: {{network: apps, address: {APP2}, security_groups: [apps]}}}}
---
{{kind: Port, name: caller, spec: {{network: apps, address: {CALLER}}}}}
---
{{kind: Port, name: app-vip, spec: {{network: apps, address: {VIP}, holders: [app1, app2]}}}}
---
{{kind: FloatingIP, name: app1, spec: {{network: island, port: app1, address: {FLOATING}}}}}
---
kind: LoadBalancer
name: apps-tcp
spec:
  network: island
  address: {SHARED}
  address6: "{SHARED6}"
  ports:
    - {{port: 80, targets: [{{port: app1, target_port: 8080}}]}}
    - {{port: 81, targets: [{{port: app1, target_port: 8081}}]}}
    - {{port: 82, targets: [{{port: app1, target_port: 8082}}]}}
---
kind: LoadBalancer
name: apps-udp
spec:
  network: island
  address: {SHARED}
  address6: "{SHARED6}"
  protocol: udp
  ports: [{{port: 53, targets: [{{port: app1, target_port: 8080}}]}}]
---
kind: LoadBalancer
name: apps-vip
spec: {{network: island, address: {SHARED}, ports: [{{port: 90, targets: [{{port: app-vip, target_port: 8080}}]}}]}}
"""
MOVING, SECONDARY, CHECKED = "192.168.1.63", "192.168.1.64", "172.16.0.183"
CHECKED_DECLARED = f"""
{{kind: Port, name: moving, spec: {{network: blue, address: {MOVING}, holders: [vm1, vm3]}}}}
---
{{kind: Port, name: secondary, spec: {{network: blue, address: {SECONDARY}, holders: [vm1]}}}}
---
kind: LoadBalancer
name: checked
spec:
  network: public
  address: {CHECKED}
  health_check: {{interval_s: 1, timeout_s: 1, failures: 1, successes: 1}}
  ports:
    - {{port: 80, targets: [{{port: moving, target_port: 8080}}]}}
    - {{port: 81, targets: [{{port: secondary, target_port: 8080}}]}}
"""


@pytest.fixture(scope="module")
def apps(whole: RunningCluster) -> Iterator[Mapping[str, Workload]]:
    site = whole
    with ExitStack() as stack:
        site.apply(DECLARED)
        stack.callback(site.cli, "delete", "-f", "-", given=DECLARED)
        for port in WHERE:
            stack.callback(site.api.delete, f"/v1/attachments/{port}")
        attach(site, WHERE)
        found = {port: site.lab.node(host).workload(port) for port, host in WHERE.items()}
        for port, place in found.items():
            stack.enter_context(serving(place, port))
        stack.enter_context(holding(found["app2"], VIP))
        yield found


@pytest.mark.ci
def test_target_reaches_itself_if_its_rules_allow_its_own_address(apps: Mapping[str, Workload]) -> None:
    own_address6(apps["app1"])
    expected = {
        f"{protocol} {address} {port}": f"app1 {address}" if is_allowed else ""
        for address in (SHARED, SHARED6)
        for protocol, port, is_allowed in (("tcp", 80, True), ("udp", 53, True), ("tcp", 81, False))
    }
    answers(apps["app1"], {**expected, f"tcp {SHARED} 82": f"app1 {SHARED}"})
    answers(apps["app2"], {f"tcp {SHARED} 90 {VIP}": f"app2 {SHARED}"})


def test_rules_see_the_translated_source_behind_a_floating_ip(apps: Mapping[str, Workload]) -> None:
    """app2's source is then the address of the load balancers, which gives it no access to their target."""
    for port, source in (("app2", SHARED), ("app1", FLOATING)):
        answers(apps[port], {f"tcp {FLOATING} 8084": f"app1 {source}", f"tcp {FLOATING} 8083": ""})


def test_out_rules_see_the_load_balancer_for_the_whole_connection(
    site: RunningCluster, apps: Mapping[str, Workload]
) -> None:
    caller = apps["caller"]
    expected = {
        f"{protocol} {address} {port}": f"app1 {source}" if is_allowed else ""
        for address, source in ((SHARED, CALLER), (SHARED6, own_address6(caller)))
        for protocol, port, is_allowed in (("tcp", 80, True), ("udp", 53, True), ("tcp", 82, False))
    }
    answers(caller, {**expected, f"tcp {APP1} 8080": ""})
    with talking(caller, SHARED, 80) as is_answered:
        assert is_answered()
        try:
            site.apply(CALLERS.replace(f"{SHARED}/32", "10.136.0.3/32"))
            eventually_sync(lambda: not is_answered(), within_s=20)
        finally:
            site.apply(CALLERS)


def test_virtual_ip_is_a_peer_in_the_groups_of_its_holders(apps: Mapping[str, Workload]) -> None:
    answers(apps["caller"], {f"tcp {VIP} 8082": f"app2 {CALLER}"})
    answers(apps["app2"], {f"tcp {APP1} 8080 {VIP}": f"app1 {VIP}", f"tcp {CALLER} 8080 {VIP}": ""})


def test_health_check_follows_the_holder_of_a_virtual_ip(site: RunningCluster) -> None:
    def is_shown(**expected: bool) -> None:
        def matches() -> bool:
            shown = site.api.get("/v1/objects/LoadBalancer/checked")["targets"]
            assert {each["port"]: each["answers"] for each in shown} == expected
            return True

        eventually_sync(matches, within_s=20)

    def warnings() -> str:
        return " ".join(each for each in site.status()["warnings"] if "LoadBalancer/checked" in each)

    vm1, vm3, source = site.workload("vm1"), site.workload("vm3"), "172.16.0.254"
    with ExitStack() as stack:
        site.apply(CHECKED_DECLARED)
        stack.callback(site.cli, "delete", "-f", "-", given=CHECKED_DECLARED)
        stack.enter_context(serving(vm1, "vm1"))
        stack.enter_context(holding(vm1, SECONDARY, announces=False))
        is_shown(moving=False, secondary=True)
        assert "Port/moving: no holder" in warnings() and "Port/secondary" not in warnings()
        with holding(vm1, MOVING):
            is_shown(moving=True, secondary=True)
            answers(site.outside, {f"tcp {CHECKED} 80": f"vm1 {source}", f"tcp {CHECKED} 81": f"vm1 {source}"})
        is_shown(moving=False, secondary=True)
        with serving(vm3, "vm3"):
            stack.enter_context(holding(vm3, MOVING))
            is_shown(moving=True, secondary=True)
            answers(site.outside, {f"tcp {CHECKED} 80": f"vm3 {source}"})
            assert not warnings()
        is_shown(moving=False, secondary=True)


def test_host_of_a_target_may_write_its_result_without_a_recompute_of_northd(site: RunningCluster) -> None:
    """SB would otherwise refuse all transactions of that host, for as long as it has a result to write."""
    sbctl = ["ovn-sbctl", "--no-leader-only", "--db=unix:/run/ovn/ovnsb_db.sock"]
    if not site.central().run([*sbctl, "--columns=chassis_name", "list", "Service_Monitor"]).ok:
        pytest.skip("before OVN 24.03, any host may write the status")

    def chassis_names() -> dict[str, str]:
        return {
            row["logical_port"]: row["chassis_name"]
            for row in site.sb("Service_Monitor", "logical_port", "chassis_name")
        }

    with ExitStack() as stack:
        site.apply(CHECKED_DECLARED)
        stack.callback(site.cli, "delete", "-f", "-", given=CHECKED_DECLARED)
        host = eventually_sync(lambda: chassis_names().get("vm1"), within_s=20)
        northd = ["ovn-appctl", "-t", "/run/ovn/ovn-northd.ctl"]
        for node in site.centrals:
            stack.callback(node.run, [*northd, "resume"])
            node.run([*northd, "pause"]).checked()
        stale = {"op": "update", "table": "Service_Monitor", "where": [], "row": {"chassis_name": ""}}
        site.central().run(
            ["ovsdb-client", "transact", "unix:/run/ovn/ovnsb_db.sock", json.dumps(["OVN_Southbound", stale])]
        ).checked()
        eventually_sync(lambda: chassis_names()["vm1"] == host, within_s=2)
