"""The source addresses of load balancer health checks, which nothing else may use."""

from tests.core.admission.admission_support import applied, ask, refused, the
from tests.core.samples import CONTEXT

from ovenbird.model.objects.kinds import Key
from ovenbird.plan.northbound.compile import compile_object
from ovenbird.plan.objects.inventory import Draft

SITE = """\
{kind: ExternalNetwork, name: public, spec: {physnet: ext, cidr: 172.16.0.0/24, cidr6: "2001:db8::/64"}}
---
{kind: Router, name: r1, spec: {external: {network: public}}}
---
{kind: Network, name: blue, spec: {cidr: 192.168.1.0/29, cidr6: "fd00:1::/64", router: r1}}
---
{kind: Network, name: green, spec: {cidr: 192.168.2.0/24, cidr6: "fd00:2::/64", router: r1}}
---
{kind: Port, name: vm1, spec: {network: blue, mac: "0a:00:00:00:00:11"}}
---
{kind: Port, name: vm2, spec: {network: green}}
"""
WEB = """\
kind: LoadBalancer
name: web
spec:
  network: public
  address6: "2001:db8::80"
  health_check: {interval_s: 5}
  ports: [{port: 80, targets: [{port: vm1}, {port: vm2}]}]
"""
WEB_KEY = Key("LoadBalancer", "web")


def test_load_balancers_share_one_source_address_per_network() -> None:
    inventory = applied(SITE, WEB, WEB.replace("name: web", "name: other").replace("::80", "::81"))
    assert the(inventory, *WEB_KEY).assigned.others == ("blue 192.168.1.3", "green 192.168.2.3")
    assert the(inventory, "LoadBalancer", "other").assigned.others == the(inventory, *WEB_KEY).assigned.others
    _, *balancers = ask(inventory, "{kind: Port, name: vm9, spec: {network: blue, address: 192.168.1.3}}").changes
    assert [change.new.assigned.others for change in balancers] == [("blue 192.168.1.4", "green 192.168.2.3")] * 2


def test_targets_are_probed_over_ipv4_and_ipv6() -> None:
    inventory = applied(SITE, WEB)
    balancer, *others = compile_object(WEB_KEY, inventory, CONTEXT)
    checks = {row.columns["vip"]: row.columns["options"] for row in others if row.table == "Load_Balancer_Health_Check"}
    assert checks.keys() == balancer.columns["vips"].keys()
    assert checks["[2001:db8::80]:80"]["interval"] == "5"
    mappings = balancer.columns["ip_port_mappings"]
    assert mappings["192.168.1.2"] == "vm1:192.168.1.3"
    assert mappings["[fd00:1::800:ff:fe00:11]"] == "vm1:[fd00:1::c0a8:103]"
    assert len(mappings) == 4


def test_moved_target_is_probed_from_its_new_network() -> None:
    inventory = applied(SITE, WEB)
    moved = ask(inventory, "{kind: Port, name: vm1, spec: {network: green}}")
    assert [str(change.key) for change in moved.changes if change.action == "update"] == ["Port/vm1", str(WEB_KEY)]
    assert isinstance(moved.view, Draft)
    there = moved.view.get(WEB_KEY)
    assert there is not None
    assert there.assigned.others == ("green 192.168.2.3",)


def test_exhausted_network_is_named() -> None:
    full = "---\n".join(f"{{kind: Port, name: p{n}, spec: {{network: blue}}}}\n" for n in range(4))
    (problem,) = refused(applied(SITE, full), WEB)
    assert "Network/blue has no free address" in problem.message
