"""Security group rules in manifests: each mistake is reported once, with its line and a hint."""

from __future__ import annotations

import pytest
from tests.core.model.test_documents import problems_of

from ovenbird.model.documents import parse_documents
from ovenbird.model.rendering import render_documents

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


MISTAKES = [
    ("in", "{protocol: icmp, ports: [8]}", 'ports applies only to protocol "tcp" or "udp", not "icmp"', ""),
    ("in", "{ports: [80]}", 'ports applies only to protocol "tcp" or "udp", not "any"', ""),
    ("in", "{protocol: tcp, types: [echo-request]}", 'types applies only to protocol "icmp", not "tcp"', ""),
    ("in", "{protocol: icmp, types: [ping]}", "must be 'echo-request', 'echo-reply'", ""),
    ("in", "{protocol: tcp, ports: [90-80]}", "90-80 ends before it starts; write 80-90", ""),
    ("in", "{protocol: tcp, ports: [0-80]}", "0-80: port numbers must be between 1 and 65535", ""),
    ("in", "{protocol: tcp, ports: [http]}", "'http' is not a port number or a port range", ""),
    ("in", "{protocol: tcp, ports: 80}", "must be a list", "write [a, b]"),
    ("in", "{protocol: gre}", "must be 'any', 'tcp', 'udp' or 'icmp'", ""),
    ("in", "{to: [10.0.0.0/8]}", "unknown field 'to'", "rules under 'in' use 'from'"),
    ("out", "{from_groups: [web]}", "unknown field 'from_groups'", "rules under 'out' use 'to'"),
    ("in", "{from: [10.0.0.1/8]}", "the network address is 10.0.0.0/8", ""),
    ("in", "{from: [192.0.2.7]}", "for a single address, write 192.0.2.7/32", ""),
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
