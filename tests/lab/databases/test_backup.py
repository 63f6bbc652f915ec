"""All central hosts lose their data. Workloads keep running before and after a backup is restored."""

import json
import os
import re
import shlex
import shutil
import signal
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from tests.interfaces.command import PROGRAM
from tests.lab.cluster.site import RunningCluster, ping
from tests.lab.gateways.foreign_routers_support import apply, await_healthy, nbctl, run
from tests.lab.hosts.join_support import asked, enter, ovenbird, token
from tests.lab.labs import Topology
from tests.waiting import eventually_sync

from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird_lab.drill.run.fault import make_fault
from ovenbird_lab.lab.faults import heal
from ovenbird_lab.lab.faults.databases import BACKUP_FILE, Restore
from ovenbird_lab.lab.faults.hosts import DiskReplaced
from ovenbird_lab.lab.lab import Lab

pytestmark = [pytest.mark.lab, pytest.mark.destructive]

DECLARED = """
kind: Network
name: blue
spec: {cidr: 192.168.1.0/24}
---
kind: Port
name: vm1
spec: {network: blue, address: 192.168.1.11}
---
kind: Port
name: vm2
spec: {network: blue, address: 192.168.1.12}
"""
PORT_HOSTS = {"vm1": "n1", "vm2": "n2"}


@pytest.fixture
def site(lab: Lab) -> RunningCluster:
    made = RunningCluster(lab)
    # A new ovn-northd would allocate the keys that the deleted network had.
    made.apply("{kind: Network, name: gone, spec: {cidr: 192.168.9.0/24}}")
    eventually_sync(lambda: made.sb("Datapath_Binding", "tunnel_key"), within_s=30)
    made.apply(DECLARED)
    eventually_sync(lambda: len(made.sb("Datapath_Binding", "tunnel_key")) == 2, within_s=30)
    made.delete(("Network", "gone"))
    for port, node in PORT_HOSTS.items():
        made.api.post("/v1/attachments", {"port": port, "node": node, "spec": {"type": "namespace"}})
    eventually_sync(lambda: ping(made.lab.node("n1").workload("vm1"), "192.168.1.12"), within_s=30)
    eventually_sync(lambda: len(made.sb("Datapath_Binding", "tunnel_key")) == 1, within_s=30)
    return made


def tunnel_keys(site: RunningCluster) -> tuple[list, dict]:
    ports = site.sb("Port_Binding", "logical_port", "tunnel_key")
    datapaths = site.sb("Datapath_Binding", "tunnel_key")
    return [row["tunnel_key"] for row in datapaths], {row["logical_port"]: row["tunnel_key"] for row in ports}


def lose_central_host(site: RunningCluster) -> None:
    make_fault(site.lab, "backup", ["c1"]).inject()
    make_fault(site.lab, "disk-replaced", ["c1"]).inject()
    heal(site.lab)


def assert_traffic_flows(site: RunningCluster, count: int) -> None:
    command = ["ping", "-q", "-c", str(count), "-i", "0.2", "-W", "1", "192.168.1.12"]
    sent = site.lab.node("n1").workload("vm1").run(command).stdout
    counts = re.search(r"(\d+) packets transmitted, (\d+) received", sent)
    assert counts is not None
    assert int(counts[2]) >= count - 1, sent


def assert_restored(site: RunningCluster) -> None:
    eventually_sync(lambda: site.status()["verdict"] == "healthy", within_s=60)
    assert {row["name"] for row in site.sb("Chassis", "name")} == set(PORT_HOSTS.values())
    assert {port: site.bound_to(port) for port in PORT_HOSTS} == PORT_HOSTS
    assert_traffic_flows(site, 5)


def has_new_southbound(site: RunningCluster) -> bool:
    """Whether ovn-northd has started to populate the new SB, after which ovn-controller may use it."""
    try:
        return bool(site.sb("SB_Global", "nb_cfg"))
    except OvenbirdError:
        return False


@pytest.mark.topology(Topology.sized(central=1, gateways=0, computes=2))
def test_host_in_the_new_cluster_reaches_a_host_that_has_not_moved_yet(site: RunningCluster) -> None:
    keys, central = tunnel_keys(site), site.lab.node("c1")
    lose_central_host(site)
    restore = Restore(lab=site.lab, node="c1")
    restore.create_cluster()
    assert central.run([*PROGRAM, "backup", "restore", BACKUP_FILE, "--hosts"]).status == 3  # it has networks now
    restore.move("n1")
    eventually_sync(lambda: any(row["name"] == "n1" for row in site.sb("Chassis_Private", "name")), within_s=30)
    assert_traffic_flows(site, 15)
    assert tunnel_keys(site) == keys
    restore.move("n2")
    assert_restored(site)
    attached = site.api.get("/v1/attachments")["attachments"]
    assert {each["port"]: each["node"] for each in attached} == PORT_HOSTS


@pytest.mark.topology(Topology.sized(central=1, gateways=0, computes=2, cluster_file=True))
def test_workloads_reach_each_other_before_and_after_the_backup_is_restored(site: RunningCluster) -> None:
    keys = tunnel_keys(site)
    lose_central_host(site)
    site.lab.node("c1").path(str(Layout().bootstrap_flag)).touch()
    eventually_sync(lambda: has_new_southbound(site), within_s=60)
    assert_traffic_flows(site, 40)
    make_fault(site.lab, "restore", ["c1"]).inject()
    assert_restored(site)
    assert tunnel_keys(site) == keys


OTHERS = """
nodes:
  - {name: c1, roles: [central, gateway]}
  - {name: g1, roles: [gateway, compute]}
  - {name: n1, roles: [compute]}
"""
OPTIONS = {
    "c1": "--roles central,gateway --uplink UPLINK=eth1 --chassis 6f1c7a52",
    "g1": "--roles gateway,compute --uplink UPLINK=eth1",
    "n1": "--roles compute",
}
CHASSIS = {"g1": "0b9e33d4", "n1": "c3d5e7f9"}
ADOPTED = {"bridges": {"UPLINK": "br-ex"}, "cms_options": ["enable-chassis-as-extport-host"]}
FOREIGN = """
ls-add outside -- lsp-add outside uplink -- lsp-set-type uplink localnet -- lsp-set-addresses uplink unknown
-- lsp-set-options uplink network_name=UPLINK
-- lr-add edge -- lrp-add edge edge-gw 0a:00:00:00:77:01 172.16.0.71/24
-- lsp-add outside gw-peer -- lsp-set-type gw-peer router -- lsp-set-addresses gw-peer router
-- lsp-set-options gw-peer router-port=edge-gw
-- lrp-set-gateway-chassis edge-gw 6f1c7a52 20 -- lrp-set-gateway-chassis edge-gw 0b9e33d4 10
-- ls-add inner -- set Logical_Switch inner other_config:subnet=192.168.7.0/24
-- lrp-add edge edge-in 0a:00:00:00:77:02 192.168.7.1/24
-- lsp-add inner in-peer -- lsp-set-type in-peer router -- lsp-set-addresses in-peer router
-- lsp-set-options in-peer router-port=edge-in -- lr-nat-add edge snat 172.16.0.71 192.168.7.0/24
-- lsp-add inner vm1 -- lsp-set-addresses vm1 dynamic -- lsp-add inner vm2 -- lsp-set-addresses vm2 dynamic
-- pg-add guests vm1 vm2 -- acl-add guests from-lport 1000 "inport == @guests && ip4" allow-related
"""
PLUG = """
set -e
ip netns add {port}
ip link add {port} up type veth peer name eth0 address {mac} netns {port}
ip netns exec {port} ethtool -K eth0 tx off
ip -n {port} link set eth0 up
ip -n {port} address add {address}/24 dev eth0
ip -n {port} route add default via 192.168.7.1
ovs-vsctl --timeout=5 add-port br-int {port} -- set Interface {port} external_ids:iface-id={port}
"""
GUESTS = {"vm1": "n1", "vm2": "g1"}
UPSTREAM = "172.16.0.254"


def create_central(lab: Lab, options: str) -> None:
    enter(lab.node("c1"), "init", *shlex.split(options))
    eventually_sync(lambda: ovenbird(lab.node("c1"), "get", "hosts").ok, within_s=30)


def specs(lab: Lab, kind: str) -> dict[str, dict]:
    def found() -> list[dict]:
        done = ovenbird(lab.node("c1"), "get", kind, "-o", "json")
        assert done.ok, done.stdout  # the agent restarts after a change of the hosts
        return json.loads(done.stdout)["objects"]

    return {each["name"]: each["spec"] for each in eventually_sync(found, within_s=30)}


def active_gateway(lab: Lab) -> str:
    routers = json.loads(ovenbird(lab.node("c1"), "gateway", "list", "-o", "json").stdout or "{}")
    return "".join(each["active"] or "" for each in routers.get("foreign_routers", ()))


def guest_addresses(lab: Lab) -> dict[str, list[str]]:
    """Return the MAC and IP address that ovn-northd has assigned to each guest."""
    return {
        port: nbctl(lab, "get", "Logical_Switch_Port", port, "dynamic_addresses").strip('"\n').split()
        for port in GUESTS
    }


@pytest.fixture
def cloud(lab: Lab) -> Lab:
    """Hosts as an adoption leaves them, with another system's guests, and its router off its preferred gateway."""
    create_central(lab, OPTIONS["c1"])
    for host, chassis in CHASSIS.items():
        enter(lab.node(host), "join", token(lab, host), *shlex.split(OPTIONS[host]), "--chassis", chassis)
    await_healthy(lab)
    changed = [("Host", name, specs(lab, "hosts")[name] | ADOPTED) for name in ("c1", "g1")]
    changed += [
        ("Cluster", name, spec | {"manage_foreign_routers": True}) for name, spec in specs(lab, "cluster").items()
    ]
    for each in changed:
        eventually_sync(lambda each=each: apply(lab, *each).ok, within_s=30)
    eventually_sync(lambda: lab.node("g1").run(["ovs-vsctl", "iface-to-br", "eth1"]).stdout == "br-ex\n", within_s=30)
    lab.node("g1").run(["ovs-vsctl", "clear", "Port", "eth1", "external_ids"]).checked()
    await_healthy(lab)
    # A new ovn-northd would allocate the keys that the deleted switch had.
    nbctl(lab, "--wait=sb", "ls-add", "gone")
    nbctl(lab, "--wait=sb", *shlex.split(FOREIGN), "--", "ls-del", "gone")
    for port, (mac, address) in guest_addresses(lab).items():
        lab.node(GUESTS[port]).run(["sh", "-c", PLUG.format(port=port, mac=mac, address=address)]).checked()
    run(lab, "client", "add", "cms", "--for", "incus", "--from", lab.node("g1").address, "--directory", "/run/client")
    eventually_sync(lambda: active_gateway(lab) == "c1", within_s=30)
    run(lab, "gateway", "move", "edge", "--to", "g1", "--wait")
    return lab


@contextmanager
def pinging(lab: Lab, target: str, *, most_lost: int) -> Iterator[None]:
    """Ping from vm1 five times a second during the block."""
    guest = lab.node("n1").workload("vm1")
    eventually_sync(lambda: ping(guest, target), within_s=30)
    command = ["ping", "-n", "-O", "-D", "-i", "0.2", "-w", "800", target]
    with tempfile.TemporaryFile("w+") as file:
        running = guest.popen(command, stdout=file, start_new_session=True)
        try:
            yield
        finally:
            os.killpg(running.pid, signal.SIGINT)
            running.wait(timeout=10)
        output = eventually_sync(
            lambda: (text := os.pread(file.fileno(), 1 << 22, 0).decode()).count("transmitted") and text, within_s=5
        )
    counts = re.search(r"(\d+) packets transmitted, (\d+) received", output)
    assert counts is not None
    unanswered = [line for line in output.splitlines() if "bytes from" not in line]
    assert int(counts[1]) - int(counts[2]) <= most_lost, "\n".join(unanswered)


@pytest.mark.timeout(900)
@pytest.mark.topology(Topology.of(OTHERS, agents=False))
def test_guests_of_another_system_keep_their_traffic_through_the_loss_and_the_restore(cloud: Lab) -> None:
    lab, central = cloud, cloud.node("c1")
    tables = ("Logical_Switch", "Logical_Router", "Logical_Router_Port", "Port_Group", "ACL", "NAT", "Gateway_Chassis")

    def state() -> tuple:
        rows = sorted(
            nbctl(lab, "--format=csv", *(word for each in tables for word in ("--", "list", each))).splitlines()
        )
        return rows, guest_addresses(lab), specs(lab, "hosts"), specs(lab, "cluster")

    before = state()
    with pinging(lab, before[1]["vm2"][1], most_lost=2), pinging(lab, UPSTREAM, most_lost=2):
        make_fault(lab, "backup", ["c1"]).inject()
        lost = DiskReplaced(lab=lab, node="c1")
        lost.inject()
        heal(lab)
        shutil.copyfile(Restore(lab=lab, node="c1").copy, central.path(BACKUP_FILE))
        create_central(lab, asked(central, "backup", "verify", BACKUP_FILE)["central_hosts"]["c1"])
        assert run(lab, "backup", "restore", BACKUP_FILE, "--hosts").stderr.count("warning") == 0
        log = central.path("/var/log/ovn/ovn-controller.log")
        logged = len(log.read_text())
        planned = asked(central, "backup", "restore", BACKUP_FILE, "--dry-run")
        assert {"outside", "inner", "edge"} <= {row["name"] for row in planned["foreign_rows"]["missing"]}
        (client,) = asked(central, "backup", "restore", BACKUP_FILE)["warnings"]
        # For longer than the failback delay: g1 and n1 would not follow the router to the new c1.
        lab.node("n1").workload("vm1").run(["ping", "-q", "-c75", UPSTREAM], timeout_s=100)
        assert state() == before
        assert "Claiming lport cr-edge-gw" not in log.read_text()[logged:], "c1 is only the standby"
        for host in ("g1", "n1"):
            ovenbird(lab.node(host), "host", "reset").checked(subject=host)
            enter(lab.node(host), "join", token(lab, host), *shlex.split(OPTIONS[host]))
            registered = ("db", "exec", "ovn-sbctl", "list", "Chassis_Private", CHASSIS[host])
            eventually_sync(lambda words=registered: ovenbird(central, *words).ok, within_s=60)
            sent = lab.node("n1").workload("vm1").run(["ping", "-q", "-c15", "-i0.2", UPSTREAM])
            assert sent.ok, f"after {host} has moved: {sent.stdout}"
        eventually_sync(lambda: active_gateway(lab) == "c1", within_s=90, every_s=1)  # which its owner prefers
        await_healthy(lab)
    assert (guest_addresses(lab), specs(lab, "hosts")) == before[1:3]
    run(lab, *shlex.split(client["hint"].split("`")[1])[1:], "--directory", "/run/client")
    assert [each["system"] for each in asked(central, "client", "list")["clients"]] == ["incus"]
