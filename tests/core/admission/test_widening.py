"""`plan` says when a change widens access, and says nothing when it does not."""

from ipaddress import IPv4Address
from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.core.admission.admission_support import BASE, applied, ask
from tests.core.admission.empty_lists_support import PING, SSH, WEB, group, network, port

from ovenbird.model.objects.security_groups import InRule
from ovenbird.plan.objects.security_groups import exceeding

GROUPS = group(f"in: [{WEB}]", "web") + group(f"in: [{SSH}]", "ssh") + group("out: none", "mute")
FLOATING = "{kind: FloatingIP, name: f, spec: {network: public, port: p}}"
BALANCER = "{kind: LoadBalancer, name: b, spec: {network: public, ports: [{port: 80, targets: [{port: p}]}]}}"


def grouped(groups: str) -> str:
    return port(f"security_groups: [{groups}]")


def widens(old: str, new: str) -> list[str]:
    found = ask(applied(BASE, GROUPS, old), new).widens
    return [f"{', '.join(map(str, each.objects))}: {each.message}" for each in found]


@pytest.mark.parametrize(
    ("old", "new", "said"),
    [
        (group(""), group(f"in: [{PING}]"), "SecurityGroup/g: its ports may now receive all icmp from any address"),
        (group(f"in: [{SSH}]"), group(f"in: [{SSH.replace('9.9.9/32', '0.0.0/8')}]"), "(before: tcp 22 from 10.9.9.9"),
        (group(f"in: [{WEB}]"), group("in: [{protocol: tcp}]"), "all tcp from any address (before: tcp 80 from any"),
        (group("out: none"), group(f"out: [{WEB}]"), "its ports may now send tcp 80 to any address"),
        (group(f"out: [{WEB}]"), group(""), "no longer restricts outbound traffic"),
        (group("") + grouped("g, mute"), group(f"out: [{WEB}]"), "that another group restricts may now send tcp 80"),
        (grouped("web"), port(), "Port/p: loses SecurityGroup/web, so all its traffic is allowed"),
        (grouped("web"), grouped("web, ssh"), "Port/p: may now receive tcp 22 from 10.9.9.9/32"),
        (grouped("web, mute"), grouped("web"), "Port/p: may now send everything to any address"),
        (group("in: [{from_groups: [web]}]") + port(), grouped("web"), "the rules of SecurityGroup/g allow as a peer"),
        (network("security_groups: [web]"), network(), "Network/green: each port without groups of its own loses"),
        (network("security_groups: [web]") + port(network="green"), port(), "moves to Network/blue and loses"),
        (network().replace("router: r1,", "") + port(network="green"), port(), "becomes reachable from there"),
        (network().replace("router: r1,", ""), network(), "becomes reachable through Router/r1"),
        ("{kind: Router, name: r}", "{kind: Router, name: r, spec: {external: {network: public}}}", "connects its"),
        (port(), port("port_security: false"), "port security is off"),
        (port(), FLOATING, "FloatingIP/f: exposes Port/p to ExternalNetwork/public without security groups"),
        (port(), BALANCER, "LoadBalancer/b: exposes Port/p"),
        (f"{port()}---\n{BALANCER}", BALANCER.replace("port: 80", "port: 22"), "LoadBalancer/b: exposes Port/p"),
        (port("holders: [vm1]"), FLOATING, "exposes Port/p"),
    ],
)
def test_wider_access_is_reported(old: str, new: str, said: str) -> None:
    (found,) = widens(old, new)
    assert said in found


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("", group(f"in: [{PING}]") + port()),
        (group(f"in: [{SSH}, {PING}]"), group(f"in: [{PING}, {SSH}]")),
        (group(f"in: [{SSH}, {PING}]"), group("in: [{protocol: icmpv6, log: true}]")),
        (group("in: [{protocol: tcp, ports: [1-65535]}]"), group("in: [{protocol: 6}]")),
        (group("in: [{from: [192.168.0.0/16]}]") + grouped("web"), group("in: [{from_groups: [web]}]")),
        (group("") + grouped("g, web"), group(f"out: [{WEB}]")),
        (group(f"out: [{WEB}]"), group("out: none")),
        (group("out: [{protocol: any}]"), group("")),
        (port(), grouped("web")),
        (grouped("web, ssh"), grouped("web, mute")),
        (network("security_groups: [web]") + port(), port(network="green")),
        (grouped("web"), FLOATING),
        ("", f"{port()}---\n{FLOATING}"),
        (port(name="h", fields="security_groups: [web]") + port("holders: [h]"), FLOATING),
        (f"{port()}---\n{FLOATING}", FLOATING.replace("port: p", "port: p, stateless: true")),
    ],
)
def test_same_or_narrower_access_is_not_reported(old: str, new: str) -> None:
    assert widens(old, new) == []


def test_ports_with_the_same_change_share_an_entry() -> None:
    old, new = ("".join(port(fields, name=f"p{at}") for at in range(50)) for fields in ("security_groups: [web]", ""))
    (found,) = ask(applied(BASE, GROUPS, old), new).widens
    assert len(found.objects) == 50


PORTS = {1: {1}, 2: {2}, "1-2": {1, 2}, "2-3": {2, 3}, "4-65535": {4}}
PEERS = {"0.0.0.0/1": {"low"}, "128.0.0.0/1": {"high"}, "0.0.0.0/0": {"low", "high"}, "::/0": {"six"}}
services = st.just({}) | st.fixed_dictionaries(
    {"protocol": st.sampled_from(["tcp", "udp"]), "ports": st.lists(st.sampled_from(list(PORTS)), max_size=3)}
)
rules = st.builds(
    lambda service, peers: InRule.model_validate({**service, "from": peers}),
    services,
    st.lists(st.sampled_from(list(PEERS)), max_size=3),
)


def packets(rule: InRule) -> set[tuple[str, int, str]]:
    protocols = ("tcp", "udp", "gre") if rule.protocol == "any" else (rule.protocol,)
    ports = {each for given in rule.ports or PORTS for each in PORTS[given]}
    return set(product(protocols, ports, {each for given in rule.peers or PEERS for each in PEERS[given]}))


@given(rules, st.lists(rules, max_size=5))
def test_rule_exceeds_others_exactly_if_it_allows_another_packet(rule: InRule, others: list[InRule]) -> None:
    assert bool(exceeding([rule], others)) == bool(packets(rule).difference(*map(packets, others)))


def allowlist(*more: str) -> str:
    peers = [f"{IPv4Address('198.18.0.1') + 2 * at}/32" for at in range(5000)]
    return group(f"in: [{{protocol: tcp, ports: [443], from: [{', '.join((*peers, *more))}]}}]")


def test_only_the_new_addresses_of_a_long_list_are_named() -> None:
    (found,) = widens(allowlist(), allowlist("192.0.2.1/32"))
    assert found == "SecurityGroup/g: its ports may now receive tcp 443 from 192.0.2.1/32"
    assert widens(allowlist("192.0.2.0/25", "192.0.2.128/25"), allowlist("192.0.2.0/24")) == []


def test_widest_prefixes_of_a_new_long_list_are_named_first() -> None:
    (found,) = widens(group(""), allowlist("0.0.0.0/0"))
    assert "tcp 443 from 0.0.0.0/0,198.18.0.1/32," in found
    assert found.endswith(" and 4991 more")


def test_many_replaced_rules_are_compared() -> None:
    def of_ports(peer: str) -> list[InRule]:
        return [InRule.model_validate({"protocol": "tcp", "ports": [at], "from": [peer]}) for at in range(1, 20_001)]

    narrow, wide = of_ports("10.0.0.0/24"), of_ports("10.0.0.0/8")
    assert (exceeding(narrow, wide), exceeding(wide, narrow)) == ([], wide)
