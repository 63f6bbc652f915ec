"""The warning about a load balancer whose targets' security groups do not allow its port."""

import pytest
from tests.core.admission.admission_support import applied, ask

SITE = """\
{kind: ExternalNetwork, name: public, spec: {physnet: ext, cidr: 172.16.0.0/24}}
---
{kind: Router, name: r1, spec: {external: {network: public}}}
---
{kind: Network, name: blue, spec: {cidr: 192.168.1.0/24, router: r1, security_groups: [web]}}
---
{kind: Port, name: vm1, spec: {network: blue}}
---
{kind: Port, name: vip, spec: {network: blue, holders: [vm1]}}
"""
GROUP = "{kind: SecurityGroup, name: web, spec: {in: [%s]}}"
BALANCER = "{kind: LoadBalancer, name: lb, spec: {network: public, ports: [{port: 80, targets: [{port: %s, target_port: 8080}]}]}}"  # noqa: E501
ALLOWED = "{protocol: tcp, ports: [8080]}"


def is_warned(inventory, text):
    return any("Port/vm1 drops the connections to TCP port 8080" in str(each) for each in ask(inventory, text).warnings)


@pytest.mark.parametrize("target", ["vm1", "vip"])
@pytest.mark.parametrize(
    ("rule", "is_blocked"),
    [
        ("{protocol: tcp, ports: [80, 443]}", True),
        ("{protocol: udp, ports: [8080]}", True),
        (ALLOWED, False),
        ("{protocol: tcp, ports: ['8000-8080']}", False),
        ("{from: [10.0.0.0/8]}", False),
    ],
)
def test_new_load_balancer_is_warned_about_unless_a_rule_allows_its_target_port(target, rule, is_blocked):
    assert is_warned(applied(f"{GROUP % rule}\n---\n{SITE}"), BALANCER % target) is is_blocked


def test_change_of_a_group_that_blocks_a_target_is_warned_about():
    inventory = applied(f"{GROUP % ALLOWED}\n---\n{SITE}---\n{BALANCER % 'vm1'}")
    assert is_warned(inventory, GROUP % "{protocol: tcp, ports: [80]}")
    assert not is_warned(inventory, GROUP % "{protocol: tcp}")
