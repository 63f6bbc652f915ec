"""The OVN of a running Incus or Neutron is adopted, drained, lost and restored as the manual says, under traffic."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest
from tests.hosts import foreign_routers
from tests.hosts.clouds import CHASSIS, PUBLIC, Cloud, Guest, IncusCloud, NeutronCloud
from tests.hosts.debs import Packages
from tests.hosts.hand_built import chassis_name
from tests.hosts.manual import CENTRAL, Site
from tests.hosts.wires import OUTSIDE, Wires
from tests.lab.connections import Streams
from tests.waiting import eventually_sync

pytestmark = [pytest.mark.lab, pytest.mark.timeout(3600)]

RECOVERY = ("troubleshooting/disaster-recovery.md", "All central hosts are lost")
CLOUDS = {"incus": IncusCloud, "neutron": NeutronCloud}
MAX_OUTAGE_S = 1.0
DOWNLOADS, PORT = 5, 7300
NB_FILE = "/run/ovn/ovnnb_db.sock"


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
    def site(self) -> Site:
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


def northbound(site: Site) -> dict[str, str]:
    """Return the table of each row in NB by its UUID, apart from the rows that configure the servers."""
    found = {}
    dump = site["h1"].do("ovsdb-client", "--format=json", "dump", f"unix:{NB_FILE}", "OVN_Northbound")
    for table in map(json.loads, dump.splitlines()):
        name, column = table["caption"].split()[0], table["headings"].index("_uuid")
        found |= {row[column][1]: name for row in table["data"] if name not in ("NB_Global", "Connection", "SSL")}
    return found


def switch_pids(site: Site) -> list[str]:
    return [site[name].do("pidof", "ovs-vswitchd") for name in CHASSIS]


def await_flows(site: Site) -> None:
    """Wait until every chassis has computed its flows from the current databases."""
    site.await_verdict("healthy")
    site["h1"].do("ovenbird", "db", "exec", "ovn-nbctl", "--timeout=60", "--wait=hv", "sync", timeout_s=90)


def start(cloud: Cloud, wires: Wires) -> Scene:
    site = cloud.site
    site.boot_new(*CENTRAL, root=foreign_routers.root(), masked=("mariadb", "haproxy"))
    cloud.install()

    def active() -> list[str]:
        bound = site["h1"].do("ovn-sbctl", "--bare", "--columns=chassis", "find", "Port_Binding", "type=chassisredirect")
        return site["h1"].do("ovn-sbctl", "get", "Chassis", bound.strip(), "hostname").split()

    (gateway,) = eventually_sync(active, within_s=30, every_s=1)
    (home,) = set(CHASSIS) - {gateway}
    web = cloud.launch("web", home)
    cloud.publish(web)
    return Scene(cloud, wires, gateway, web, cloud.launch("client", home))


def adopt(scene: Scene) -> None:
    site = scene.site
    rows, pids = northbound(site), switch_pids(site)
    with scene.traffic("adoption") as pings:
        site.install(*CENTRAL)
        scene.cloud.adopt()
        await_flows(site)
        assert rows.items() <= northbound(site).items()
        scene.cloud.connect()
        site.follow("how-to/foreign-routers.md", "Steps")
    assert pings.outage_s <= MAX_OUTAGE_S
    assert switch_pids(site) == pids


def drain(scene: Scene) -> None:
    site = scene.site
    site.await_verdict("healthy")
    assert list(foreign_routers.active_gateways(site).values()) == [scene.gateway]
    with scene.traffic("drain and power off") as pings:
        site["h1"].do("ovenbird", "gateway", "drain", scene.gateway, "--wait", timeout_s=120)
        site[scene.gateway].pull_the_plug()
    assert pings.lost <= foreign_routers.MAX_LOST
    with scene.traffic("return") as pings:
        site[scene.gateway].boot()
        site["h1"].do("ovenbird", "gateway", "undrain", scene.gateway)
        is_back = lambda: scene.gateway in foreign_routers.active_gateways(site).values()  # noqa: E731
        eventually_sync(is_back, within_s=180, every_s=1)
    assert pings.lost <= foreign_routers.MAX_LOST


def lose_and_restore(scene: Scene) -> None:
    site = scene.site
    with scene.traffic("loss and restore") as pings:
        scene.cloud.stop()
        rows = northbound(site)
        site["h1"].do("sh", "-c", "ovenbird backup create - > /root/off-site")
        backup = site["h1"].path("/root/off-site").read_bytes()
        site.lose("h1")
        site.boot_new("h1", root=foreign_routers.root(), masked=("mariadb", "haproxy"))
        site.install("h1")
        site["h1"].path("/root/backup.tar.gz").write_bytes(backup)
        site["h1"].do("ovenbird", "init", "--roles", "central", timeout_s=300)
        site.follow(*RECOVERY, only_on="h1", matching=r"backup\.tar\.gz")
        for name in (scene.gateway, scene.web.host):
            join = site["h1"].do("ovenbird", "host", "add", name, "--roles", "gateway,compute").split()
            site[name].do("ovenbird", "host", "reset", timeout_s=120)
            site[name].do(*join, "--uplink", "UPLINK=eth1", timeout_s=300)
        await_flows(site)
    assert not scene.cloud.is_running()
    assert rows.items() <= northbound(site).items()
    assert pings.outage_s <= MAX_OUTAGE_S
