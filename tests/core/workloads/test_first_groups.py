"""The warning about running workloads that get the first security group of their network."""

import pytest
from tests.core.workloads.inventory_support import admitted, declared, running

from ovenbird.plan.workloads.warnings import newly_tracked, tracking_warnings

GROUP = "{kind: SecurityGroup, name: g, spec: {in: [{protocol: icmp}]}}"
IDLE = "{kind: Port, name: idle, spec: {network: blue}}"
GUARDED = "{kind: Port, name: other, spec: {network: blue, security_groups: [g]}}"
BALANCER = "{kind: LoadBalancer, name: lb, spec: {network: public, ports: [{port: 80, targets: [{port: web}]}]}}"
ON_PORT = "{kind: Port, name: web, spec: {network: blue, address: 192.168.1.5, security_groups: [g]}}"
ON_NETWORK = "{kind: Network, name: blue, spec: {cidr: 192.168.1.0/24, router: r1, security_groups: [g]}}"


@pytest.mark.parametrize(
    ("before", "change", "warns"),
    [
        (IDLE, ON_PORT, True),
        (IDLE, ON_NETWORK, True),
        (IDLE, GUARDED, False),
        (IDLE, GUARDED.replace("other", "idle"), False),
        (GUARDED, ON_PORT, False),
        (BALANCER, ON_NETWORK, False),
        (ON_PORT, ON_PORT, False),
    ],
)
def test_only_running_workloads_of_an_untracked_network_are_named(before: str, change: str, warns: bool):
    inventory = declared()
    for each in admitted(inventory, f"{GROUP}\n{before}").changes:
        assert each.new is not None
        inventory.put(each.new)
    found = list(tracking_warnings(newly_tracked(admitted(inventory, change), inventory), running()))
    assert [(each.name, "connections of web can" in each.message) for each in found] == [("blue", True)] * warns
