"""Security group rules in manifests: each mistake is reported once, with its line and a hint."""

import jsonschema
import pytest
import yaml
from tests.core.model.documents_support import problems_of

from ovenbird.model.manifests.documents import parse_documents, render_documents, spec_to_json
from ovenbird.model.manifests.schema import json_schema
from ovenbird.model.objects.kinds import Spec

RULES = """\
kind: SecurityGroup
name: web
spec:
  in:
  - protocol: tcp
    ports:
    - 80
    - 8000-8100
    from:
    - 10.0.0.0/8
    - fe80::/10
  - from_groups:
    - web
  out:
  - protocol: icmp
    to_groups:
    - db
"""


def test_rules_round_trip() -> None:
    assert render_documents(parse_documents(RULES)).strip() == RULES.strip()


SCHEMA = jsonschema.Draft202012Validator(json_schema())


def read(spec: str, kind: str = "SecurityGroup") -> Spec:
    """Parse a spec, and check that the JSON Schema accepts it and that it survives printing and storing."""
    text = f"{{kind: {kind}, name: g, spec: {spec}}}"
    SCHEMA.validate(yaml.safe_load(text))
    (document,) = parse_documents(text)
    assert parse_documents(render_documents([document]))[0].spec == document.spec
    assert type(document.spec).model_validate_json(stored(document.spec)) == document.spec
    return document.spec


def stored(spec: Spec) -> str:
    return spec.model_dump_json(exclude_none=True)


@pytest.mark.parametrize(
    ("given", "meant"),
    [
        ("TCP", "tcp"),
        ("6", "tcp"),
        ('"17"', "udp"),
        ("112", "vrrp"),
        ("Gre", "gre"),
        ("1", "icmpv4"),
        ("ICMPv6", "icmpv6"),
        ("ipv6-icmp", "icmpv6"),
        ("253", "253"),
    ],
)
def test_protocol_is_read_by_name_or_number(given: str, meant: str) -> None:
    assert spec_to_json(read(f"{{in: [{{protocol: {given}}}]}}")) == {"in": [{"protocol": meant}]}


def test_only_out_none_changes_the_stored_format() -> None:
    assert stored(read("{in: none}")) == '{"in":[],"out":[],"log_dropped":false}'
    assert stored(read("{out: none}")) == '{"in":[],"out":"none","log_dropped":false}'
    assert stored(read("{out: [{protocol: 6}]}")) == (
        '{"in":[],"out":[{"protocol":"tcp","ports":[],"types":[],"to":[],"to_groups":[],"log":false}],'
        '"log_dropped":false}'
    )
    assert '"security_groups":[]' in stored(read("{network: n, security_groups: none}", "Port"))


@pytest.mark.parametrize("nothing", ["", '""', "None", "null"])
def test_missing_template_value_is_not_an_empty_list(nothing: str) -> None:
    for spec in ("{in: [{from: %s}]}", "{in: [{protocol: tcp, ports: %s}]}", "{out: %s}"):
        assert problems_of(f"{{kind: SecurityGroup, name: g, spec: {spec % nothing}}}")
    assert problems_of(f"{{kind: Network, name: n, spec: {{cidr: 10.0.0.0/24, security_groups: {nothing}}}}}")


MISTAKES = [
    ("in", "{protocol: icmp, ports: [8]}", 'ports applies only to protocol "tcp", "udp" or "sctp", not "icmp"', ""),
    ("in", "{ports: [80]}", "ports requires protocol in the same rule", ""),
    ("in", "{protocol: tcp, types: [echo-request]}", 'types applies only to protocol "icmp", not "tcp"', ""),
    ("in", "{protocol: icmp, types: [ping]}", "must be 'echo-request', 'echo-reply'", ""),
    ("in", "{protocol: tcp, ports: [90-80]}", "90-80 ends before it starts; write 80-90", ""),
    ("in", "{protocol: tcp, ports: [0-80]}", "0-80: port numbers must be between 1 and 65535", ""),
    ("in", "{protocol: tcp, ports: [http]}", "'http' is not a port number or a port range", ""),
    ("in", "{protocol: ssh}", "'ssh' is not an IP protocol; write a number from 1 to 255, or one of any, icmp", ""),
    ("in", "{protocol: }", "is not an IP protocol", ""),
    ("in", "{protocol: true}", "is not an IP protocol", ""),
    ("in", "{protocol: 0}", "for all protocols, write any", ""),
    ("in", "{protocol: -1}", "for all protocols, write any", ""),
    ("in", "{protocol: 256}", "must be between 1 and 255", ""),
    ("in", "{protocol: 44}", "IPv6 extension header", ""),
    ("in", "{to: [10.0.0.0/8]}", "unknown field 'to'", "rules under 'in' use 'from'"),
    ("out", "{from_groups: [web]}", "unknown field 'from_groups'", "rules under 'out' use 'to'"),
    ("in", "{from: [10.0.0.1/8]}", "the network address is 10.0.0.0/8", ""),
    ("out", "{to: ['fe80::1/10']}", "the network address is fe80::/10", ""),
    ("out", "{to: [db]}", "to name a security group, use 'from_groups' or 'to_groups'", ""),
    ("out", "{to: [10.0.0.0/33]}", "the prefix length must be a number from 0 to 32", ""),
    ("in", "{action: drop}", "unknown field 'action'", "all other traffic is dropped"),
    ("ingress", "{}", "unknown field 'ingress'", "'in'"),
]


@pytest.mark.parametrize(("way", "rule", "message", "hint"), MISTAKES, ids=[rule for _, rule, _, _ in MISTAKES])
def test_invalid_rule_is_explained(way: str, rule: str, message: str, hint: str) -> None:
    (problem,) = problems_of(f"kind: SecurityGroup\nname: g\nspec:\n  {way}:\n    - {rule}\n")
    assert message in problem.message
    assert hint in problem.hint
    assert problem.line == (4 if way == "ingress" else 5)


def test_all_invalid_rules_are_reported_at_once() -> None:
    text = "".join(
        f"---\nkind: SecurityGroup\nname: g{at}\nspec: {{{way}: [{rule}]}}\n"
        for at, (way, rule, _, _) in enumerate(MISTAKES)
    )
    assert {problem.name for problem in problems_of(text)} == {f"g{at}" for at in range(len(MISTAKES))}
