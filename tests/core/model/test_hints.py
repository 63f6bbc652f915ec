"""A hint that is followed gives valid input with the intended meaning."""

import re

import pytest
from tests.core.model.documents_support import problems_of
from tests.core.model.spellings_support import BALANCER, LIMIT, PORT, ROUTE, RULE, TCP, manifest, read

CHECK = BALANCER % "health_check: {%s}"
OUT = "SecurityGroup {out: [{%s}]}"
TARGETS = "LoadBalancer {network: e, ports: [{port: 80, targets: [%s]}]}"
POOL = "ExternalNetwork {physnet: p, cidr: 10.0.0.0/24, pool: [%s]}"
_SUGGESTION = re.compile(r"""(?:write|e\.g\.|in quotes:) (\{.*\}|\[.*\]|\w+: \w+|[^\s,]+)|try '(.*?)'""")


def advice(short: str) -> str:
    return " ".join(f"{each.message} {each.hint}" for each in problems_of(manifest(short)))


def followed(template: str, typed: str) -> str:
    """Return the input with the typed text replaced as the first suggestion says."""
    text = advice(template % typed)
    if field := re.search(r"did you mean '(\w+)'", text):
        return template % f"{field[1]}:{typed.partition(':')[2]}"
    found = _SUGGESTION.search(text)
    assert found, text
    return template % (found[1] or found[2])


@pytest.mark.parametrize(
    ("template", "typed", "meant"),
    [
        (LIMIT % "{%s}", "rate_mbit_s: 100", "rate_kbit_s: 100000"),
        (LIMIT % "{%s}", "rate_gbps: 2.5", "rate_kbit_s: 2500000"),
        (LIMIT % "{%s}", "rate_bit_s: 64000", "rate_kbit_s: 64"),
        (LIMIT % "{%s}", "rate: 100Mbit", "rate_kbit_s: 100000"),
        (LIMIT % "{%s}", "max_kbps: 300", "rate_kbit_s: 300"),
        (LIMIT % "{rate_kbit_s: 5, %s}", "burst_mbit: 2", "burst_kbit: 2000"),
        (LIMIT, "100mbps", "{rate_kbit_s: 100000}"),
        (LIMIT, "100", "{rate_kbit_s: 100}"),
        (PORT % "qos: %s", "1G", "{in: 1Gbit, out: 1Gbit}"),
        (CHECK, "interval_ms: 5000", "interval_s: 5"),
        (CHECK, "intervalSeconds: 5", "interval_s: 5"),
        (CHECK, "timeout: 1m", "timeout_s: 60"),
        (CHECK, "timeout_s: 3000ms", "timeout_s: 3"),
        ("Router {gateways: {%s}}", "failback_delay_min: 5", "failback_delay_s: 300"),
        ("Cluster {%s}", "election_timer_s: 2", "election_timer_ms: 2000"),
        ("Cluster {bfd: {%s}}", "min_rx: 0.3s", "min_rx_ms: 300"),
        (RULE, "source: 10.0.0.5", "from: [10.0.0.5/32]"),
        (RULE, "source: web", "from_groups: [web]"),
        (RULE, "cidr: 10.0.0.0/8", "from: [10.0.0.0/8]"),
        (OUT, "destination: 10.0.0.0/8", "to: [10.0.0.0/8]"),
        (RULE % "protocol: tcp, %s", "port: 22", "ports: [22]"),
        (RULE % "protocol: tcp, %s", "dst_port: 22", "ports: [22]"),
        (RULE % "from: %s", "any", "[0.0.0.0/0, '::/0']"),
        (RULE % "from: %s", "10.0.0.0", "[10.0.0.0/32]"),
        (ROUTE % ("%s", "10.0.0.2"), "0.0.0.0", "0.0.0.0/0"),
        (TCP, "all", "[1-65535]"),
        (TCP, "90-80", "[80-90]"),
        (POOL, "10.0.0.128/25", "10.0.0.129-10.0.0.254"),
        ("Network {cidr: %s}", "10.0.0.5", "10.0.0.0/24"),
        ("FloatingIP {network: e, port: a, %s}", "ip: 2001:db8::5", "address6: 2001:db8::5"),
        (PORT, "security_group: web", "security_groups: [web]"),
        (PORT % "security_groups: %s", "SecurityGroup/web", "[web]"),
        (PORT % "security_groups: %s", "007", "['007']"),
        (PORT % "hosts: %s", "a" * 62 + "_b", "a" * 62),
        (TARGETS, "app:8080", "{port: app, target_port: 8080}"),
        ("Router {external: %s}", "public", "{network: public}"),
    ],
)
def test_followed_hint_has_the_intended_meaning(template: str, typed: str, meant: str) -> None:
    assert read(followed(template, typed)).spec == read(template % meant).spec


@pytest.mark.parametrize(
    ("short", "said"),
    [
        (CHECK % "timeout: 5000", "whole number of seconds"),
        (CHECK % "interval_ms: 500", "whole number of seconds"),
        (LIMIT % "{rate: 100}", "whole number of kbit/s"),
        (LIMIT % "{rate_mbyte_s: 100}", "whole number of kbit/s"),
        (RULE % "protocol: tcp, source_port: 53", "cannot match source ports"),
        (RULE % "protocol: tcp, port_range_min: 80", "FIRST-LAST"),
        (RULE % "destination: 10.0.0.0/8", "always the group's own ports"),
        (OUT % "from: 10.0.0.0/8", "always the group's own ports"),
        (OUT % "source: 10.0.0.0/8", "always the group's own ports"),
        (RULE % "not_from: 10.0.0.0/8", "every rule allows"),
        (RULE % "from_groups: 10.0.0.0/8", "not an address"),
        (TCP % "8080:80", "cannot map"),
        (PORT % "security_groups: None", "missing value"),
        ("Router {external: {network: e, disable_snat: true}}", "known:"),
        ("Router {gateway: 10.0.0.1}", "another type of value"),
        ("Router {gateways: gw1}", "zones"),
        ("Network {cidr: 10}", "must be a string"),
        ("Network {cidr: 10.0.0.0/24, router: false}", "must be a string"),
        (BALANCER % "health_check: tcp", "interval_s"),
        (TARGETS % "10.0.0.5:80", "target_port"),
    ],
)
def test_nothing_is_suggested_that_is_invalid_or_means_something_else(short: str, said: str) -> None:
    text = advice(short).replace("write {field: value}", "")
    assert said in text
    assert "did you mean" not in text
    assert not _SUGGESTION.search(text)


@pytest.mark.parametrize(
    ("short", "said"),
    [
        (TCP % "80,443", "put several values in brackets"),
        (RULE % "from: [fd00::]", 'in quotes: "fd00::"'),
        (RULE % "from: 10.0.0.5/8", "this address alone is 10.0.0.5/32"),
        (LIMIT % "10MB/s", "10Mbit for bits, or 80Mbit for that many bytes"),
        (TARGETS % "{port: 8080}", "'target_port' is the TCP or UDP port"),
    ],
)
def test_hint_names_the_cause(short: str, said: str) -> None:
    assert said in advice(short)
