"""An outage of SB never reopens a port that another system's ACL has blocked (ADR 0052)."""

import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from tests.lab.labs import Topology, await_healthy
from tests.lab.workloads.load_balancers_support import cli
from tests.waiting import eventually_sync

from ovenbird.client.client import Client
from ovenbird.host.chassis.southbound.source import COPY_LEFT, COPY_TAKEN, NOT_BORROWED, SB_GLOBAL_QUERY
from ovenbird.model.layout import Layout
from ovenbird_lab.lab.faults import Kill, Partition, PowerOff, Stop, heal
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node, restart_agent

NODES = """
nodes:
  - {name: c1, roles: [central]}
  - {name: g1, roles: [gateway, compute]}
  - {name: n1, roles: [compute]}
"""
PORTS = {"g1": ("ga", "gb", "192.168.201.12"), "n1": ("na", "nb", "192.168.201.14")}
"""Host -> a client, and the server that the ACL protects, with its address."""
DECLARED = """
{kind: Network, name: net, spec: {cidr: 192.168.201.0/24}}
---
{kind: Port, name: ga, spec: {network: net, address: 192.168.201.11}}
---
{kind: Port, name: gb, spec: {network: net, address: 192.168.201.12}}
---
{kind: Port, name: na, spec: {network: net, address: 192.168.201.13}}
---
{kind: Port, name: nb, spec: {network: net, address: 192.168.201.14}}
"""
WATCH_S = 12.0
"""Longer than it takes to notice the outage, serve a copy and install its flows."""


def declare(lab: Lab) -> None:
    cli(lab, "apply", "-f", "-", "--wait", given=DECLARED)
    for host, (client, server, _) in PORTS.items():
        for port in (client, server):
            cli(lab, "port", "attach", port, "--node", host, "--wait")


RAFT = Topology.of(NODES, prepare=declare)
ACTIVE_BACKUP = Topology.of(f"databases: active-backup{NODES}  - {{name: c2, roles: [central]}}", prepare=declare)
pytestmark = [pytest.mark.lab, pytest.mark.timeout(400), pytest.mark.topology(RAFT)]


def reaches(lab: Lab, host: str) -> bool:
    client, _, address = PORTS[host]
    return "1 received" in lab.node(host).run(["ip", "netns", "exec", client, "ping", "-c1", "-W1", address]).stdout


def stays_blocked(lab: Lab, host: str, for_s: float = WATCH_S) -> bool:
    deadline_s = time.monotonic() + for_s
    while time.monotonic() < deadline_s:
        if reaches(lab, host):
            return False
    return True


def centrals(lab: Lab) -> list[str]:
    return [name for name in lab.nodes if name not in PORTS]


def power_off_centrals(lab: Lab) -> None:
    for name in centrals(lab):
        PowerOff(lab=lab, node=name).inject()


def nbctl(lab: Lab, *words: str) -> str:
    """Run ovn-nbctl on the central host that accepts writes."""
    leader = Client(lab.central_sockets()).get("/v1/status")["databases"]["nb"]["leader"]
    return lab.node(leader).run(["ovn-nbctl", "--timeout=20", *words]).checked().stdout.strip()


def block(lab: Lab, host: str) -> None:
    """Add an ACL as another system would, without incrementing `nb_cfg`."""
    switch = nbctl(lab, "--bare", "--columns=_uuid", "list", "Logical_Switch")
    nbctl(lab, "acl-add", switch, "to-lport", "3000", f'outport == "{PORTS[host][1]}" && ip', "drop")
    eventually_sync(lambda: not reaches(lab, host), within_s=20)


@contextmanager
def logging(lab: Lab, host: str, event: str) -> Iterator[None]:
    log = lab.node(host).logs()["agent"]
    before = log.read_text().count(event)
    yield
    eventually_sync(lambda: log.read_text().count(event) > before, within_s=60)


def await_current_relay(lab: Lab) -> None:
    """After an outage, the status can be healthy while the relay still lacks changes, and is not copied."""
    nbctl(lab, "--wait=sb", "sync")
    wanted = int(nbctl(lab, "get", "NB_Global", ".", "sb_cfg"))
    query = ["ovn-sbctl", "--timeout=5", "--no-leader-only", f"--db=unix:{Layout().southbound_relay}.sock"]
    eventually_sync(
        lambda: int(lab.node("g1").run([*query, "get", "SB_Global", ".", "nb_cfg"]).stdout or 0) >= wanted, within_s=30
    )


@pytest.fixture(autouse=True)
def open_ports(lab: Lab) -> Iterator[None]:
    await_healthy(lab)
    eventually_sync(lambda: all(reaches(lab, host) for host in PORTS), within_s=30)
    await_current_relay(lab)
    yield
    heal(lab)
    lab.up()
    await_healthy(lab)
    nbctl(lab, "acl-del", nbctl(lab, "--bare", "--columns=_uuid", "list", "Logical_Switch"))


def test_compute_host_that_loses_its_flows_waits_for_sb(lab: Lab) -> None:
    with logging(lab, "g1", COPY_TAKEN):
        Partition(lab=lab, nodes=("g1",), plane="control").inject()
    block(lab, "n1")
    power_off_centrals(lab)
    status = ["ovn-appctl", "--target=ovn-controller", "connection-status"]
    eventually_sync(lambda: "not connected" in lab.node("n1").run(status).stdout, within_s=150, every_s=0.5)
    with logging(lab, "n1", NOT_BORROWED):
        Kill(lab=lab, node="n1", daemon="vswitchd").inject()
        assert stays_blocked(lab, "n1")


def source_port_of_filled_relay(gateway: Node) -> str:
    """Return "" while it is reconnecting. The status can be healthy before that."""
    query = ["ovsdb-client", "--no-leader-only", "query", f"unix:{Layout().southbound_relay}.sock", SB_GLOBAL_QUERY]
    sockets = gateway.run(["ss", "-Htnp", "state", "established", "dport", "=", "6642"]).stdout.splitlines()
    ports = [line.split()[2].rpartition(":")[2] for line in sockets if '"ovsdb-server"' in line]
    return ports[0] if len(ports) == 1 and "nb_cfg" in gateway.run(query).stdout else ""


def outage_after_the_relay_has_missed_an_acl(lab: Lab) -> None:
    gateway = lab.node("g1")
    port = eventually_sync(lambda: source_port_of_filled_relay(gateway), within_s=30)
    chain = "add table ip t; add chain ip t c { type filter hook input priority 0; }"
    gateway.run(["nft", f"{chain}; add rule ip t c tcp dport {port} drop"]).checked()
    try:
        block(lab, "g1")
        assert stays_blocked(lab, "g1", for_s=3)  # longer than the agent takes to compare the relay
        power_off_centrals(lab)
        assert stays_blocked(lab, "g1")
        restart_agent(gateway)
        assert stays_blocked(lab, "g1")
    finally:
        gateway.run(["nft", "delete table ip t"]).checked()


def test_gateway_takes_no_copy_from_a_relay_that_has_missed_the_acl(lab: Lab) -> None:
    outage_after_the_relay_has_missed_an_acl(lab)


@pytest.mark.topology(ACTIVE_BACKUP)
@pytest.mark.skipif(shutil.which("pacemakerd") is None, reason="Pacemaker is not installed")
def test_relay_of_active_backup_databases_is_copied_only_while_it_is_current(lab: Lab) -> None:
    with logging(lab, "g1", COPY_TAKEN):
        power_off_centrals(lab)
    with logging(lab, "g1", COPY_LEFT):
        heal(lab)
    await_healthy(lab)
    outage_after_the_relay_has_missed_an_acl(lab)


def test_copy_is_gone_once_the_gateway_has_returned_to_the_members(lab: Lab) -> None:
    """The relay stays empty, which is no reason to keep a copy that the next change makes outdated."""
    gateway, outage = lab.node("g1"), Partition(lab=lab, nodes=("g1",), plane="control")
    with logging(lab, "g1", COPY_TAKEN):
        outage.inject()
    Kill(lab=lab, node="g1", daemon="ovnsb_relay").inject()
    with logging(lab, "g1", COPY_LEFT):
        outage.heal()
    assert not gateway.path("/var/lib/ovenbird/southbound-copy.db").exists()
    assert not gateway.path("/run/ovn/ovnsb_copy.db").exists()


@pytest.mark.parametrize("fail_again", [False, True], ids=["for-good", "briefly"])
def test_copy_is_not_used_if_the_members_have_returned_while_it_was_made(lab: Lab, fail_again: bool) -> None:
    gateway = lab.node("g1")
    unfinished = gateway.path(str(Layout().southbound_copy_served.with_suffix(".unfinished")))
    controller_log = gateway.path("/var/log/ovn/ovn-controller.log")
    uses = controller_log.read_text().count("ovnsb_copy.sock")
    agent, relay = Kill(lab=lab, node="c1", daemon="agent"), Stop(lab=lab, node="g1", daemon="ovnsb_relay")
    server = Kill(lab=lab, node="c1", daemon="sb")
    agent.inject()
    server.inject()
    relay.inject()
    eventually_sync(unfinished.exists, within_s=20)
    with logging(lab, "g1", "OVN_Southbound: connected to ssl"):
        agent.heal()
    eventually_sync(lambda: lab.node("c1").run(["ovenbird", "get", "network"]).ok, within_s=20)
    block(lab, "g1")
    if fail_again:
        with logging(lab, "g1", "OVN_Southbound: lost ssl"):
            agent.inject()
            server.inject()
    with logging(lab, "g1", COPY_TAKEN), logging(lab, "g1", COPY_LEFT):
        relay.heal()
    assert stays_blocked(lab, "g1")
    assert controller_log.read_text().count("ovnsb_copy.sock") == uses


def test_rebooted_gateway_has_the_acl_from_its_current_copy(lab: Lab) -> None:
    block(lab, "g1")
    with logging(lab, "g1", COPY_TAKEN):
        power_off_centrals(lab)
    lab.power_off("g1")
    lab.power_on("g1")
    to_open_port = ["ip", "netns", "exec", "ga", "ping", "-c1", "-W1", PORTS["n1"][2]]
    eventually_sync(lambda: "1 received" in lab.node("g1").run(to_open_port).stdout, within_s=60)
    assert not reaches(lab, "g1")
