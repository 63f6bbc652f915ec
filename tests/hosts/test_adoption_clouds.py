"""The OVN of a running Incus or Neutron is adopted, drained, lost and restored as the manual says, under traffic."""

import json
import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest
from tests.hosts import foreign_routers
from tests.hosts.clouds import CHASSIS, PUBLIC, Cloud, Guest, IncusCloud, NeutronCloud
from tests.hosts.hand_built import chassis_name
from tests.hosts.manual import CENTRAL, ManualMachines
from tests.hosts.wires import OUTSIDE, Wires
from tests.lab.cluster.site import OUTAGE_DETECTIONS
from tests.lab.connections import Streams
from tests.waiting import eventually_sync

pytestmark = [pytest.mark.lab, pytest.mark.timeout(3600)]

RECOVERY = ("troubleshooting/disaster-recovery.md", "All central hosts are lost")
CLOUDS = {"incus": IncusCloud, "neutron": NeutronCloud}
MAX_OUTAGE_S = 1.0
DOWNLOADS, PORT = 5, 7300
NB_SOCKET = "unix:/run/ovn/ovnnb_db.sock"


@dataclass(frozen=True)
class Scene:
    """A cloud whose guests are not on their router's gateway, so that their traffic also needs a tunnel."""

    cloud: Cloud
    wires: Wires
    gateway: str
    web: Guest
    """It answers at `PUBLIC`."""
    client: Guest
    """It has only SNAT."""

    @property
    def site(self) -> ManualMachines:
        return self.cloud.site

    @contextmanager
    def traffic(self, event: str) -> Iterator[foreign_routers.Pings]:
        """Ping during the block, and check that downloads through SNAT go on after it.

        Their receiver is silent meanwhile, so nothing but the gateway's conntrack entries can keep them working.
        """
        with Streams() as streams, foreign_routers.pinging(self.wires, event, PUBLIC) as (pings,):
            streams.serve(self.wires.outside_namespace, PORT)
            for number in range(DOWNLOADS):
                streams.open(f"download {number}", self.client.namespace, "tcp", (OUTSIDE, PORT), is_download=True)
            assert streams.unanswered(within_s=30) == []
            assert streams.silent(within_s=30) == []
            yield pings
            assert streams.silent(within_s=30) == []

    def assert_manager_works(self, name: str) -> None:
        """Check that the manager starts a guest, which reaches the upstream host and another host's guest."""
        guest = self.cloud.launch(name, self.gateway)
        for address in (OUTSIDE, self.web.address):
            ping = ("nsenter", f"--net={guest.namespace}", "ping", "-c1", "-W1", address)
            eventually_sync(lambda ping=ping: self.wires.outside(*ping).returncode == 0, within_s=30, every_s=0.5)
        self.cloud.delete(guest)


def northbound(site: ManualMachines) -> dict[str, str]:
    """Return the table of each row in NB by its UUID, apart from Ovenbird's and those that configure the servers."""
    found = {}
    dump = site["h1"].do("ovsdb-client", "--format=json", "dump", NB_SOCKET, "OVN_Northbound")
    for table in map(json.loads, dump.splitlines()):
        name = table["caption"].split()[0]
        for row in (dict(zip(table["headings"], values, strict=True)) for values in table["data"]):
            if name not in ("NB_Global", "Connection", "SSL") and not re.search("ovenbird-(owner|epoch)", str(row)):
                found[row["_uuid"][1]] = name
    assert "Logical_Router" in found.values()
    return found


def switch_pids(site: ManualMachines) -> list[str]:
    return [site[name].do("pidof", "ovs-vswitchd") for name in CHASSIS]


def await_flows(site: ManualMachines) -> None:
    """Wait until every chassis has computed its flows from the current databases."""
    site.await_verdict("healthy")
    site["h1"].do("ovenbird", "db", "exec", "ovn-nbctl", "--timeout=60", "--wait=hv", "sync", timeout_s=90)


def start(cloud: Cloud, wires: Wires) -> Scene:
    site = cloud.site
    site.boot_new(*CENTRAL, root=foreign_routers.root(), masked=foreign_routers.MASKED)
    cloud.install()

    def active() -> list[str]:
        bound = site["h1"].do(
            "ovn-sbctl", "--bare", "--columns=chassis", "find", "Port_Binding", "type=chassisredirect"
        )
        return site["h1"].do("ovn-sbctl", "get", "Chassis", bound.strip(), "hostname").split()

    (gateway,) = eventually_sync(active, within_s=30, every_s=1)
    (home,) = set(CHASSIS) - {gateway}
    web = cloud.launch("web", home)
    cloud.publish(web)
    return Scene(cloud, wires, gateway, web, cloud.launch("client", home))


@pytest.fixture(scope="module", params=CLOUDS)
def running(request: pytest.FixtureRequest, package: Path, disks: Path, wires: Wires) -> Iterator[Scene]:
    """The cloud, without Ovenbird."""
    site = ManualMachines(package, disks / request.param, wires)
    try:
        yield start(CLOUDS[request.param](site), wires)
    finally:
        site.remove()


@pytest.fixture
def adopted(running: Scene) -> Scene:
    """The cloud on Ovenbird."""
    if not running.site["h1"].run("systemctl", "is-active", "ovenbird").ok:
        adopt_hosts(running)
        connect_manager(running)
    running.site.await_verdict("healthy")
    return running


def adopt_hosts(scene: Scene) -> None:
    scene.site.install(*CENTRAL)
    scene.cloud.adopt()
    await_flows(scene.site)


def connect_manager(scene: Scene) -> None:
    scene.cloud.connect()
    scene.site.follow("how-to/foreign-routers.md", "Steps")


def assert_settings_are_kept(scene: Scene) -> None:
    for name in CHASSIS:
        host = scene.site[name]
        settings = host.do("ovs-vsctl", "--db=tcp:127.0.0.1:6640", "get", "Open", ".", "external_ids")
        for kept in (chassis_name(name), f"UPLINK:0e:00:00:00:00:0{name[1]}", 'ovn-remote-probe-interval="60000"'):
            assert kept in settings
        assert "OpenFlow13" in host.do("ovs-vsctl", "get", "Bridge", scene.cloud.bridge, "protocols")


def is_on(site: ManualMachines, host: str) -> bool:
    return list(foreign_routers.active_gateways(site).values()) == [host]


@pytest.mark.before("adopted")
def test_adoption_with_tls_keeps_traffic_rows_and_settings(running: Scene) -> None:
    site = running.site
    rows, pids = northbound(site), switch_pids(site)
    with running.traffic("adoption") as pings:
        adopt_hosts(running)
        assert northbound(site) == rows
        connect_manager(running)
    assert pings.outage_s <= MAX_OUTAGE_S
    assert switch_pids(site) == pids
    assert_settings_are_kept(running)
    running.assert_manager_works("adopted")


def test_connections_survive_a_drain_the_power_off_and_the_failback(adopted: Scene) -> None:
    site, gateway = adopted.site, adopted.gateway
    eventually_sync(lambda: is_on(site, gateway), within_s=60, every_s=1)
    with adopted.traffic("drain") as pings:
        answer = site["h1"].do("ovenbird", "gateway", "drain", gateway, "--wait", "-o", "json", timeout_s=120)
        assert is_on(site, adopted.web.host)
    assert pings.lost <= foreign_routers.MAX_LOST

    # The other gateway loses its only BFD peer, so OVN pauses the router until the agent has taken it over.
    assert json.loads(answer)["safe_to_switch_off"] is False
    limit_s = OUTAGE_DETECTIONS * site.status()["bfd_detect_ms"] / 1000
    with adopted.traffic("power off") as pings:
        site[gateway].pull_the_plug()
        eventually_sync(lambda: site.status().get("verdict") == "degraded", within_s=30, every_s=1)
    assert pings.outage_s <= limit_s

    with adopted.traffic("failback") as pings:
        site[gateway].boot()
        site["h1"].do("ovenbird", "gateway", "undrain", gateway)
        eventually_sync(lambda: is_on(site, gateway), within_s=180, every_s=1)
    assert pings.outage_s <= MAX_OUTAGE_S
    assert_settings_are_kept(adopted)


def replace_central_host(site: ManualMachines) -> None:
    """Destroy h1, and restore its backup on a new one. The manual's other commands are for three central hosts."""
    site["h1"].do("sh", "-c", "ovenbird backup create - > /root/off-site")
    backup = site["h1"].path("/root/off-site").read_bytes()
    site.lose("h1")
    site.boot_new("h1", root=foreign_routers.root(), masked=foreign_routers.MASKED)
    site.install("h1")
    site["h1"].path("/root/backup.tar.gz").write_bytes(backup)
    site["h1"].do("ovenbird", "init", "--roles", "central", timeout_s=300)
    site.follow(*RECOVERY, matching=r"backup\.tar\.gz")


def rejoin(site: ManualMachines, host: str) -> None:
    join = site["h1"].do("ovenbird", "host", "add", host, "--roles", "gateway,compute").split()
    site[host].do("ovenbird", "host", "reset", timeout_s=120)
    site[host].do(*join, "--uplink", "UPLINK=eth1", timeout_s=300)


def test_restore_after_the_loss_of_all_central_hosts_needs_no_help_from_the_manager(adopted: Scene) -> None:
    site = adopted.site
    adopted.cloud.stop()
    rows = northbound(site)
    with adopted.traffic("loss and restore") as pings:
        replace_central_host(site)
        for name in (adopted.gateway, adopted.web.host):
            rejoin(site, name)
        await_flows(site)
    assert pings.outage_s <= MAX_OUTAGE_S
    assert northbound(site) == rows
    assert_settings_are_kept(adopted)

    with adopted.traffic("return of the manager") as pings:  # new connections, through the new flows
        assert not adopted.cloud.is_running()
        adopted.cloud.connect()
        adopted.assert_manager_works("restored")
    assert pings.outage_s <= MAX_OUTAGE_S
    site.await_verdict("healthy")
