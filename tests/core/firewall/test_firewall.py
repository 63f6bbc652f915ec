"""Which ports a firewall blocks, and which commands open them.

ufw.rules is the output of `iptables -S` under ufw 0.36 with no user rules. firewalld.json is the table of firewalld 1.3
with:

    eth0 in internal, ens+ in dmz, 10.98.0.128/25 in drop, the ipset {10.96.0.5, 10.97.0.0/24} in trusted
    in internal: 6641-6644/tcp, the services bgp and ssh, 6660/tcp with a rate limit,
    6081/udp from 10.98.0.2, and 6643/tcp rejected from all but 10.98.0.2
"""

import re
from dataclasses import replace
from ipaddress import IPv4Address, IPv4Interface, IPv6Address, ip_address
from pathlib import Path

import pytest

from ovenbird.model.cluster import Database, Role
from ovenbird.plan.firewall.findings import Attachment, Move, Severity, findings
from ovenbird.plan.firewall.frontends import Firewall, Firewalld, Ufw
from ovenbird.plan.firewall.iptables import parse_iptables
from ovenbird.plan.firewall.nftables import parse_nftables
from ovenbird.plan.firewall.ports import SERVICES, Group, groups_of
from ovenbird.plan.firewall.ruleset import INPUT, Packet

HERE = Path(__file__).parent
FIREWALLD = Firewalld(parse_nftables((HERE / "firewalld.json").read_text()), {})
HOST = Attachment(
    groups=groups_of(list(Role), is_active_backup=False), address=IPv4Interface("10.98.0.1/24"), interface="eth0"
)
WITNESS = replace(HOST, groups=frozenset({Group.WITNESS}))
SSH_ON = "-i {} -p tcp -m tcp --dport 22 -j ACCEPT"


def ufw(*rules: str, policy: str = "INPUT DROP", added: str = "", ipv6: str = "") -> Ufw:
    text = (HERE / "ufw.rules").read_text().replace("-P INPUT DROP", "").replace("-P OUTPUT ACCEPT", "")
    lines = [text, f"-P {policy}", *(f"-A ufw-user-input {rule}" for rule in rules)]
    if policy == "OUTPUT DROP":
        lines = [line for line in "\n".join(lines).splitlines() if "ufw-track-output -p" not in line]
    return Ufw(parse_iptables("\n".join(lines), ipv6), added)


def commands(firewall: Firewall, host: Attachment) -> list[str]:
    return [command for finding in findings(firewall, host) for command in finding.commands]


def moving(interface: str = "eth0", bridge: str = "br-ext") -> Attachment:
    move = Move(interface, bridge, (HOST.address.ip, IPv6Address("2001:db8:1::1")))
    return replace(HOST, groups=frozenset(), moves=(move,), listening=frozenset({2222}))


def knowing(host: Attachment, *peers: str) -> Attachment:
    return replace(host, peers=dict.fromkeys(Group, tuple(map(IPv4Address, peers))))


def test_the_docs_have_the_table_of_ports():
    text = (HERE.parents[2] / "docs" / "requirements.md").read_text()
    rows = re.findall(r"^\| (TCP|UDP) ([\d, ]+) \| (.+?) \| (.+?) \| (.+) \|$", text, re.M)
    assert [row[:4] for row in rows] == [
        (one.protocol.upper(), ", ".join(map(str, one.ports)), one.servers.value, one.clients.value) for one in SERVICES
    ]
    assert ["optional" in row[4] for row in rows] == [one.is_optional for one in SERVICES]


def test_the_table_has_every_port_of_the_databases():
    assert {port for one in SERVICES for port in one.ports} >= {port for one in Database for port in one.ports}


@pytest.mark.parametrize(
    ("roles", "is_active_backup", "ports"),
    [
        (list(Role), False, ["6641:6645,6660:6661,6663:6664 proto tcp", "6081 proto udp", "6665:6666 proto tcp"]),
        ([Role.CENTRAL], False, ["6641:6645,6660:6661,6663:6664 proto tcp"]),
        (list(Role), True, ["6641:6642,6645,6660:6661,6664 proto tcp", "5405,6081 proto udp", "6665:6666 proto tcp"]),
        ([Role.GATEWAY], True, ["6081 proto udp", "6660,6665:6666 proto tcp"]),
    ],
)
def test_ports_follow_from_roles_and_database_model(roles: list[Role], is_active_backup: bool, ports: list[str]):
    host = replace(HOST, groups=groups_of(roles, is_active_backup=is_active_backup))
    assert commands(ufw(), host) == [f"ufw allow from 10.98.0.0/24 to any port {one}" for one in ports]
    assert [one.severity for one in findings(ufw(), host)][1:] == [Severity.WARNING] * (Role.GATEWAY in roles)


@pytest.mark.parametrize(
    ("rules", "is_open"),
    [
        (["-p tcp -m multiport --dports 80,5400:5410 -j ACCEPT"], True),
        (["-p tcp -m multiport --dports 5400:5402,5404 -j ACCEPT"], False),
        (["-p udp -m udp --dport 5403 -j ACCEPT"], False),
        (["-p tcp -m tcp --sport 5403 -j ACCEPT"], False),
        (["-i eth0 -j ACCEPT"], True),
        (["-i eth+ -j ACCEPT"], True),
        (["-i eth1 -j ACCEPT"], False),
        (["! -i eth1 -j ACCEPT"], True),
        (["-s 10.98.0.77/32 -j ACCEPT"], True),
        (["-s 10.98.0.1/32 -j ACCEPT"], False),
        (["-s 203.0.113.7/32 -j ACCEPT"], False),
        (["-d 10.98.0.1/32 -j ACCEPT"], True),
        (["-d 10.98.0.9/32 -j ACCEPT"], False),
        (["-s 10.0.0.0/8 -j DROP", "-j ACCEPT"], False),
        (['-m comment --comment "not -j DROP" -j ACCEPT'], True),
        (["-m recent --update --seconds 30 -j ufw-user-limit", "-j ufw-user-limit-accept"], True),
        (["-m set --match-set friends src -j ACCEPT"], True),
        (["-m set --match-set foes src -j DROP"], False),
    ],
)
def test_only_certainly_blocked_ports_are_reported(rules: list[str], is_open: bool):
    assert (findings(ufw(*rules), WITNESS) == []) == is_open


def test_a_long_block_list_does_not_hide_a_lockout():
    banned = [f"-s 198.18.{number // 250}.{number % 250}/32 -j DROP" for number in range(3000)]
    (finding,) = findings(ufw(*banned, f"-s 203.0.113.7/32 {SSH_ON.format('eth0')}"), moving())
    assert finding.severity is Severity.LOCKOUT


def test_bgp_neighbors_need_bgp_and_bfd():
    link = knowing(replace(HOST, groups=frozenset({Group.BGP})), "10.98.0.254")
    assert [command.split(" port ")[1] for command in commands(ufw(), link)] == ["179 proto tcp", "3784 proto udp"]


def test_a_default_of_allow_blocks_nothing():
    assert findings(ufw(policy="INPUT ACCEPT"), HOST) == []


def test_every_known_peer_must_get_through():
    firewall = ufw("-s 10.98.0.2/32 -j ACCEPT")
    assert commands(firewall, knowing(WITNESS, "10.98.0.2")) == []
    assert commands(firewall, knowing(WITNESS, "10.98.0.2", "10.98.0.3", "10.5.0.1")) == [
        "ufw allow from 10.98.0.0/24 to any port 5403 proto tcp",
        "ufw allow from 10.5.0.1 to any port 5403 proto tcp",
    ]


def test_a_host_without_a_subnet_opens_ports_to_all_only_while_it_knows_no_peer():
    alone = replace(WITNESS, address=IPv4Interface("10.98.0.1/32"))
    (finding,) = findings(ufw(), alone)
    assert finding.commands == ("ufw allow from any to any port 5403 proto tcp",)
    assert finding.hint
    assert commands(ufw(), knowing(alone, "10.5.0.1")) == ["ufw allow from 10.5.0.1 to any port 5403 proto tcp"]


def test_the_virtual_ip_must_be_reachable_too():
    host = replace(HOST, groups=groups_of(list(Role), is_active_backup=True), virtual_ip=IPv4Address("10.98.0.100"))
    wanted = ["ufw allow from 10.98.0.0/24 to any port 6641:6642,6661 proto tcp"]
    assert commands(ufw("-d 10.98.0.1/32 -j ACCEPT"), host) == wanted


def test_outgoing_connections_are_checked():
    host = replace(HOST, groups=groups_of([Role.COMPUTE], is_active_backup=False))
    assert commands(ufw(policy="OUTPUT DROP"), host) == [
        "ufw allow out to 10.98.0.0/24 port 6642,6660:6661 proto tcp",
        "ufw allow out to 10.98.0.0/24 port 6081 proto udp",
        "ufw allow out to 10.98.0.0/24 port 6666 proto tcp",
    ]


def test_a_deny_rule_is_overridden_by_prepending():
    rule = "allow from 10.98.0.0/24 to any port 5403 proto tcp"
    denying = "-p tcp -m tcp --dport 5403 -j DROP"
    assert commands(ufw(denying), WITNESS) == [f"ufw prepend {rule}"]
    assert commands(ufw(denying, added=f"ufw {rule}"), WITNESS) == [f"ufw delete {rule}", f"ufw prepend {rule}"]


def test_interface_rules_are_copied_to_the_bridge_in_order():
    added = """Added user rules (see 'ufw status' for running firewall):
ufw deny from 10.98.0.9
ufw allow in on eth0 to any port 22 proto tcp comment 'on eth0'
ufw allow in on eth01
ufw route allow in on virbr0 out on eth0
ufw allow in on eth0 from 2001:db8::/32
"""
    (finding,) = findings(ufw(SSH_ON.format("eth0"), added=added), moving())
    assert finding.severity is Severity.LOCKOUT
    assert finding.commands == (
        "ufw route insert 4 allow in on virbr0 out on br-ext",
        "ufw insert 2 allow in on br-ext to any port 22 proto tcp",
        "ufw prepend allow in on br-ext from 2001:db8::/32",
    )


@pytest.mark.parametrize(
    ("firewall", "severity"),
    [
        (ufw(SSH_ON.format("eth0"), SSH_ON.format("br-ext")), None),
        (ufw("-p tcp -m tcp --dport 22 -j ACCEPT"), None),
        (ufw(f"-s 203.0.113.7/32 {SSH_ON.format('eth0')}"), Severity.LOCKOUT),
        (ufw("-i eth0 -p tcp -m tcp --dport 2222 -j ACCEPT"), Severity.LOCKOUT),
        (ufw(ipv6=f"-P INPUT DROP\n-A INPUT {SSH_ON.format('eth0')}"), Severity.LOCKOUT),
        (ufw("-i eth0 -j DROP", policy="INPUT ACCEPT", added="ufw deny in on eth0"), Severity.BLOCKER),
    ],
)
def test_it_is_a_lockout_if_a_running_service_loses_a_client(firewall: Ufw, severity: Severity | None):
    assert [finding.severity for finding in findings(firewall, moving())] == ([severity] if severity else [])


@pytest.mark.parametrize(
    ("interface", "source", "protocol", "port", "is_open"),
    [
        ("eth0", "10.98.0.3", "tcp", 6644, True),
        ("eth0", "10.98.0.3", "tcp", 6645, False),
        ("eth0", "10.98.0.3", "udp", 6644, False),
        ("eth0", "10.98.0.3", "tcp", 179, True),
        ("eth0", "10.98.0.3", "tcp", 6660, True),
        ("eth0", "10.98.0.3", "tcp", 6643, False),
        ("eth0", "10.98.0.2", "tcp", 6643, True),
        ("eth0", "10.98.0.2", "udp", 6081, True),
        ("eth0", "10.98.0.3", "udp", 6081, False),
        ("eth0", "10.98.0.130", "tcp", 22, False),
        ("eth1", "10.98.0.3", "tcp", 6644, False),
        ("eth1", "10.97.0.3", "tcp", 6645, True),
    ],
)
def test_firewalld_zones_services_and_rich_rules(interface: str, source: str, protocol: str, port: int, is_open: bool):
    packet = Packet(
        chain=INPUT, interface=interface, local=HOST.address.ip, remote=ip_address(source), protocol=protocol, port=port
    )
    assert FIREWALLD.ruleset.verdict(packet).is_blocked != is_open


def test_firewalld_ports_are_opened_in_the_zone_of_the_peer():
    rule = "family=ipv4 source address=10.98.0.0/24 port port={} protocol=tcp accept"
    option = f"--zone=drop --add-rich-rule='rule {rule.format(5403)}'"
    wanted = [f"firewall-cmd {option}", f"firewall-cmd --permanent {option}"]
    assert commands(FIREWALLD, knowing(WITNESS, "10.98.0.130")) == wanted
    overriding = f"firewall-cmd --zone=internal --add-rich-rule='rule priority=-32768 {rule.format(6643)}'"
    assert overriding in commands(FIREWALLD, knowing(HOST, "10.98.0.3"))


@pytest.mark.parametrize(("chain", "can_open"), [("INPUT_POLICIES", True), ("IN_policy_strict", False)])
def test_firewalld_2_rejects_after_the_zone_and_only_a_policy_has_no_command(chain: str, can_open: bool):
    rules = ["INPUT -j INPUT_POLICIES", "INPUT_POLICIES -j IN_public", "IN_public -j IN_policy_strict"]
    text = "\n".join(f"-A {rule}" for rule in (*rules, f"{chain} -j REJECT"))
    (finding,) = findings(Firewalld(parse_iptables(text), {}), WITNESS)
    assert bool(finding.commands) == can_open != bool(finding.hint)


def test_the_bridge_joins_the_zone_of_the_interface():
    (finding,) = findings(FIREWALLD, moving("ens3"))
    assert finding.commands[-1] == "firewall-cmd --permanent --zone=dmz --change-interface=br-ext"
    assert findings(FIREWALLD, moving("eth1")) == []


def test_a_zone_of_the_bridge_must_survive_a_reboot():
    bound = moving("eth1", bridge="eth0")
    assert commands(FIREWALLD, bound)[-1] == "firewall-cmd --permanent --zone=internal --change-interface=eth0"
    assert commands(replace(FIREWALLD, permanent_zones={"eth0": "internal"}), bound) == []
