"""`check` reports dropped fragments once, and only where the userspace datapath meets an affected object."""

import pytest
from tests.core.admission.admission_support import BASE, applied

from ovenbird.plan.diagnosis.datapath_limits import fragment_findings
from ovenbird.plan.diagnosis.topology import Severity

DUAL = '{kind: Network, name: dual, spec: {cidr: 10.6.0.0/24, cidr6: "fd00:6::/64", router: r1}}'
BALANCER = """
{kind: Port, name: target, spec: {network: blue}}
---
{kind: LoadBalancer, name: lb, spec: {network: public, protocol: %s, ports: [{port: 53, targets: [{port: target}]}]}}
"""


def group(rules: str) -> str:
    return f"{{kind: SecurityGroup, name: g, spec: {{{rules}}}}}"


@pytest.mark.parametrize(
    ("texts", "is_affected"),
    [
        ((group("in: [{protocol: udp, ports: [80]}]"),), True),
        ((group("out: [{protocol: udp, ports: [80]}]"), BALANCER % "udp"), True),
        ((group("in: [{protocol: tcp, ports: [80]}]"), BALANCER % "tcp"), False),
        ((group("in: [{protocol: udp}]"),), False),
        ((group("in: [{protocol: udp}]"), DUAL), True),
        ((group("in: [{protocol: udp, from: [10.0.0.0/8]}]"), DUAL), False),
        ((BALANCER % "udp",), True),
    ],
)
def test_one_warning_for_all_affected_objects(texts: tuple[str, ...], is_affected: bool) -> None:
    view = applied(BASE, *texts)
    assert [each.severity for each in fragment_findings(view, ["n1", "n2"])] == [Severity.WARNING] * is_affected
    assert not list(fragment_findings(view, []))
