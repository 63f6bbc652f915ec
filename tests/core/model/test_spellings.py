"""Input as people and templates write it is read as meant, and stored in one canonical form."""

import json
from typing import Any

import pytest
from tests.core.model.documents_support import VALIDATOR, problems_of
from tests.core.model.spellings_support import BALANCER, LIMIT, PORT, ROUTE, RULE, TCP, manifest, read

from ovenbird.model.input.yaml import load
from ovenbird.model.manifests.cluster_file import parse_cluster
from ovenbird.model.manifests.documents import parse_documents, spec_to_json
from ovenbird.model.objects.kinds import KINDS


def as_json(short: str) -> Any:
    return json.loads(json.dumps(load(manifest(short), "")[0][0].value))


SAME = [
    (RULE % "protocol: ICMP, types: Echo_Request", RULE % "protocol: icmp, types: [echo-request]"),
    (BALANCER % "protocol: UDP, affinity: Client", BALANCER % "protocol: udp, affinity: client"),
    ("Router {gateways: {mode: Active_Active}}", "Router {gateways: {mode: active-active}}"),
    ("Cluster {timers: FAST}", "Cluster {timers: fast}"),
    ("Host {address: 10.0.0.1, roles: 'Gateway, COMPUTE'}", "Host {address: 10.0.0.1, roles: [gateway, compute]}"),
    *((TCP % each, TCP % "[22]") for each in ("22", "'22'", "['22']", "22:22")),
    *((TCP % each, TCP % "[80, 443]") for each in ("'80,443'", "'80, 443'", "['80,443']")),
    *((TCP % each, TCP % "[8000-8100]") for each in ("8000:8100", "[8000:8100]", "8000 - 8100")),
    (RULE % "from: 10.0.0.0/8", RULE % "from: [10.0.0.0/8]"),
    (RULE % "from: [10.0.0.5, FD00::5, ::1]", RULE % "from: [10.0.0.5/32, 'fd00::5/128', '::1/128']"),
    (RULE % "from: [0.0.0.0/0, ::/0]", RULE % "from: [0.0.0.0/0, '::/0']"),
    ("SecurityGroup {out: {to_groups: db}}", "SecurityGroup {out: [{to_groups: [db]}]}"),
    (ROUTE % ("10.1.0.5", "10.0.0.2"), ROUTE % ("10.1.0.5/32", "10.0.0.2")),
    (ROUTE % ("::/0", "fd00::2"), ROUTE % ("'::/0'", "'fd00::2'")),
    ("Router {external: [{network: e, snat: 'False'}]}", "Router {external: {network: e, snat: false}}"),
    (PORT % "security_groups: web, port_security: no", PORT % "security_groups: [web], port_security: false"),
    *(
        (LIMIT % each, LIMIT % "{rate_kbit_s: 100000}")
        for each in ("100Mbit", "100mbit", "100 Mbit/s", "100M", "100Mbps", "100Mb/s", "0.1G", "{rate_kbit_s: 100M}")
    ),
    (LIMIT % "{rate_kbit_s: 1G, burst_kbit: 2.5Mbit}", LIMIT % "{rate_kbit_s: 1000000, burst_kbit: 2500}"),
    *((BALANCER % f"health_check: {each}", BALANCER % "health_check: {}") for each in ("true", "'True'", "on")),
    *((BALANCER % f"health_check: {each}", BALANCER % "") for each in ("false", "'false'", "null")),
]


@pytest.mark.parametrize(("typed", "canonical"), SAME)
def test_spelling_is_stored_in_canonical_form(typed: str, canonical: str) -> None:
    assert spec_to_json(read(typed).spec) == as_json(canonical)["spec"]
    assert read(typed).warnings == ()
    assert parse_documents(json.dumps(as_json(typed)))[0].spec == read(canonical).spec
    VALIDATOR.validate(as_json(typed))


QOS = "qos: {in: {rate_kbit_s: 5, burst_kbit: 700}, dscp: 0}"
FULL = [
    "ExternalNetwork {physnet: p, cidr: 10.0.0.0/24, vlan: 7, mtu: 9000, pool: [10.0.0.5]}",
    "Network {cidr: 10.0.0.0/24, dhcp: false, mtu: 1400, physnet: p, vlan: 7, dns: [1.1.1.1], security_groups: [a]}",
    f"Router {{external: {{network: e, snat: false, {QOS}, outgoing: [{{address: 10.0.0.9, ports: [a]}}]}}, "
    "gateways: {count: 2, failback_delay_s: 5, zones: [z]}}",
    PORT % f"port_security: false, hosts: [h], {QOS}",
    f"FloatingIP {{network: e, port: a, distributed: true, {QOS}}}",
    "LoadBalancer {network: e, ports: [{port: 80, targets: [{port: a, target_port: 8}]}], health_check: {failures: 3}}",
    "SecurityGroup {in: [{protocol: udp, ports: [53], log: true}], out: [{to: [10.0.0.0/8]}], log_dropped: true}",
    "Host {address: 10.0.0.1, roles: [gateway], weight: 2, "
    "bgp: {asn: 65000, physnets: [p], neighbors: [{address: 10.0.0.2, asn: 65001}], bfd: {mult: 4}}}",
    "Cluster {underlay_mtu: 9000, load_balancer: true, bfd: {}, gateways: {hold_down_s: 5}}",
]


def templated(value: Any) -> Any:
    """Quote every scalar, and replace every list of one item with the item."""
    if isinstance(value, dict):
        return {key: templated(each) for key, each in value.items()}
    if isinstance(value, list):
        return templated(value[0]) if len(value) == 1 else [templated(each) for each in value]
    return str(value)


@pytest.mark.parametrize("short", FULL)
def test_quoted_scalars_and_single_items_in_every_kind(short: str) -> None:
    assert {each.split()[0] for each in FULL} == KINDS.keys()
    document = templated(as_json(short))
    assert parse_documents(json.dumps(document))[0].spec == read(short).spec
    VALIDATOR.validate(document)


@pytest.mark.parametrize("short", [*FULL, BALANCER % "", PORT % ""])
def test_explicit_nulls_keep_their_meaning(short: str) -> None:
    spec = read(short).spec
    fields = {name: value for name, value in spec.model_dump(mode="json").items() if value != ""}
    (again,) = parse_documents(json.dumps({**as_json(short), "spec": fields}))
    assert (again.spec, again.warnings) == (spec, ())


def test_cluster_file_takes_the_same_spellings() -> None:
    text = "name: c\ntimers: %s\nunderlay_mtu: %s\nhosts: [{name: h, address: 10.0.0.1, roles: %s}]\n"
    typed = parse_cluster(text % ("Fast", "'9000'", "Central") + "bfd:\n")
    assert typed.cluster == parse_cluster(text % ("fast", "9000", "[central]")).cluster
    assert (typed.warnings[-1].line, typed.warnings[-1].message) == (5, "'bfd' has no value and is ignored")


@pytest.mark.parametrize("empty", ["", "''", "' '", "','", "{}", "[null]", "['']", "None", "false"])
@pytest.mark.parametrize(
    "short",
    [
        RULE % "from: %s",
        RULE % "from_groups: %s",
        TCP,
        RULE % "protocol: icmp, types: %s",
        "SecurityGroup {in: %s}",
        "SecurityGroup {out: %s}",
        PORT % "security_groups: %s",
        "Network {cidr: 10.0.0.0/24, security_groups: %s}",
    ],
)
def test_missing_value_never_widens_access(short: str, empty: str) -> None:
    if empty or not short.startswith("Port"):  # admission judges that one, because older versions accepted it
        assert problems_of(manifest(short % empty))


def test_word_in_place_of_rules_names_both_meanings() -> None:
    (problem,) = problems_of(manifest("SecurityGroup {out: any}"))
    assert "to allow everything, write [{protocol: any}]" in problem.message


@pytest.mark.parametrize(
    "short",
    [
        *(LIMIT % each for each in ("100", "'100'", "100MB", "100MB/s", "100mbps", "100Mibit", "1.5kbit", "'1,5G'")),
        *(LIMIT % f"{{rate_kbit_s: 5, burst_kbit: {each}}}" for each in ("64kb", "64KB", "1Mbit/s")),
        *(RULE % f"from: '{each}'" for each in ("0.0.0.0", "10.0.0.0", "::", "fd00:1::", "fe80::1%eth0")),
        ROUTE % ("0.0.0.0", "10.0.0.2"),
        TCP % "8080:80",
        TCP % "'80,'",
    ],
)
def test_ambiguous_value_is_refused(short: str) -> None:
    assert problems_of(manifest(short))


def test_bare_health_check_has_default_settings() -> None:
    bare = read(BALANCER % "health_check: ")
    assert (bare.spec, bare.warnings) == (read(BALANCER % "health_check: {}").spec, ())


@pytest.mark.parametrize(
    ("short", "key"),
    [
        (PORT % "qos: ", "qos"),
        (PORT % "security_groups: ", "security_groups"),
        (PORT % "qos: {in: , dscp: 1}", "in"),
        ("Router {external: }", "external"),
        ("Router {external: {network: e, address: }}", "address"),
        ("LoadBalancer {network: e, ports: {port: 80, targets: {port: a, target_port: }}}", "target_port"),
    ],
)
def test_other_bare_keys_warn(short: str, key: str) -> None:
    assert [(each.line, each.message) for each in read(short).warnings] == [(3, f"{key!r} has no value and is ignored")]


def test_problems_keep_their_lines_and_source_text() -> None:
    text = (
        "kind: SecurityGroup\nname: g\nspec:\n  in:\n    protocol: tcp\n    ports:\n    - 80,443\n    - 0\n    - 22\n"
        "    from_groups: 007\n"
    )
    ports, groups = problems_of(text)
    assert (ports.line, groups.line, groups.hint) == (8, 10, 'put it in quotes: "007"')


def test_colons_inside_other_values_are_unchanged() -> None:
    host = read(
        "Host {address: 10.0.0.1, roles: gateway, "
        "bgp: {asn: 1, physnets: p, neighbors: {address: 10.0.0.2, asn: 2, password: 'a, ::/0]'}}}  # [::1]"
    )
    assert spec_to_json(host.spec)["bgp"]["neighbors"][0]["password"] == "a, ::/0]"
