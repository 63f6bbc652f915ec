"""With ufw or firewalld active, the preflight check prints commands, and the cluster works after exactly those."""

# ruff: noqa: F811 - the tests use imported fixtures

import re

import pytest
from tests.hosts.host_network_firewall_support import (
    SSH_PORT,
    Boot,
    boot,  # noqa: F401
    connects,
    follow_advice,
    join_command,
    refusal,
)
from tests.hosts.machine import Machine, reboot
from tests.hosts.wires import UNDERLAY, Wires
from tests.waiting import eventually_sync

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1200)]


def follow_warnings(machine: Machine) -> set[str]:
    """Run the commands that a member is given for its optional ports, and return those ports."""
    warnings = machine.run("ovenbird", "init", "--dry-run").stderr
    machine.do("sh", "-ec", "\n".join(re.findall(r"^ {6}(.*)", warnings, re.M)), timeout_s=300)
    return set(re.findall(r"\b6\d{3}\b", warnings))


def rules(machine: Machine) -> set[str] | None:
    status = machine.ask("status")
    return {reason["rule"] for reason in status["reasons"]} if "reasons" in status else None


def test_a_cluster_works_behind_both_firewalls_and_no_host_is_locked_out(boot: Boot, wires: Wires) -> None:
    hosts = first, second = boot("ufw", "firewalld")
    first.do("ufw", "allow", "6641:6643/tcp")
    first.do("ufw", "deny", "6664/tcp")
    init = ("ovenbird", "init", "--uplink", "ext=eth0")
    assert str(SSH_PORT) in refusal(first, *init, "--ignore-firewall")[0]
    problems = follow_advice(first, *init)
    required = set(re.findall(r"\b6\d{3}\b", problems))
    assert required == {"6644", "6645", "6660", "6661", "6663", "6664", "6081"}

    second.do("firewall-cmd", "--zone=work", "--add-rich-rule=rule family=ipv4 port port=6644 protocol=tcp reject")
    assert "br-phy" in follow_advice(second, *join_command(first, "h2"), "--uplink", "ext=eth1")
    assert [follow_warnings(host) for host in hosts] == [{"6665", "6666"}] * 2
    for is_rebooted in (False, True):
        if is_rebooted:
            reboot(hosts)
        eventually_sync(lambda: rules(first) == {"database.two_members"}, within_s=240, every_s=1)
        for host, bridge in zip(hosts, ("br-ext", "br-phy"), strict=True):
            assert host.address in host.do("ip", "address", "show", "dev", bridge)
            assert connects(wires, host)
            assert "warning" not in host.run("ovenbird", "init", "--dry-run").stderr


def test_ignored_ports_are_warnings_and_really_blocked(boot: Boot, wires: Wires) -> None:
    (host,) = boot("ufw")
    host.do("ufw", "allow", f"{SSH_PORT}/tcp")
    host.do("ufw", "allow", "6660/tcp")
    done = host.run("ovenbird", "init", "--ignore-firewall", timeout_s=300)
    assert done.ok, done.stderr
    assert "6642" in done.stderr
    assert "6660" not in done.stderr
    eventually_sync(lambda: connects(wires, host, 6660), within_s=60)
    assert host.listens(6642)
    assert not connects(wires, host, 6642)
    assert "6642" in host.run("ovenbird", "init").stderr


def test_firewalld_with_its_iptables_backend(boot: Boot) -> None:
    (host,) = boot("firewalld")
    host.do("sed", "-i", "s/^FirewallBackend=.*/FirewallBackend=iptables/", "/etc/firewalld/firewalld.conf")
    host.do("systemctl", "restart", "firewalld")
    host.do("firewall-cmd", "--zone=work", "--add-port=6600-6699/tcp")
    problems = follow_advice(host, "ovenbird", "init", "--dry-run")
    assert re.findall(r"\b6\d{3}\b", problems) == ["6081"]
    assert str(SSH_PORT) in problems


def test_blocked_outgoing_ports_are_reported(boot: Boot) -> None:
    first, second = boot("firewalld", "ufw")
    first.do("firewall-cmd", "--set-default-zone=trusted")
    first.do("firewall-cmd", "--zone=trusted", "--change-interface=eth0")
    first.do("ovenbird", "init", timeout_s=300)
    second.do("ufw", "default", "deny", "outgoing")
    problems = follow_advice(second, *join_command(first, "h2"), "--roles", "compute")
    assert set(re.findall(r"\b6\d{3}\b", problems)) == {"6642", "6660", "6661", "6081"}


def test_two_hosts_and_their_witness_work_behind_firewalls(boot: Boot) -> None:
    first, second, witness = boot("ufw", "firewalld", "ufw", has_pacemaker=True)
    first.do("ip", "address", "add", "10.97.0.1/24", "dev", "eth1")
    init = ("ovenbird", "init", "--databases", "active-backup", "--address", f"{UNDERLAY}.100")
    assert "--host-address" in first.run(*init).stderr
    problems = follow_advice(first, *init, "--host-address", first.address)
    assert set(re.findall(r"\b[56]\d{3}\b", problems)) == {
        "5405",
        "6081",
        "6641",
        "6642",
        "6645",
        "6660",
        "6661",
        "6664",
    }
    assert re.findall(r"\b[56]\d{3}\b", follow_advice(witness, *join_command(first, "w1", "--witness"))) == ["5403"]
    problems = follow_advice(second, *join_command(first, "h2"))
    assert "5405" in problems
    assert "Raft" not in problems
    eventually_sync(lambda: first.run("ovenbird", "status").ok, within_s=240, every_s=1)


def test_ufw_accepts_the_copies_of_all_kinds_of_rules(boot: Boot) -> None:
    (host,) = boot("ufw")
    host.do("sh", "-ec", "ip address add 10.97.0.1/24 dev eth1; ip link set eth1 up")
    for rule in (
        "allow in on eth0 from 2001:db8::/32",
        "deny from 10.98.0.9",
        "limit in on eth1 to any port 22 proto tcp comment management",
        "allow in on eth0 log to any app CIFS",
        "allow out on eth0 to any port 53",
        "route allow in on eth0 out on eth1",
        "deny 6081/udp",
        f"allow from {UNDERLAY}.0/24 to any port 6081 proto udp",
    ):
        host.do("ufw", *rule.split())
    follow_advice(host, "ovenbird", "init", "--address", host.address, "--uplink", "ext=eth1", "--dry-run")
    added = host.do("ufw", "show", "added")
    assert added.count(" on br-phy") == added.count(" on eth0") == 5
    assert added.count(" on br-ext") == added.count(" on eth1") == 2
    assert added.index("br-phy from 10.98.0.250") < added.index("deny from") < added.index("limit in on br-ext")


def test_geneve_is_checked_on_the_tunnel_network(boot: Boot) -> None:
    (host,) = boot("ufw")
    host.do("sh", "-ec", f"ip link set eth1 up; ip address add 10.0.1.1/24 dev eth1; ufw allow from {UNDERLAY}.0/24")
    problems = follow_advice(host, "ovenbird", "init", "--tunnel-address", "10.0.1.1")
    assert problems == "ufw blocks UDP 6081 (Geneve) from 10.0.1.0/24"
