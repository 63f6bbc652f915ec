"""Established connections survive planned moves and, with continuous replication, the loss of a gateway."""

import contextlib
import json
import shlex
import sys
from functools import partial

import pytest
from tests.lab.blocking import blocked_port
from tests.lab.gateways.replication_support import (
    FOREIGN,
    GUEST,
    await_replicas,
    established,
    lost,
)
from tests.lab.gateways.replication_support import site as site  # noqa: PLC0414 - a fixture
from tests.lab.hosts.join_support import ovenbird
from tests.lab.labs import Topology
from tests.waiting import eventually_sync

from ovenbird.model.cluster import REPLICATION_PORT
from ovenbird.model.layout import Layout
from ovenbird_lab.drill.connections.run import DRAIN, FAILBACK, POWER_LOSS, run_event
from ovenbird_lab.drill.connections.site import (
    COMPUTE,
    LAB_FILE,
    ROUTER,
    UPSTREAM,
    Site,
    open_cases,
    prepared_site,
)
from ovenbird_lab.drill.connections.traffic import Endpoint
from ovenbird_lab.drill.load.testbed import document
from ovenbird_lab.lab.faults import Kill, LinkDown, Stop
from ovenbird_lab.lab.lab import Lab

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300), pytest.mark.topology(Topology.of(LAB_FILE))]

COUNT = 30


@pytest.fixture(scope="module")
def running(shared_lab: Lab) -> Site:
    site = prepared_site(shared_lab)
    site.first_mode = site.replication()["mode"]
    return site


def await_warning(site: Site, *words: str) -> None:
    def is_there():
        warnings = site.api.get("/v1/status")["warnings"]
        assert any(all(word in each for word in words) for each in warnings), warnings
        return True

    eventually_sync(is_there, within_s=40, every_s=0.5)


def await_traffic(site: Site) -> None:
    ping = ["ping", "-c1", "-w30", "-i0.2", UPSTREAM]
    site.lab.node(COMPUTE).workload("vm1").run(ping, timeout_s=40).checked(subject="ping")


@pytest.mark.ci
def test_connections_survive_a_drain_and_the_way_back_but_not_without_replication(site: Site) -> None:
    outcomes = [
        each for mode in ("planned", "off") for each in run_event(site, DRAIN, mode, connections=COUNT, idle_s=0)
    ]
    assert [each.event for each in outcomes] == [DRAIN, FAILBACK, DRAIN]
    assert [text for each in outcomes for text in (*each.failures(), *each.doubts())] == []
    assert outcomes[1].resets.sent == 21
    assert site.replication() == {"mode": "off"}


def test_young_connections_and_their_resets_survive_a_power_loss_without_tracking_in_midstream(site: Site) -> None:
    for name in ("g1", "g2"):
        site.lab.node(name).run(["sysctl", "net.netfilter.nf_conntrack_tcp_loose=0"]).checked()
    try:
        (outcome,) = run_event(site, POWER_LOSS, "continuous", connections=10 * COUNT, idle_s=0)
    finally:
        for name in ("g1", "g2"):
            site.lab.node(name).run(["sysctl", "net.netfilter.nf_conntrack_tcp_loose=1"])
    assert (list(outcome.failures()), outcome.resets.sent) == ([], 210)


def test_new_cluster_replicates_continuously_only_on_the_kernel_datapath(site: Site) -> None:
    is_kernel = site.datapath() == "system"
    assert site.first_mode == ("continuous" if is_kernel else "planned")
    site.set_replication("planned")
    assert ("gateway.replication" in {each["rule"] for each in site.api.get("/v1/check")["findings"]}) == is_kernel


def test_connections_survive_the_handover_before_a_shutdown(site: Site) -> None:
    site.set_replication("planned")
    node = site.lab.node(site.active())
    with site.endpoints() as endpoints:
        open_cases(endpoints, COUNT)
        node.run(["touch", str(Layout().shutdown_request)]).checked()
        eventually_sync(node.path(str(Layout().handed_over)).exists, within_s=30)
        site.lab.power_off(node.name)
        assert lost(endpoints) == {}
        assert not [each for each in site.api.get("/v1/status")["warnings"] if "connections" in each]


def test_drain_goes_ahead_and_warns_if_the_target_is_unreachable(site: Site) -> None:
    site.set_replication("planned")
    source, target = site.active(), site.lab.node(site.standby())
    with blocked_port(target, REPLICATION_PORT), site.endpoints() as endpoints:
        endpoints["vm1"].open("idle", UPSTREAM, 3, first_port=10_000)
        site.move("drain", node=source)
        await_warning(site, f"moved from {source} to {target.name} without all connections", "TCP port 6665")


def test_only_gateways_with_their_host_certificates_are_served(site: Site) -> None:
    site.set_replication("planned")
    program = f"""
import socket, ssl, sys
plain = socket.create_connection(({site.lab.node("g2").address!r}, {REPLICATION_PORT}), timeout=10)
context = ssl.create_default_context(cafile="/etc/ovenbird/tls/ca.pem")
context.check_hostname = False
if sys.argv[1:]:
    context.load_cert_chain(sys.argv[1] + "/host.pem", sys.argv[1] + "/host-key.pem")
try:
    plain.recv(100)
    secure = context.wrap_socket(plain)
    secure.sendall(b'{{"round": {{"ports": []}}}}\\n')
    print(secure.recv(100).decode(), end="")
except OSError:
    pass
"""
    copy = site.lab.node("g1").path("/run/n1")
    copy.mkdir()
    for name in ("host.pem", "host-key.pem"):
        (copy / name).write_bytes(site.lab.node(COMPUTE).disk(f"/etc/ovenbird/tls/{name}").read_bytes())

    def answer(node: str, *keys: str) -> str:
        return site.lab.node(node).run([sys.executable, "-c", program, *keys]).checked().stdout

    assert "result" in answer("g1", "/etc/ovenbird/tls")
    assert [answer("g1"), answer("g1", "/run/n1"), answer(COMPUTE, "/etc/ovenbird/tls")] == ["", "", ""]


def test_standby_follows_new_and_closed_connections_and_reports_them(site: Site) -> None:
    site.set_replication("continuous")
    standby = site.standby()
    with site.endpoints() as endpoints:
        open_cases(endpoints, COUNT)
        state = await_replicas(site, COUNT)
        assert (state["standby"], state["lag_s"] < 15) == (standby, True)
        assert established(site, standby) >= 21
        metrics = ovenbird(site.lab.node("c1"), "metrics").stdout
        assert f'ovenbird_router_connections_replicated{{router="{ROUTER}"}} {state["replicated"]}.0' in metrics
        assert "lag_s" in ovenbird(site.lab.node("c1"), "describe", "router", ROUTER).stdout
    eventually_sync(lambda: established(site, standby) == 0, within_s=20, every_s=0.5)


def test_connections_opened_without_central_hosts_survive_a_power_loss(site: Site) -> None:
    site.set_replication("continuous")
    active, standby = site.active(), site.standby()
    with site.endpoints() as endpoints:
        site.lab.power_off("c1")
        copy = site.lab.node(standby).path(f"{Layout().southbound_copy}.sock")
        eventually_sync(copy.exists, within_s=30, every_s=0.5)
        open_cases(endpoints, COUNT)
        wanted = established(site, active)
        eventually_sync(lambda: established(site, standby) >= wanted, within_s=20, every_s=0.5)
        site.lab.power_off(active)
        await_traffic(site)
        assert lost(endpoints) == {}


def test_replicas_return_after_the_standby_has_hung_and_lost_its_table(site: Site) -> None:
    site.set_replication("continuous")
    active, standby = site.active(), site.standby()
    with site.endpoints() as endpoints:
        open_cases(endpoints, COUNT)
        await_replicas(site, COUNT)
        hang = Stop(lab=site.lab, node=standby, daemon="agent")
        hang.inject()
        await_warning(site, f"a failover from {active} to {standby} would break connections", "no response")
        assert f'replication_degraded{{host="{active}"}} 1.0' in ovenbird(site.lab.node("c1"), "metrics").stdout
        hang.heal()
        await_replicas(site, COUNT)
        wanted = established(site, standby)
        Kill(lab=site.lab, node=standby, daemon="vswitchd").inject()
        eventually_sync(lambda: established(site, standby) >= wanted, within_s=30, every_s=0.5)
        site.wait_healthy()
        Kill(lab=site.lab, node=active, daemon="vswitchd").inject()
        await_traffic(site)
        assert lost(endpoints) == {}


def test_connections_survive_an_uplink_failure_and_the_way_back(site: Site) -> None:
    site.set_replication("continuous")
    active, standby = site.active(), site.standby()
    with site.endpoints() as endpoints:
        open_cases(endpoints, COUNT)
        await_replicas(site, COUNT)
        cut = LinkDown(lab=site.lab, node=active, interface="eth1")
        cut.inject()
        eventually_sync(lambda: site.active() == standby, within_s=20)
        assert lost(endpoints) == {}
        cut.heal()
        site.wait_healthy()
        site.move("move", router=ROUTER, to=active)
        site.wait_handed_over()
        assert lost(endpoints) == {}


def test_drain_whose_old_gateway_never_answers_is_not_taken_for_a_failover(site: Site) -> None:
    site.set_replication("planned")
    source, target = site.active(), site.standby()
    Stop(lab=site.lab, node=source, daemon="agent").inject()
    site.move("move", router=ROUTER, to=target)
    assert eventually_sync(lambda: site.api.get("/v1/gateways")["routers"][0]["cause"], within_s=20) == "move"
    assert site.active() == target != source


FILL = """
import asyncio, pathlib
from ovenbird.host.openflow.conntrack_messages import commit
from ovenbird.host.openflow.connection import Connection
from ovenbird.plan.conntrack.entries import UDP, Ends, Entry

async def fill():
    async with Connection(pathlib.Path("/run/openvswitch/br-int.mgmt")) as bridge:
        for block in range(1, 1100):
            ends = [Ends("192.0.2.1", "192.0.2.2", block, port) for port in range(1, 101)]
            await bridge.execute([commit(Entry(zone=999, protocol=UDP, original=e, reply=e.reversed())) for e in ends])
asyncio.run(fill())
"""


def test_overfull_table_suspends_replication_and_keeps_the_replicas(site: Site) -> None:
    if site.datapath() != "netdev":
        pytest.skip("only the userspace datapath has this limit")
    site.set_replication("continuous")
    active = site.active()
    with site.endpoints() as endpoints:
        endpoints["vm1"].open("idle", UPSTREAM, COUNT, first_port=10_000)
        await_replicas(site, COUNT)
        site.lab.node(active).run([sys.executable, "-c", FILL], timeout_s=60).checked()
        await_warning(site, f"{active} does not replicate its connections", "more than 100,000 entries")
        assert site.active() == active
        site.lab.power_off(active)
        await_traffic(site)
        assert lost(endpoints) == {}


FOREIGN_ROWS = f"""
ls-add provider -- lsp-add provider uplink -- lsp-set-type uplink localnet -- lsp-set-addresses uplink unknown
-- lsp-set-options uplink network_name=ext
{FOREIGN.format(name="neutron", n=71)} {FOREIGN.format(name="incus", n=72)}
-- lrp-set-gateway-chassis neutron-gw g1 20 -- lrp-set-gateway-chassis neutron-gw g2 10
-- --id=@a create HA_Chassis chassis_name=g1 priority=20 -- --id=@b create HA_Chassis chassis_name=g2 priority=10
-- --id=@group create HA_Chassis_Group name=incus ha_chassis=@a,@b -- set Logical_Router_Port incus-gw ha_chassis_group=@group
"""  # noqa: E501


@pytest.mark.destructive
@pytest.mark.timeout(600)
@pytest.mark.parametrize("mode", ["planned", "continuous"])
def test_connections_of_foreign_routers_survive_a_drain_the_power_off_and_the_failback(site: Site, mode: str) -> None:
    """The upstream server speaks first, so no packet of a guest can restore the translation of an idle connection."""
    (cluster,) = site.api.get("/v1/objects", query={"kind": "Cluster"})["objects"]
    settings = {"manage_foreign_routers": True, "connection_replication": mode}
    site.apply(document("Cluster", cluster["name"], cluster["spec"] | settings))
    central, compute = site.lab.node("c1"), site.lab.node(COMPUTE)
    central.run(["ovn-nbctl", *shlex.split(FOREIGN_ROWS)]).checked()

    def are_on(gateway: str) -> bool:
        listed = json.loads(ovenbird(central, "gateway", "list", "-o", "json").stdout or "{}").get("routers", ())
        return [each["active"] for each in listed if each["mode"] == "foreign"] == [gateway, gateway]

    eventually_sync(partial(are_on, "g1"), within_s=60, every_s=1)
    with site.endpoints() as endpoints, contextlib.ExitStack() as stack:
        guests = {}
        for name, number in (("neutron", 71), ("incus", 72)):
            compute.run(["sh", "-ec", GUEST.format(name=name, n=number)]).checked(subject=name)
            guests[name] = stack.enter_context(contextlib.closing(Endpoint(compute.workload(name))))

        def connect(stage: str, first_port: int) -> None:
            for name, guest in guests.items():
                guest.open(f"{name}-{stage}-idle", UPSTREAM, 3, first_port=first_port)
                guest.open(f"{name}-{stage}-receiving", UPSTREAM, 3, first_port=first_port + 10)
                guest.open(f"{name}-{stage}-udp", UPSTREAM, 3, first_port=first_port + 20, protocol="udp")

        connect("before", 10_000)
        site.wait_healthy()
        ovenbird(central, "gateway", "drain", "g1", "--require-safe").checked()
        site.lab.power_off("g1")
        assert lost(endpoints) == {}
        assert are_on("g2")

        connect("drained", 11_000)
        site.lab.up()
        ovenbird(central, "gateway", "undrain", "g1").checked()
        eventually_sync(partial(are_on, "g1"), within_s=180, every_s=1)
        site.wait_handed_over()
        assert lost(endpoints) == {}
