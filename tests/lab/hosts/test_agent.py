"""The agent on chassis hosts in a lab, with real Open vSwitch and real tunnels, verified by pings between workloads."""

import json
import os
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import pytest
from tests.lab.labs import Topology
from tests.waiting import complete_lines, eventually

from ovenbird.host.chassis.chassis import SWITCH_READY
from ovenbird.host.chassis.startup_gate import LIFETIME_S, SWITCH_RELEASED
from ovenbird.ovsdb import Client, DuplicateUuid, Replica, Transaction
from ovenbird.plan.objects.rows import row_uuid
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import start_agent

pytestmark = [pytest.mark.lab, pytest.mark.topology(Topology.sized(central=1, gateways=1, computes=2))]
READY_S = 30
NETWORK = {"cidr": "192.168.1.0/24", "router": "r1"}
PORTS = {f"vm{i}": {"address": f"192.168.1.1{i}", "mac": f"02:00:00:00:00:1{i}"} for i in (1, 2, 3)}
NB_NETWORK = (
    "ls-add blue -- lr-add r1 -- lrp-add r1 r1_blue 02:00:00:00:01:01 192.168.1.1/24"
    " -- lsp-add blue to_r1 -- lsp-set-type to_r1 router -- lsp-set-addresses to_r1 router"
    " -- lsp-set-options to_r1 router-port=r1_blue"
)
NB_DHCP = (
    "create", "DHCP_Options", "cidr=192.168.1.0/24",
    'options="lease_time"="3600" "server_id"="192.168.1.1" "server_mac"="02:00:00:00:01:01" "router"="192.168.1.1"'
    ' "mtu"="1400"',
)  # fmt: skip
SLOW_ETHTOOL = """set -e
real=$(command -v ethtool)
mount -t tmpfs none /usr/local/sbin
printf '#!/bin/sh\\nsleep 6\\nexec %s "$@"\\n' "$real" > /usr/local/sbin/ethtool
chmod +x /usr/local/sbin/ethtool
"""


@pytest.fixture(scope="module")
def lab(shared_lab: Lab) -> Lab:
    """The lab, with the network and its ports in NB."""
    nbctl(shared_lab, *NB_NETWORK.split())
    dhcp = shared_lab.node("c1").run(["ovn-nbctl", *NB_DHCP]).checked(subject="c1").stdout.strip()
    for port, assigned in PORTS.items():
        addresses = f"{assigned['mac']} {assigned['address']}"
        nbctl(shared_lab, "lsp-add", "blue", port, "--", "lsp-set-addresses", port, addresses)
        nbctl(shared_lab, "lsp-set-dhcpv4-options", port, dhcp)
    return shared_lab


def nbctl(lab: Lab, *words: str) -> None:
    lab.node("c1").run(["ovn-nbctl", *words]).checked(subject="c1")


@asynccontextmanager
async def store(lab: Lab) -> AsyncIterator[Client]:
    """Connect to the Ovenbird database and declare the network and the ports."""
    socket = lab.node("c1").path("/run/ovenbird/db.sock")
    async with Client("Ovenbird", [f"unix:{socket}"]) as client:
        await client.wait_connected(timeout_s=READY_S)
        txn = Transaction()
        declared: list[tuple[str, str, dict[str, Any], dict[str, str]]] = [("Network", "blue", NETWORK, {})]
        declared += [("Port", name, {"network": "blue"}, assigned) for name, assigned in PORTS.items()]
        for kind, name, spec, assigned in declared:
            row = {"kind": kind, "name": name, "spec": json.dumps(spec), "assigned": json.dumps(assigned)}
            txn.insert("Object", row, uuid=row_uuid("Object", f"{kind}/{name}"))
        with suppress(DuplicateUuid):  # they stay for the whole module
            await client.transact(txn)
        try:
            yield client
        finally:
            txn = Transaction()
            txn.delete("Attachment", where=[])
            await client.transact(txn)
            await eventually(lambda: not leftovers(lab), within_s=10)


def leftovers(lab: Lab) -> list[str]:
    """Return the namespaces, links and OVS ports of workloads that remain on the compute hosts."""
    found: list[str] = []
    for node in (lab.node("n1"), lab.node("n2")):
        found += node.run(["ip", "netns", "list"]).stdout.split()
        found += [line for line in node.run(["ip", "-br", "link"]).stdout.splitlines() if line.startswith("w-")]
        found += [port for port in node.run(["ovs-vsctl", "list-ports", "br-int"]).stdout.split() if port[:2] == "w-"]
    return found


async def attach(client: Client, port: str, node: str, **spec: str) -> None:
    txn = Transaction()
    txn.insert("Attachment", {"port": port, "node": node, "spec": json.dumps(spec)})
    await client.transact(txn)


async def status(client: Client, port: str) -> dict[str, str]:
    txn = Transaction()
    txn.select("Attachment", where=[("port", "==", port)], columns=["status"])
    rows = (await client.transact(txn)).rows(0)
    return dict(json.loads(rows[0]["status"] or "{}")) if rows else {}


async def attached(client: Client, port: str, *, within_s: float = 20) -> dict[str, str]:
    async def is_attached() -> dict[str, str]:
        now = await status(client, port)
        return now if now.get("state") == "attached" else {}

    return dict(await eventually(is_attached, within_s=within_s))


def ping(lab: Lab, node: str, port: str, address: str) -> bool:
    return lab.node(node).workload(port).run(["ping", "-c1", "-W1", address], timeout_s=10).status == 0


def pids(lab: Lab, node: str) -> dict[str, int]:
    return {name: one.pid for name, one in lab.node(node).pids().items() if name != "agent"}


def events(lab: Lab, node: str, event: str) -> list[dict[str, Any]]:
    lines = complete_lines(lab.node(node).disk("/var/log/ovenbird/agent.log"))
    return [line for line in map(json.loads, lines) if line["event"] == event]


def restart_agent(lab: Lab, node: str) -> None:
    agent = lab.node(node).daemon("agent")
    agent.signal(signal.SIGTERM)
    assert agent.wait_gone(timeout_s=10)
    lab.up()


def session_niceness(pid: int) -> int:
    return int(Path(f"/proc/{pid}/autogroup").read_text().split()[-1])


async def test_daemons_and_agent_have_cpu_priority_also_after_adoption(lab: Lab):
    def precedence(node: str) -> dict[str, tuple[int, int]]:
        """Return each daemon's niceness: that of its autogroup (among sessions) and its own (within the session)."""
        return {
            name: (session_niceness(one.pid), os.getpriority(os.PRIO_PROCESS, one.pid))
            for name, one in lab.node(node).pids().items()
        }

    for node in ("c1", "g1", "n1"):
        want = {**{name: (-5, -10) for name in pids(lab, node)}, "agent": (-8, 0)}
        if node != "c1":
            want |= {"ovs-vswitchd": (-10, -10), "ovn-controller": (-7 if node == "g1" else -5, -10)}
        await eventually(lambda node=node, want=want: precedence(node) == want, within_s=10)
    Path(f"/proc/{lab.node('g1').daemon('vswitchd').pid}/autogroup").write_text("0")
    restart_agent(lab, "g1")
    await eventually(lambda: {session for session, _ in precedence("g1").values()} == {-10, -8, -7, -5}, within_s=20)


async def test_workloads_on_two_hosts_reach_each_other_and_leave_nothing_behind(lab: Lab):
    async with store(lab) as client:
        await attach(client, "vm1", "n1", type="namespace", address="dhcp")
        await attach(client, "vm2", "n2", type="namespace", address="static")
        assert (await attached(client, "vm1"))["address"] == "192.168.1.11"
        assert (await attached(client, "vm2"))["address"] == "192.168.1.12"
        await eventually(lambda: ping(lab, "n1", "vm1", "192.168.1.12"), within_s=10)
        await eventually(lambda: ping(lab, "n2", "vm2", "192.168.1.1"), within_s=10)
        link = lab.node("n1").workload("vm1").run(["cat", "/sys/class/net/eth0/mtu"]).stdout.strip()
        assert link == "1400"  # from DHCP
        # A workload must not reach the host's own network stack by bypassing Open vSwitch.
        arping = ["arping", "-c", "2", "-w", "2", "-I", "eth0", address_of(lab, "n1")]
        assert "0 response" in lab.node("n1").workload("vm1").run(arping).stdout


async def test_existing_interface_is_attached_and_released(lab: Lab):
    node = lab.node("n1")
    node.run(["ip", "link", "add", "tap0", "type", "veth", "peer", "name", "guest0"]).checked(subject="n1")
    try:
        async with store(lab) as client:
            await attach(client, "vm3", "n1", type="interface", interface="tap0")
            await attached(client, "vm3")
            await attach(client, "vm2", "n1", type="interface", interface="tap0")
            await attach(client, "vm1", "n1", type="interface", interface="no-such")

            async def refused() -> bool:
                return (
                    (await status(client, "vm2")).get("state") == "failed" == (await status(client, "vm1")).get("state")
                )

            await eventually(refused, within_s=10)
            assert "attached to port vm3" in (await status(client, "vm2"))["detail"]
            assert "interface 'no-such' does not exist" in (await status(client, "vm1"))["detail"]
            up = ["ovn-nbctl", "--timeout=5", "wait-until", "Logical_Switch_Port", "vm3", "up=true"]
            assert lab.node("c1").run(up).status == 0
        listed = ["ovs-vsctl", "list-ports", "br-int"]
        await eventually(lambda: "tap0" not in node.run(listed).stdout.split(), within_s=5)
        assert "on-tap0" not in node.run(["nft", "list", "table", "netdev", "ovenbird"]).stdout
        assert Path(f"/proc/{node.require_init().pid}/root/sys/class/net/tap0").exists()
    finally:
        node.run(["ip", "link", "delete", "tap0"])


async def test_agent_restart_changes_nothing(lab: Lab):
    node = lab.node("n1")
    async with store(lab) as client:
        await attach(client, "vm1", "n1", type="namespace", address="dhcp")
        await attached(client, "vm1")
        before, size = pids(lab, "n1"), node.disk("/etc/openvswitch/conf.db").stat().st_size
        adopted = len(events(lab, "n1", "daemon.adopted"))
        restart_agent(lab, "n1")
        await eventually(lambda: len(events(lab, "n1", "daemon.adopted")) == adopted + 3, within_s=10)
        lab.node("n1").run(["ovs-vsctl", "--timeout=5", "--no-wait", "get", "Open_vSwitch", ".", "cur_cfg"])
        # A new heartbeat proves that the agent has finished starting.
        async with Replica(
            client, {"Node": ["name", "heartbeat_s"]}, where={"Node": [("name", "==", "n1")]}
        ) as replica:
            await replica.ready(timeout_s=5)
            seen = replica.version
            await replica.wait_until(lambda now: now.version > seen, timeout_s=15)
        assert pids(lab, "n1") == before
        assert node.disk("/etc/openvswitch/conf.db").stat().st_size == size
        await eventually(lambda: ping(lab, "n1", "vm1", "192.168.1.1"), within_s=10)


async def test_traffic_returns_after_vswitchd_is_killed(lab: Lab):
    async with store(lab) as client:
        await attach(client, "vm1", "n1", type="namespace", address="dhcp")
        await attach(client, "vm2", "n2", type="namespace", address="static")
        await attached(client, "vm1")
        await attached(client, "vm2")
        await eventually(lambda: ping(lab, "n1", "vm1", "192.168.1.12"), within_s=10)
        before = pids(lab, "n1")
        lab.node("n1").daemon("vswitchd").signal(signal.SIGKILL)
        await eventually(lambda: pids(lab, "n1").get("ovs-vswitchd") not in (None, before["ovs-vswitchd"]), within_s=5)
        await eventually(lambda: ping(lab, "n1", "vm1", "192.168.1.12"), within_s=10)
        assert pids(lab, "n1")["ovn-controller"] == before["ovn-controller"]
        # The tunnels were blocked until the flows were installed, and the block has been removed completely.
        assert events(lab, "n1", "switch.released")[-1]["flows"] > 0
        assert "6081" not in lab.node("n1").run(["ovs-ofctl", "dump-flows", "br-phy"]).stdout
        assert "flow-restore-wait" not in lab.node("n1").run(["ovs-vsctl", "get", "open", ".", "other_config"]).stdout
        addresses = lab.node("n1").run(["ip", "-br", "-4", "address", "show", "br-phy"]).stdout
        assert address_of(lab, "n1") in addresses


async def test_lost_conf_db_is_recreated(lab: Lab):
    node = lab.node("n1")
    async with store(lab) as client:
        await attach(client, "vm1", "n1", type="namespace", address="dhcp")
        await attached(client, "vm1")
        node.disk("/etc/openvswitch/conf.db").unlink()
        node.daemon("ovsdb-server").signal(signal.SIGKILL)
        has_port = ["ovs-vsctl", "--timeout=2", "port-to-br", "w-vm1"]
        await eventually(lambda: node.run(has_port).stdout.strip() == "br-int", within_s=15)
        await eventually(lambda: ping(lab, "n1", "vm1", "192.168.1.1"), within_s=15)


async def test_a_power_cycle_brings_the_workload_back(lab: Lab):
    async with store(lab) as client:
        await attach(client, "vm1", "n1", type="namespace", address="dhcp")
        await attached(client, "vm1")
        lab.power_off("n1")
        lab.power_on("n1")
        await eventually(lambda: "vm1" in lab.node("n1").run(["ip", "netns"]).stdout, within_s=15)
        await eventually(lambda: ping(lab, "n1", "vm1", "192.168.1.1"), within_s=15)


async def test_attachment_deleted_while_the_agent_is_down_is_cleaned_up(lab: Lab):
    async with store(lab) as client:
        await attach(client, "vm1", "n1", type="namespace", address="static")
        await attached(client, "vm1")
        agent = lab.node("n1").daemon("agent")
        agent.signal(signal.SIGTERM)
        assert agent.wait_gone(timeout_s=2)
        txn = Transaction()
        txn.delete("Attachment", where=[("port", "==", "vm1")])
        await client.transact(txn)
        assert leftovers(lab)
        lab.up()
        await eventually(lambda: not leftovers(lab), within_s=10)


@pytest.mark.parametrize(
    "undo",
    [
        "ip link delete w-vm1; umount /run/netns/vm1",
        "ip link set w-vm1 down; ip -n vm1 address flush eth0; ip -n vm1 link set eth0 down",
        "ip -n vm1 route delete default",
    ],
    ids=["namespace", "links", "route"],
)
async def test_interrupted_attachment_is_completed(lab: Lab, undo: str):
    node = lab.node("n1")
    record = node.disk("/var/lib/ovenbird/attachments.json")
    async with store(lab) as client:
        await attach(client, "vm1", "n1", type="namespace", address="static")
        await attached(client, "vm1")
        agent = node.daemon("agent")
        agent.signal(signal.SIGTERM)
        assert agent.wait_gone(timeout_s=10)
        known = json.loads(record.read_text())
        del known["made"]["vm1"]["settings"]
        record.write_text(json.dumps(known))
        node.run(["sh", "-ec", undo]).checked(subject="n1")
        lab.up()
        await eventually(lambda: "192.168.1.1 " in node.run(["ip", "-n", "vm1", "route"]).stdout, within_s=15)
        await eventually(lambda: ping(lab, "n1", "vm1", "192.168.1.1"), within_s=10)


async def test_recreated_database_does_not_detach_workloads(lab: Lab):
    node = lab.node("n1")
    record = node.disk("/var/lib/ovenbird/attachments.json")
    async with store(lab) as client:
        await attach(client, "vm1", "n1", type="namespace", address="static")
        await attached(client, "vm1")
        agent = node.daemon("agent")
        agent.signal(signal.SIGTERM)
        assert agent.wait_gone(timeout_s=2)
        known = json.loads(record.read_text())
        record.write_text(json.dumps({**known, "cluster_id": "11111111-2222-3333-4444-555555555555"}))
        txn = Transaction()
        txn.delete("Attachment", where=[("port", "==", "vm1")])
        await client.transact(txn)
        lab.up()
        refusal = "no attachments for these workloads on this host: vm1"
        await eventually(lambda: any(refusal in one["error"] for one in events(lab, "n1", "part.failed")), within_s=10)
        await eventually(lambda: ping(lab, "n1", "vm1", "192.168.1.1"), within_s=10)
        record.write_text(json.dumps(known))
        await eventually(lambda: not leftovers(lab), within_s=15)


async def test_a_foreign_namespace_of_the_ports_name_is_not_touched(lab: Lab):
    node = lab.node("n1")
    node.run(["ip", "netns", "add", "vm1"]).checked(subject="n1")
    try:
        async with store(lab) as client:
            await attach(client, "vm1", "n1", type="namespace", address="static")

            async def refused() -> bool:
                return (await status(client, "vm1")).get("state") == "failed"

            await eventually(refused, within_s=10)
            before = len(events(lab, "n1", "attachment.detached"))
            txn = Transaction()
            txn.delete("Attachment", where=[])
            await client.transact(txn)
            (detached,) = await eventually(lambda: events(lab, "n1", "attachment.detached")[before:], within_s=5)
            assert detached["port"] == "vm1"
            assert "vm1" in node.run(["ip", "netns"]).stdout
            node.run(["ip", "netns", "delete", "vm1"])
    finally:
        node.run(["ip", "netns", "delete", "vm1"])


async def test_restarted_gateway_attracts_no_traffic_before_it_has_flows(lab: Lab):
    """BFD of a restarted switch must stay down until ovn-controller has installed its flows."""
    async with store(lab) as client:
        await attach(client, "vm1", "n1", type="namespace", address="static")
        await attached(client, "vm1")
        gateway, before = lab.node("g1"), len(events(lab, "g1", "switch.released"))
        # While ovn-controller is stopped, no flows can be installed, so the tunnels must stay blocked.
        held = gateway.daemon("ovn-controller")
        held.signal(signal.SIGSTOP)
        try:
            gateway.daemon("vswitchd").signal(signal.SIGKILL)
            shut = ["ovs-ofctl", "dump-flows", "br-phy", "udp,tp_dst=6081"]
            await eventually(lambda: "actions=drop" in gateway.run(shut).stdout, within_s=5)
            assert ping_host(lab, "g1", address_of(lab, "c1"))  # but the underlay works
            assert len(events(lab, "g1", "switch.released")) == before
            assert session_niceness(gateway.daemon("agent").pid) == -7, "traffic waits for the agent"
        finally:
            held.signal(signal.SIGCONT)  # unless the agent has replaced it already
        await eventually(lambda: len(events(lab, "g1", "switch.released")) > before, within_s=15)
        assert "actions=drop" not in gateway.run(shut).stdout
        await eventually(lambda: session_niceness(gateway.daemon("agent").pid) == -2, within_s=10)


async def test_tunnels_stay_blocked_while_a_booting_gateway_is_slow_to_set_up_its_links(lab: Lab):
    lab.power_off("g1")
    lab.power_on("g1", agent=False)
    gateway, before = lab.node("g1"), {name: len(events(lab, "g1", name)) for name in (SWITCH_READY, SWITCH_RELEASED)}

    def is_blocked() -> bool:
        return "actions=drop" in gateway.run(["ovs-ofctl", "dump-flows", "br-phy", "udp,tp_dst=6081"]).stdout

    def logged(name: str) -> list[dict[str, Any]]:
        return events(lab, "g1", name)[before[name] :]

    gateway.run(["sh", "-c", SLOW_ETHTOOL]).checked(subject="g1")
    try:
        start_agent(gateway)
        await eventually(is_blocked, within_s=READY_S)
        assert session_niceness(gateway.daemon("agent").pid) == -7, "traffic waits for the agent"
        await eventually(lambda: not is_blocked() or logged(SWITCH_READY), within_s=60)
        assert logged(SWITCH_READY), "the tunnels opened before the links were set up"
        assert logged(SWITCH_READY)[0]["took_ms"] > 1000 * (LIFETIME_S + 1)
    finally:
        gateway.run(["umount", "--lazy", "/usr/local/sbin"])
    await eventually(lambda: logged(SWITCH_RELEASED), within_s=READY_S)


def address_of(lab: Lab, node: str) -> str:
    return next(host.address for host in lab.spec.cluster().hosts if host.name == node)


def ping_host(lab: Lab, node: str, address: str) -> bool:
    return lab.node(node).run(["ping", "-c1", "-W2", address], timeout_s=10).status == 0
