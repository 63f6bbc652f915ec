"""A guest's connections, and everything that depends on its host, follow it through a live migration."""

import contextlib
import itertools
import json
import re
from collections.abc import Callable, Iterator

import pytest
from tests.lab.blocking import blocked_port
from tests.lab.cluster.site import ADDRESS as OTHERS
from tests.lab.cluster.site import OUTSIDE, RunningCluster, ping
from tests.lab.connections import Streams
from tests.lab.guest_events import LiveMigration, network_namespace, shell
from tests.waiting import eventually_sync

from ovenbird.model.cluster import MIGRATION_PORT
from ovenbird_lab.lab.faults import Kill, Stop

pytestmark = pytest.mark.lab

PORT, MAC, ADDRESS, VIRTUAL = "mover", "52:54:00:00:00:75", "192.168.1.75", "192.168.1.76"
PUBLIC, VIRTUAL_PUBLIC, USED = "172.16.0.175", "172.16.0.176", "172.16.0.177"
SERVICE = 8075
TARGETS = f"[{{port: {SERVICE}, targets: [{{port: vm2}}]}}]"
KEYS = (
    ("LoadBalancer", "used"),
    *(("FloatingIP", name) for name in (PORT, "held")),
    *(("Port", name) for name in ("held", PORT)),
    ("SecurityGroup", PORT),
)
PLUG = f"""
ip netns add {PORT}
ip link add {PORT} up type veth peer name eth0 netns {PORT}
ip netns exec {PORT} ethtool -K eth0 tx off > /dev/null
ip -n {PORT} link set eth0 address {MAC} up
for address in {ADDRESS} {VIRTUAL}; do ip -n {PORT} address add $address/24 dev eth0; done
ip -n {PORT} route add default via 192.168.1.1
ovs-vsctl add-port br-int {PORT} -- set Interface {PORT} external_ids:iface-id={PORT}
"""


def port(*hosts: str) -> str:
    spec = f"network: blue, address: {ADDRESS}, mac: '{MAC}', security_groups: [{PORT}]"
    return f"{{kind: Port, name: {PORT}, spec: {{{spec}{f', hosts: {list(hosts)}' if hosts else ''}}}}}"


def floating_ip(name: str, address: str, *, is_distributed: bool) -> str:
    spec = f"network: public, port: {name}, address: {address}, distributed: {str(is_distributed).lower()}"
    return f"{{kind: FloatingIP, name: {name}, spec: {{{spec}}}}}"


DECLARED = (
    f"{{kind: SecurityGroup, name: {PORT}, spec: {{in: [{{protocol: icmp}}, {{protocol: tcp, ports: [{SERVICE}]}}]}}}}",
    port(),
    f"{{kind: Port, name: held, spec: {{network: blue, address: {VIRTUAL}, holders: [{PORT}]}}}}",
    floating_ip(PORT, PUBLIC, is_distributed=True),
    floating_ip("held", VIRTUAL_PUBLIC, is_distributed=False),
    f"kind: LoadBalancer\nname: used\nspec: {{network: public, address: {USED}, ports: {TARGETS}}}",
)


@pytest.fixture
def migration(breakable: RunningCluster) -> Iterator[LiveMigration]:
    site, source = breakable, breakable.lab.node("n1")
    site.apply("\n---\n".join(DECLARED))
    with contextlib.closing(LiveMigration(PORT, MAC, source, site.lab.node("n2"))) as made:
        shell(source, PLUG)
        yield made
    shell(source, f"ovs-vsctl --if-exists del-port {PORT}; ip link del {PORT} || :; ip netns del {PORT}")
    eventually_sync(lambda: not site.bound_to(PORT), within_s=20)
    site.delete(*KEYS)


@pytest.fixture
def streams(site: RunningCluster, migration: LiveMigration) -> Iterator[Streams]:
    """Downloads that the guest has asked for, and one upload to it."""
    guest, outside = site.lab.node("n1").path(f"/run/netns/{PORT}"), network_namespace(site.outside)
    eventually_sync(lambda: ping(site.outside, PUBLIC), within_s=20)
    with Streams() as made:
        for namespace in (guest, outside, site.lab.node("n2").path("/run/netns/vm2")):
            made.serve(namespace, SERVICE)
        for protocol, to in [*itertools.product(("tcp", "udp"), (OUTSIDE, OTHERS["vm2"])), ("tcp", USED)]:
            made.open(f"{protocol} from {to}", guest, protocol, (to, SERVICE), is_download=True, source=ADDRESS)
        made.open("upload", outside, "tcp", (PUBLIC, SERVICE), is_download=False)
        assert made.unanswered(within_s=20) == []
        yield made


def declare(site: RunningCluster, text: str) -> None:
    done = site.cli("apply", "-f", "-", "--wait", given=text)
    assert done.status == 0, done


def declare_hosts(site: RunningCluster, *hosts: str) -> None:
    declare(site, port(*hosts))


def is_held(site: RunningCluster) -> bool:
    """Have the guest announce the virtual IP, and return whether its floating IP responds."""
    shell(site.lab.node("n1"), f"ip netns exec {PORT} arping -q -c1 -w0 -U -I eth0 {VIRTUAL} || :")
    return ping(site.outside, VIRTUAL_PUBLIC)


@pytest.mark.ci
def test_connections_and_addresses_follow_the_guest_before_hosts_is_removed(
    site: RunningCluster, migration: LiveMigration, streams: Streams
) -> None:
    eventually_sync(lambda: is_held(site), within_s=20)
    declare_hosts(site, "n1", "n2")
    migration.begin()
    assert streams.silent(within_s=5) == []

    migration.switch()
    assert streams.silent(within_s=10) == []
    eventually_sync(lambda: ping(site.outside, PUBLIC), within_s=5)
    eventually_sync(lambda: ping(site.outside, VIRTUAL_PUBLIC), within_s=5)
    assert site.bound_to(PORT) == "n2"

    declare_hosts(site)
    assert streams.silent(within_s=5) == []


@pytest.mark.parametrize("source", [ADDRESS, VIRTUAL])
def test_packets_sent_before_a_distributed_floating_ip_has_followed_do_not_reset_the_connection(
    site: RunningCluster, migration: LiveMigration, streams: Streams, source: str
) -> None:
    """The gateway would translate them to the router's address, which the peer answers with a reset."""
    declare(site, floating_ip("held", VIRTUAL_PUBLIC, is_distributed=True))
    eventually_sync(lambda: is_held(site), within_s=20)
    guest = site.lab.node("n1").path(f"/run/netns/{PORT}")
    streams.open("sent", guest, "tcp", (OUTSIDE, SERVICE), is_download=False, source=source)
    assert streams.unanswered(within_s=20) == []
    declare_hosts(site, "n1", "n2")
    migration.begin()
    delay = Stop(lab=site.lab, node="c1", daemon="agent")
    delay.inject()
    delay.verify_injected()
    migration.switch()
    assert "sent" in streams.silent(within_s=1)
    delay.heal()
    assert streams.silent(within_s=15) == []


def test_arrival_outlasts_the_controller_and_ends_when_the_guest_stops(
    site: RunningCluster, migration: LiveMigration
) -> None:
    def requested() -> str:
        (row,) = site.nb("Logical_Switch_Port", "options", where=[f"name={PORT}"])
        return row["options"]["requested-chassis"]

    eventually_sync(lambda: ping(site.outside, PUBLIC), within_s=20)
    declare_hosts(site, "n1", "n2")
    migration.begin()
    migration.switch()
    eventually_sync(lambda: requested() == "n2", within_s=10)
    agent = Kill(lab=site.lab, node="c1", daemon="agent")
    agent.inject()
    agent.verify_injected()
    agent.heal()
    site.settled()
    assert site.cli("wait").status == 0
    assert requested() == "n2"
    assert ping(site.outside, PUBLIC)

    migration.close()
    eventually_sync(lambda: requested() == "n1,n2", within_s=30, every_s=0.5)


def test_status_warns_before_the_guest_moves_if_a_firewall_blocks_the_copy(
    site: RunningCluster, migration: LiveMigration, streams: Streams
) -> None:
    with blocked_port(site.lab.node("n1"), MIGRATION_PORT):
        declare_hosts(site, "n1", "n2")
        migration.begin()
        warning = f"not copied from n1: cannot connect to its TCP port {MIGRATION_PORT}"
        eventually_sync(lambda: any(warning in each for each in site.status()["warnings"]), within_s=15, every_s=0.5)
    eventually_sync(lambda: not any(warning in each for each in site.status()["warnings"]), within_s=15, every_s=0.5)
    migration.switch()
    assert streams.silent(within_s=10) == []


@pytest.mark.parametrize("daemon", ["agent", "ovn-controller", "ovsdb-server", "vswitchd"])
def test_connections_outlast_a_restart_of_their_hosts_daemons(
    site: RunningCluster, streams: Streams, daemon: str
) -> None:
    fault = Kill(lab=site.lab, node="n1", daemon=daemon)
    fault.inject()
    fault.verify_injected()
    fault.heal()
    eventually_sync(fault.is_back, within_s=30)
    eventually_sync(lambda: ping(site.outside, PUBLIC), within_s=40)
    site.settled()
    if daemon == "vswitchd" and site.facts("n1")["datapath"] == "netdev":  # the table was in its memory
        assert "upload" not in streams.silent(within_s=3)
    else:
        assert streams.silent(within_s=10) == []


@contextlib.contextmanager
def sent_to_agent(site: RunningCluster, host: str) -> Iterator[Callable[[], str]]:
    """Log SB's messages, and yield a function that returns the updates sent to a host's agent."""
    logs = {node: node.logs()["ovsdb-server-sb"] for node in site.centrals}
    offsets = {log: log.stat().st_size for log in logs.values()}
    update = re.compile(rf':{re.escape(site.lab.node(host).address)}:\d+: send notification.*"replica-')

    def updates() -> str:
        lines = (line for log, offset in offsets.items() for line in log.read_bytes()[offset:].decode().splitlines())
        return "\n".join(filter(update.search, lines))

    def set_level(level: str) -> None:
        for node in logs:
            shell(node, f"ovs-appctl -t /run/ovn/ovnsb_db.ctl vlog/set jsonrpc:file:{level}")

    set_level("dbg")
    try:
        yield updates
    finally:
        set_level("info")


def test_an_agent_is_not_sent_the_networks_and_migrations_of_other_hosts(site: RunningCluster) -> None:
    network = "{kind: Network, name: elsewhere, spec: {cidr: 192.168.77.0/24, physnet: ext, vlan: 77}}"

    def moving(name: str, *hosts: str) -> str:
        return f"{{kind: Port, name: {name}, spec: {{network: blue, hosts: {list(hosts)}}}}}"

    with sent_to_agent(site, "n2") as updates:
        declare(site, "\n---\n".join((network, moving("elsewhere", "n1", "g1"))))
        declare(site, "\n---\n".join((moving("coming", "n1", "n2"), moving("going", "n2", "n1"))))
        eventually_sync(lambda: "coming" in updates() and "going" in updates(), within_s=20)
        unwanted = updates().count("elsewhere")
    site.delete(*(("Port", name) for name in ("elsewhere", "coming", "going")), ("Network", "elsewhere"))
    assert unwanted == 0


@pytest.fixture
def hostnames(site: RunningCluster) -> None:
    for name in ("n1", "n2"):
        spec = site.api.get(f"/v1/objects/Host/{name}")["spec"] | {"hostname": f"{name}.example.org"}
        site.apply(json.dumps({"kind": "Host", "name": name, "spec": spec}))
    eventually_sync(lambda: sum("." in row["hostname"] for row in site.sb("Chassis", "hostname")) == 2, within_s=30)
    site.settled()


@pytest.mark.destructive
@pytest.mark.usefixtures("hostnames")
def test_connections_follow_a_port_that_is_requested_by_hostnames(
    site: RunningCluster, migration: LiveMigration, streams: Streams
) -> None:
    """Neutron writes these options. The controller is stopped, because it would write chassis names."""
    central, stop = site.central(), Stop(lab=site.lab, node="c1", daemon="agent")
    stop.inject()
    request = f"ovn-nbctl --wait=hv lsp-set-options {PORT} requested-chassis="
    shell(central, f"{request}n1.example.org,n2.example.org activation-strategy=rarp")
    migration.begin()
    migration.switch()
    shell(central, f"{request}n2.example.org")
    assert streams.silent(within_s=10) == []
    stop.heal()
