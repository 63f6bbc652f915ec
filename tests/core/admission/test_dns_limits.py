"""The limits of internal DNS: each only for the OVN versions and the networks that it applies to."""

import pytest
from tests.core.admission.admission_support import BASE, applied, ask

from ovenbird.model.errors import UserError
from ovenbird.plan.admission.review.concerns import Site
from ovenbird.plan.admission.review.rules import stored_concerns
from ovenbird.plan.capabilities import NB_SCHEMAS, Capabilities

OLD, BETWEEN, NEW = Capabilities("7.0.0"), Capabilities(NB_SCHEMAS["24.03"]), Capabilities(NB_SCHEMAS["25.03"])
GROUP = "{kind: SecurityGroup, name: web, spec: {in: [{protocol: tcp, ports: [80]}]}}"
DOMAIN, ROUTED, VLAN = "domain: zone.example, dns: [192.0.2.53]", "router: r1", "physnet: ext, vlan: 53"


def network(*fields: str) -> str:
    return f"{{kind: Network, name: zone, spec: {{{', '.join(('cidr: 10.53.0.0/24', *fields))}}}}}"


def port(name: str) -> str:
    return f"{{kind: Port, name: {name}, spec: {{network: zone, security_groups: [web]}}}}"


@pytest.mark.parametrize(
    ("fields", "version", "rules"),
    [
        ((ROUTED, "security_groups: [web]"), OLD, set()),
        ((DOMAIN, ROUTED), OLD, {"dns.edns"}),
        ((DOMAIN, "security_groups: [web]"), OLD, {"dns.edns"}),
        ((DOMAIN, ROUTED, "security_groups: [web]"), OLD, {"dns.edns", "dns.source_port"}),
        ((DOMAIN, ROUTED, "security_groups: [web]"), BETWEEN, {"dns.source_port"}),
        ((DOMAIN, ROUTED, "security_groups: [web]"), NEW, set()),
        ((DOMAIN, VLAN, "security_groups: [web]"), BETWEEN, {"dns.vlan", "dns.source_port"}),
        ((DOMAIN, VLAN), NEW, {"dns.vlan"}),
    ],
)
def test_apply_and_check_name_the_same_limits(fields: tuple[str, ...], version: Capabilities, rules: set[str]) -> None:
    stored = list(stored_concerns(Site(view=applied(BASE, GROUP, network(*fields), here=NEW), capabilities=version)))
    assert {each.rule for each in stored} == rules
    if "dns.source_port" in rules:
        with pytest.raises(UserError) as refused:
            ask(applied(BASE, GROUP), network(*fields), here=version)
        assert [each.message for each in refused.value.problems] == [stored[-1].message]
        return
    warnings = ask(applied(BASE, GROUP), network(*fields), here=version).warnings
    assert [each.message for each in warnings] == [each.message for each in stored]


def test_new_leak_is_refused_once_whether_the_domain_or_the_group_is_first() -> None:
    named, plain = network(DOMAIN, ROUTED), network(ROUTED)
    for before, change in (((plain, port("a")), named), ((named,), f"{port('a')}\n---\n{port('b')}")):
        with pytest.raises(UserError) as refused:
            ask(applied(BASE, GROUP, *before), change, here=BETWEEN)
        (problem,) = refused.value.problems
        assert "port 53" in problem.message
    assert not ask(applied(BASE, GROUP, named, port("a"), here=NEW), port("b"), here=BETWEEN).warnings
