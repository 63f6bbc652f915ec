"""Encrypted tunnels on a running cluster: they fail closed, and no routine event interrupts them."""

import json
import os
import re
import signal
import socket
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial

import pytest
from tests.cache import CHECKOUT
from tests.kernel.ipsec.site import (
    CHASSIS,
    UNDERLAY_MTU,
    Pings,
    Underlay,
    ask_charon,
    charon_pids,
    dropping,
    ip,
    make_room,
    sas,
    sending_markers,
    set_cluster,
    switch,
)
from tests.lab.cluster.site import Capture, ping, ping_output, quiet
from tests.lab.gateways.replication_support import await_replicas, lost
from tests.lab.hosts.join_support import enter, ovenbird, token
from tests.lab.labs import Topology
from tests.waiting import eventually_sync, stays_true

from ovenbird.model.addresses import geneve_mtu
from ovenbird.model.cluster import KEY_FILES
from ovenbird.model.errors import Refused
from ovenbird.model.layout import Layout
from ovenbird.plan.ipsec.negotiation import NO_ANSWER, REJECTED
from ovenbird.plan.ipsec.strongswan import Credentials, connection
from ovenbird.plan.ipsec.xfrm import read_policies
from ovenbird_lab.drill.connections.site import LAB_FILE, UPSTREAM, Site, open_cases, prepared_site, wait_until
from ovenbird_lab.drill.load.testbed import document
from ovenbird_lab.lab.faults import Kill, LinkDown, Stop, heal
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.members import run_command
from ovenbird_lab.lab.node import Node, restart_agent
from ovenbird_lab.lab.partition import socket_of

pytestmark = [pytest.mark.lab, pytest.mark.timeout(900), pytest.mark.topology(Topology.of(LAB_FILE))]

CONNECTIONS, MAX_GAP_S = 10, 0.3
GUEST_MAC = "52:54:00:00:00:21"
PLUG = f"""
ip netns add guest
ip link add guest up type veth peer name eth0 netns guest address {GUEST_MAC}
ip -n guest link set eth0 up
ovs-vsctl add-port br-int guest -- set Interface guest external_ids:iface-id=guest
"""
LARGE_GENEVE = "udp dport 6081 ip length > 140 counter"
"""It leaves out BFD."""
ALL_POLICIES = {"out", "in", "fwd", "errors"}
ACQUIRE_TIMEOUT = ["sysctl", "-n", "net.core.xfrm_acq_expires"]


@pytest.fixture(scope="module")
def running(shared_lab: Lab) -> Site:
    assert "set the Cluster's underlay_mtu to 1463" in refusal(Site(shared_lab))
    make_room(Site(shared_lab))
    return prepared_site(shared_lab)


def restored(site: Site, verb: str) -> Site:
    heal(site.lab)
    site.lab.up()
    site.wait_healthy()
    switch(site, verb)
    return site


@pytest.fixture
def plain(running: Site) -> Site:
    return restored(running, "disable")


@pytest.fixture
def site(running: Site) -> Iterator[Site]:
    """The encrypted cluster. The test fails if the underlay carries plaintext Geneve or readable workload data."""
    restored(running, "enable")
    with plaintext(running) as capture, Underlay(running.lab) as underlay, sending_markers(running):
        yield running
    assert (capture.lines, underlay.markers) == ([], 0)


def plaintext(site: Site) -> Capture:
    return Capture(site.lab.fabric, "underlay", ["-c20", "udp dst port 6081"])


def refusal(site: Site, verb: str = "enable") -> str:
    with pytest.raises(Refused) as raised:
        switch(site, verb)
    return "\n".join(problem.render() for problem in raised.value.problems)


def bfd_flaps(site: Site) -> list[str]:
    argv = ["ovs-vsctl", "--bare", "--columns=bfd_status", "find", "Interface", "type=geneve"]
    return sorted(word for word in site.lab.node("n1").run(argv).checked().stdout.split() if "flap_count" in word)


@contextmanager
def uninterrupted(site: Site) -> Iterator[None]:
    """Require that the block causes no failover, no lost connection and no gap."""
    before = site.active(), bfd_flaps(site)
    with site.endpoints() as endpoints:
        open_cases(endpoints, CONNECTIONS)
        with Pings(site) as pings:
            yield
        print(f"longest gap: {pings.gap_s:.3f} s")  # noqa: T201 - shown by -rP
        assert pings.gap_s <= MAX_GAP_S
        assert lost(endpoints) == {}
    assert (site.active(), bfd_flaps(site)) == before


@contextmanager
def new_keys(site: Site, name: str = "n1") -> Iterator[None]:
    """Require that all keys of a host are replaced, and that no host keeps the old ones."""
    old = sas(site.lab.node(name))
    assert old
    yield
    for node in map(site.lab.node, CHASSIS):
        eventually_sync(lambda node=node: not old & sas(node), within_s=90, every_s=1)


def reasons(site: Site, rule: str) -> str:
    return "\n".join(reason["message"] for reason in site.api.get("/v1/status")["reasons"] if reason["rule"] == rule)


def await_reason(site: Site, rule: str, text: str) -> None:
    eventually_sync(lambda: text in reasons(site, rule), within_s=60, every_s=1)


def accepts_plaintext(site: Site) -> bool:
    """Send Geneve for vm1 from the namespace of c1, with a gateway's source address; return whether it arrives."""
    central, compute = site.lab.node("c1"), site.lab.node("n1")

    def southbound(*words: str) -> str:
        return central.run(["ovn-sbctl", "--db=unix:/run/ovn/ovnsb_db.sock", "--bare", *words]).checked().stdout

    columns = southbound("--columns=tunnel_key,datapath,mac", "find", "Port_Binding", "logical_port=vm1")
    port, datapath, mac = columns.split()[:3]
    vni = int(southbound("get", "Datapath_Binding", datapath, "tunnel_key"))
    frame = bytes.fromhex(mac.replace(":", "") + "02000000009988b6") + bytes(46)
    geneve = struct.pack("!BBHIHBBHH", 2, 0x40, 0x6558, vni << 8, 0x102, 0x80, 1, 99, int(port)) + frame
    with (
        Capture(compute.workload("vm1"), "eth0", ["ether proto 0x88b6"]) as capture,
        socket_of(central.require_init(), socket.SOCK_DGRAM) as sender,
    ):
        sender.setsockopt(socket.SOL_IP, socket.IP_TRANSPARENT, 1)
        sender.bind((site.lab.node("g1").address, 0))
        sender.sendto(geneve, (compute.address, 6081))
        with Pings(site):  # later packets have arrived by then
            pass
    return bool(capture.lines)


def test_blocked_ports_and_a_narrow_path_are_refused_beforehand(plain: Site) -> None:
    g1, g2, n1 = map(plain.lab.node, CHASSIS)
    with (
        dropping(g1, "udp dport 6668"),
        dropping(g2, "ip protocol esp"),
        dropping(n1, "ip protocol esp ip length 1500"),
    ):
        problems = refusal(plain)
    assert "UDP port 6668 (IKE) is blocked from g2, n1" in problems
    assert "ESP (IP protocol 50) is blocked from g1, n1" in problems
    assert "ESP of 1500 bytes is blocked from g1, g2" in problems
    heading, *steps = run_command(plain.lab.node("c1"), "ipsec", "enable", "--dry-run").splitlines()
    assert ("3 chassis would take these steps" in heading, len(steps)) == (True, 3)
    assert not charon_pids(n1)


@contextmanager
def offloading(node: Node) -> Iterator[None]:
    """Only set the option, because no NIC here could take a flow."""
    node.run(["ovs-vsctl", "--no-wait", "set", "Open_vSwitch", ".", "other_config:hw-offload=true"]).checked()
    try:
        yield
    finally:
        node.run(["ovs-vsctl", "--no-wait", "remove", "Open_vSwitch", ".", "other_config", "hw-offload"]).checked()


def test_hardware_offload_is_refused_and_reported(plain: Site) -> None:
    standby = plain.lab.node(plain.standby())
    restart = Kill(lab=plain.lab, node=standby.name, daemon="vswitchd").inject
    with offloading(standby):
        assert "hardware offload" in refusal(plain)
        wait_until("the agent has seen it", standby.path("/run/openvswitch/ovs-vswitchd.offloaded").exists)
    assert "hardware offload" in refusal(plain), "ovs-vswitchd keeps the option until it restarts"
    restart()
    eventually_sync(lambda: quiet(lambda: switch(plain, "enable")), within_s=30, every_s=1)
    with offloading(standby):
        await_reason(plain, "host.ipsec_offload", f"the tunnels of {standby.name} may carry plaintext")
    restart()


def test_guest_with_the_old_mtu_is_named_and_probed(plain: Site) -> None:
    central, compute = plain.lab.node("c1"), plain.lab.node("n1")
    plain.apply(document("Port", "guest", {"network": "blue", "address": "192.168.1.21", "mac": GUEST_MAC}))
    compute.run(["sh", "-ec", PLUG]).checked()
    try:
        eventually_sync(lambda: plain.api.get("/v1/guests")["guests"][0]["status"]["state"] == "attached", within_s=30)
        assert "so guest may still have an MTU above 1405" in refusal(plain)
        assert "would take" in run_command(central, "ipsec", "enable", "--dry-run", "--force")
        (cluster,) = plain.api.get("/v1/objects", query={"kind": "Cluster"})["objects"]
        lower = json.dumps(document("Cluster", cluster["name"], cluster["spec"] | {"underlay_mtu": 1400}))
        planned = plain.api.post("/v1/apply", {"documents": [{"file": "test", "text": lower}], "dry_run": True})
        assert "the running guests of guest keep the MTU 1405 (now 1342)" in str(planned["warnings"])
        probes = plain.api.post("/v1/connectivity", {"ports": ["guest"]}, timeout_s=60)["pings"]
        assert {probe["state"] for probe in probes if UPSTREAM in probe["to"]} == {"answered"}
    finally:
        compute.run(["sh", "-ec", "ovs-vsctl del-port guest; ip netns del guest"]).checked()
        eventually_sync(lambda: not plain.api.get("/v1/guests")["guests"], within_s=30)


def test_change_of_the_underlay_mtu_is_no_drift(running: Site) -> None:
    lowered = Site(running.lab)
    for mtu in (UNDERLAY_MTU - 8, UNDERLAY_MTU):
        make_room(lowered, mtu)
    assert "drift" not in run_command(running.lab.node("c1"), "events")
    # The second change may interrupt the agent while it applies the first to a namespace.
    workload = running.lab.node("n1").workload("vm1")
    wait_until(
        "vm1 has its MTU again", lambda: f"mtu {geneve_mtu(UNDERLAY_MTU)}" in workload.run(["ip", "link"]).stdout
    )


def test_turning_it_on_and_off_interrupts_nothing_and_leaves_nothing(plain: Site) -> None:
    central = plain.lab.node("c1")  # it has never run charon
    with uninterrupted(plain):
        assert run_command(central, "ipsec", "enable") == "the tunnels are encrypted\n"
    with plaintext(plain) as capture, Underlay(plain.lab) as underlay, Pings(plain):
        status, output = ping_output(plain.lab.node("n1").workload("vm1"), UPSTREAM, size=geneve_mtu(UNDERLAY_MTU))
        assert status == 0, output
        assert "encrypted with IPsec" in run_command(central, "status")
    assert (capture.lines, underlay.markers) == ([], 0)
    with pytest.raises(Refused, match="cannot change 'ipsec'"):
        set_cluster(plain, ipsec="off")
    with Underlay(plain.lab) as underlay, uninterrupted(plain), plaintext(plain) as capture:
        assert run_command(central, "ipsec", "disable") == "the tunnels are not encrypted\n"
    assert capture.lines
    assert underlay.markers
    for node in map(plain.lab.node, CHASSIS):
        assert (ip(node, "xfrm policy"), ip(node, "xfrm state"), charon_pids(node)) == ("", "", [])
        assert node.run(ACQUIRE_TIMEOUT).checked().stdout == central.run(ACQUIRE_TIMEOUT).stdout
        assert "querying policy failed" not in node.path(str(Layout().charon_log)).read_text()
        assert not node.path(str(Layout().ipsec_policies)).exists()


def test_operation_waits_for_keys_survives_its_executor_and_can_be_aborted(plain: Site) -> None:
    compute = plain.lab.node("n1")
    with uninterrupted(plain), dropping(compute, "udp sport 6668"):  # which the preflight checks do not use
        path = f"/v1/operations/{switch(plain, 'enable', wait=False)['operation']['id']}"
        restart_agent(plain.lab.node("c1"))
        wait_until("it says why", lambda: NO_ANSWER in plain.api.get(path)["operation"]["waiting"])
        plain.api.post(f"{path}/abort", {})
        wait_until("it is aborted", lambda: plain.api.get(path)["operation"]["state"] == "aborted")
    assert (plain.api.get("/v1/status")["ipsec"], charon_pids(compute)) == ("off", [])


def test_plaintext_is_neither_accepted_nor_sent_without_agent_strongswan_and_keys(plain: Site) -> None:
    compute = plain.lab.node("n1")
    assert accepts_plaintext(plain)
    switch(plain, "enable")
    assert not accepts_plaintext(plain)
    Stop(lab=plain.lab, node="n1", daemon="agent").inject()
    os.kill(*charon_pids(compute), signal.SIGKILL)
    compute.run(["nft", "flush", "ruleset"]).checked()
    assert not accepts_plaintext(plain)
    with plaintext(plain) as capture, Underlay(plain.lab) as underlay, sending_markers(plain):
        ip(compute, "xfrm state flush")
        assert not ping(compute.workload("vm1"), UPSTREAM)
        heal(plain.lab)
        eventually_sync(lambda: ping(compute.workload("vm1"), UPSTREAM), within_s=30)
    assert (capture.lines, underlay.markers) == ([], 0)
    ip(compute, "xfrm policy flush")
    eventually_sync(lambda: read_policies(ip(compute, "xfrm policy")) == ALL_POLICIES, within_s=10, every_s=0.2)


@pytest.mark.parametrize("fault", [signal.SIGTERM, signal.SIGKILL], ids=["restart", "crash"])
def test_restart_of_the_switch_quotes_no_decrypted_packet(site: Site, fault: signal.Signals) -> None:
    compute = site.lab.node("n1")
    (switch_pid,) = (process.pid for process in compute.processes() if process.command == "ovs-vswitchd")
    os.kill(switch_pid, fault)
    eventually_sync(lambda: switch_pid not in (process.pid for process in compute.processes()), within_s=10)
    wait_until("vm1 is online", lambda: ping(compute.workload("vm1"), UPSTREAM))


def test_rejected_tunnel_packet_is_quoted_only_without_the_policy_for_errors(running: Site) -> None:
    site, compute = restored(running, "enable"), running.lab.node("n1")
    Stop(lab=site.lab, node="n1", daemon="agent").inject()

    def markers() -> int:
        with Underlay(site.lab) as underlay, sending_markers(site), dropping(compute, LARGE_GENEVE, verdict="reject"):
            counted = partial(compute.run, ["nft", "list", "table", "inet", "block"])
            eventually_sync(lambda: re.search(r"packets \d\d", counted().stdout), within_s=20, every_s=0.3)
        return underlay.markers

    assert markers() == 0
    sender = site.lab.node(site.active())
    rule = "type filter hook output priority 0; udp dport 6081 udp sport set 6081;"  # one flow in 65,535 has that port
    sender.run(["nft", f"table inet port {{ chain out {{ {rule} }}; }}"]).checked()
    try:
        assert markers() == 0
    finally:
        sender.run(["nft", "delete table inet port"]).checked()
    ip(compute, "xfrm policy delete src 0.0.0.0/0 dst 0.0.0.0/0 proto udp sport 6081 dir out")
    assert markers() > 0


def test_routed_geneve_creates_no_state(site: Site) -> None:
    """The host routes for a namespace, as a BGP gateway does for its workloads."""
    compute = site.lab.node("n1")
    script = """
        ip netns add routed; ip link add routed up type veth peer name eth0 netns routed
        ip address add 10.7.0.1/24 dev routed; ip route add 10.8.0.0/16 dev routed
        sysctl -qw net.ipv4.conf.routed.forwarding=1
        ip -n routed address add 10.7.0.2/24 dev eth0; ip -n routed link set eth0 up
        ip -n routed route add default via 10.7.0.1; ip netns exec routed ping -c1 10.7.0.1
        ip netns exec routed bash -c 'for host in $(seq 50); do echo > /dev/udp/10.8.0.$host/6081; done'
        ip netns exec routed ping -c1 10.7.0.1; ip netns del routed
    """
    compute.run(["sh", "-ec", script], timeout_s=60).checked()
    assert "10.8.0." not in ip(compute, "xfrm state")


def test_blocked_ike_is_reported_at_the_next_ike_rekeying_which_costs_no_packet(site: Site) -> None:
    """Only the replies are lost, so the responders complete their part."""
    central, compute = site.lab.node("c1"), site.lab.node("n1")
    names = ask_charon(compute, "get-conns")["conns"]
    with uninterrupted(site):
        with dropping(compute, "udp dport 6668"):
            for name in names:
                ask_charon(compute, "rekey", ike=name)
            await_reason(site, "host.ipsec", "n1 cannot replace its IPsec keys with g1, g2")
            assert f'not_renewed{{host="n1",peer="g1",reason="{NO_ANSWER}"}} 1' in run_command(central, "metrics")
            assert "Allow UDP port 6668" in ovenbird(central, "status").stdout
        site.wait_healthy()


def test_blocked_esp_between_a_gateway_and_a_host_is_named(site: Site) -> None:
    active = site.lab.node(site.active())
    with dropping(site.lab.node("n1"), f"ip saddr {active.address} ip protocol esp"):
        await_reason(site, "gateway.loss", f"routers avoid gateway {active.name}")
        assert "ESP" in ovenbird(site.lab.node("c1"), "status").stdout


def test_rekeying_and_restarts_of_agents(site: Site) -> None:
    compute = site.lab.node("n1")
    with uninterrupted(site):
        with new_keys(site):
            ask_charon(compute, "rekey", child="geneve")
        for name in ask_charon(compute, "get-conns")["conns"]:
            ask_charon(compute, "rekey", ike=name)
        before = charon_pids(compute), sas(compute)
        for name in ("n1", site.active()):
            restart_agent(site.lab.node(name))
        site.wait_healthy()
        assert charon_pids(compute) == before[0]
        assert sas(compute) <= before[1]


@pytest.mark.parametrize("command", ["renew", "rotate-ca"])
def test_new_certificates(site: Site, command: str) -> None:
    with uninterrupted(site), new_keys(site):
        run_command(site.lab.node("c1"), "cert", command)


@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP], ids=["killed", "hung"])
def test_tunnels_outlive_strongswan(site: Site, fault: signal.Signals) -> None:
    gateway = site.lab.node(site.active())
    with uninterrupted(site), new_keys(site, gateway.name):
        os.kill(*charon_pids(gateway), fault)
        ask_charon(site.lab.node("n1"), "rekey", child="geneve")
        if fault is signal.SIGSTOP:
            await_reason(site, "host.ipsec", f"{gateway.name} cannot negotiate")


def test_pair_without_keys_is_named_with_the_cause(site: Site) -> None:
    central, compute = site.lab.node("c1"), site.lab.node("n1")
    with dropping(compute, "udp dport 6668"):
        ip(compute, "xfrm state flush")
        await_reason(site, "tunnel.no_keys", "n1 has no IPsec keys with g1, g2")
        assert NO_ANSWER in site.api.get("/v1/status")["matters"][0]["title"]
        assert f'keys_missing{{host="g1",peer="n1",reason="{NO_ANSWER}"}} 1' in run_command(central, "metrics")
        assert "no IPsec keys with g1, g2" in ovenbird(central, "check", "connectivity").stderr
    site.wait_healthy()


def test_certificate_is_accepted_only_from_its_own_host(site: Site) -> None:
    standby, cluster = site.lab.node(site.standby()), site.lab.spec.cluster()
    Stop(lab=site.lab, node=standby.name, daemon="agent").inject()

    def connect_as(name: str) -> None:
        files = Credentials(*(site.lab.node(name).path(f"/etc/ovenbird/tls/{file}").read_text() for file in KEY_FILES))
        settings = connection(replace(cluster.host(standby.name), name=name), cluster.host("n1"), files)
        ask_charon(standby, "load-key", type="any", data=files.key)
        ask_charon(standby, "load-conn", n1_test=settings)
        ask_charon(standby, "initiate", ike="n1_test", child="geneve")

    with pytest.raises(Refused, match="initiate"):
        connect_as(site.active())
    connect_as(standby.name)


def test_keys_return_after_strongswan_has_deleted_them_on_sigterm(site: Site) -> None:
    with Pings(site) as pings, new_keys(site):
        os.kill(*charon_pids(site.lab.node("n1")), signal.SIGTERM)
    print(f"longest gap: {pings.gap_s:.3f} s")  # noqa: T201


def test_gateway_without_uplink_yields_without_the_central_hosts(site: Site) -> None:
    active = site.lab.node(site.active())
    power_off_central(site)
    with Pings(site):
        LinkDown(lab=site.lab, node=active.name, interface="eth1").inject()
    assert not is_bfd_up(site.lab.node("n1"), active)


def power_off_central(site: Site) -> None:
    site.lab.power_off("c1")
    for gateway in map(site.lab.node, ("g1", "g2")):
        eventually_sync(gateway.path(f"{Layout().southbound_copy}.sock").exists, within_s=60, every_s=0.5)


def test_wrong_certificate_is_reported(site: Site) -> None:
    standby = site.lab.node(site.standby())
    paths = [f"/etc/ovenbird/tls/{name}" for name in ("host.pem", "host-key.pem")]
    own = {path: standby.path(path).read_text() for path in paths}
    with dropping(standby, "tcp sport 6660"):  # or it would renew
        try:
            for path in paths:
                standby.path(path).write_text(site.lab.node("c1").path(path).read_text())
            await_reason(site, "host.ipsec", REJECTED)
        finally:
            for path, text in own.items():
                standby.path(path).write_text(text)


def is_bfd_up(node: Node, peer: Node) -> bool:
    wanted = [f"options:remote_ip={json.dumps(peer.address)}", "bfd_status:state=up"]
    return bool(node.run(["ovs-vsctl", "--columns=name", "find", "Interface", *wanted]).stdout)


@pytest.mark.parametrize("has_central", [True, False], ids=["central", "no-central"])
def test_gateway_loses_power_and_returns(site: Site, has_central: bool) -> None:
    lab, compute = site.lab, site.lab.node("n1")
    active = lab.node(site.active())
    with site.endpoints() as endpoints:
        open_cases(endpoints, CONNECTIONS)
        await_replicas(site, CONNECTIONS)
        if not has_central:
            power_off_central(site)
        with Pings(site) as failover:
            lab.power_off(active.name)
        assert lost(endpoints) == {}
    with Pings(site) as boot, new_keys_at(compute, active):
        lab.power_on(active.name)
        eventually_sync(lambda: is_bfd_up(compute, active), within_s=120, every_s=1)
    print(f"failover: {failover.gap_s:.3f} s, return: {boot.gap_s:.3f} s")  # noqa: T201
    assert boot.gap_s <= (MAX_GAP_S if has_central else failover.gap_s)  # it preempts, as in stock OVN


def keys_with(node: Node, peer: Node) -> set:
    return {sa for sa in sas(node) if peer.address in (sa.source, sa.destination)}


@contextmanager
def new_keys_at(node: Node, peer: Node) -> Iterator[None]:
    old = keys_with(node, peer)
    yield
    eventually_sync(lambda: not old & sas(node), within_s=30, every_s=1)


def test_rebooted_gateway_gets_no_traffic_without_keys(site: Site) -> None:
    gateway, compute = site.lab.node(site.standby()), site.lab.node("n1")
    site.lab.power_off(gateway.name)
    site.lab.power_on(gateway.name, agent=False)
    gateway.run(["mount", "--bind", "/dev/null", "/usr/sbin/charon-systemd"]).checked()
    with Pings(site) as pings:
        site.lab.up()
        await_reason(site, "tunnel.no_keys", "is not installed")
        stays_true(lambda: not is_bfd_up(compute, gateway), for_s=10, every_s=1)
        gateway.run(["umount", "--lazy", "/usr/sbin/charon-systemd"]).checked()
        site.wait_healthy()
    assert pings.gap_s <= MAX_GAP_S


def test_compute_host_reboots(site: Site) -> None:
    compute = site.lab.node("n1")
    with new_keys(site):
        site.lab.power_off("n1")
        site.lab.power_on("n1", agent=False)
        # What systemd runs before ovs-vswitchd. Its later steps fail here, without ovsdb-server.
        script = (CHECKOUT / "packaging/open-vswitch").read_text()  # a node does not see a checkout in /tmp
        compute.run(["sh", "-c", script, "sh", "prepare-switch"])
        assert read_policies(ip(compute, "xfrm policy")) == ALL_POLICIES
        site.lab.up()
        wait_until("vm1 is online", lambda: ping(compute.workload("vm1"), UPSTREAM))


def test_it_can_be_turned_off_while_a_host_is_down(running: Site) -> None:
    site = restored(running, "enable")
    gateway = site.lab.node(site.standby())
    site.lab.power_off(gateway.name)
    eventually_sync(
        lambda: "--force" in ovenbird(site.lab.node("c1"), "ipsec", "disable", "--dry-run").stderr,
        within_s=60,
        every_s=3,
    )
    switch(site, "disable", force=True)
    site.lab.up()
    site.wait_healthy()
    assert (ip(gateway, "xfrm policy"), charon_pids(gateway)) == ("", [])


@pytest.mark.destructive
def test_host_joins_and_loses_its_access_when_it_is_removed(site: Site) -> None:
    central, compute, host = site.lab.node("c1"), site.lab.node("n1"), site.lab.node(site.standby())
    run_command(central, "host", "remove", host.name)
    eventually_sync(lambda: host.agent is None, within_s=60, every_s=1)
    assert (ip(host, "xfrm policy"), sas(host), charon_pids(host)) == ("", set(), [])
    wait_until("the cluster is healthy", lambda: site.api.get("/v1/status")["verdict"] == "healthy")
    with uninterrupted(site):
        enter(host, "join", token(site.lab, host.name), "--address", host.address, "--roles", "compute")
        eventually_sync(lambda: keys_with(compute, host), within_s=60, every_s=1)
        wait_until("the cluster is healthy", lambda: site.api.get("/v1/status")["verdict"] == "healthy")
    Stop(lab=site.lab, node=host.name, daemon="agent").inject()  # so that it keeps its certificate and its charon
    run_command(central, "host", "remove", host.name, "--force")
    eventually_sync(lambda: not keys_with(compute, host), within_s=3, every_s=0.2)
    for name in ask_charon(host, "get-conns")["conns"]:
        with pytest.raises(Refused, match="failed"):
            ask_charon(host, "initiate", ike=name, child="geneve")
