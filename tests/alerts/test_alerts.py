"""Triggers every alert with a real fault: Debian's Prometheus scrapes a lab, using the rules of examples/alerts.yaml.

The metrics are the product's own; only the waiting times are shorter (see `shorten_waits`). A case ends when all
expected alerts fire and no other is pending. An alert that is pending for a while and then clears, as it would in
production, does not count. `scripts/alerts` runs these tests. The alerts about IPsec keys need the kernel datapath, so
tests/kernel/ipsec checks their metrics instead.
"""

import json
import os
import re
import shutil
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import timedelta
from pathlib import Path

import pytest
from tests.lab.labs import Topology
from tests.lab.prometheus import configure, prometheus, query_labels
from tests.waiting import eventually_sync

from ovenbird.client.client import Client
from ovenbird.model.cluster import Database
from ovenbird.model.errors import Unavailable
from ovenbird.pki.ca import new_key, request
from ovenbird.pki.key_files import read_ca, write_host
from ovenbird.process.system.keys import tls_options
from ovenbird_lab.lab.faults import KINDS, heal
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.readiness import wait_ready

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

FASTER, LONGEST_S = 15, 40
"""40 s exceeds the 30 s after which a host counts as unreachable. Before that, its faults cannot be distinguished."""
SOON_S = 10
NOT_BY_HOSTS = ("GatewayDrained", "Paused", "BackupOld", "BackupExport", "Clock")
"""Alerts that an unreachable host cannot cause. They wait only `SOON_S`."""
CENTRALS = ("c1", "c2", "c3")
BACKUPS = "/var/lib/ovenbird/backups"
BACKUP_COMMAND = "/etc/ovenbird/backup-command"
NBCTL = ("ovn-nbctl", "--timeout=20")
SBCTL = ("ovn-sbctl", "--timeout=20")
LATER = {"kind": "Gizmo", "name": "later", "spec": "{}", "assigned": "{}", "revision": 1}
"""An object of a kind that only a later version knows."""
NETWORK = """
kind: Network
name: blue
spec: {cidr: 192.168.1.0/24ROUTER}
---
kind: Port
name: vm1
spec: {network: blue, address: 192.168.1.11}
"""
ROUTER = """
kind: ExternalNetwork
name: public
spec: {physnet: ext, cidr: 172.16.0.0/24, gateway: 172.16.0.254, pool: [172.16.0.100-172.16.0.199]}
---
kind: Router
name: r1
spec: {external: {network: public, address: 172.16.0.1}, gateways: {failback_delay_s: 5}}
---
"""
BALANCER = """
kind: LoadBalancer
name: web
spec: {network: public, health_check: {}, ports: [{port: 80, targets: [{port: TARGET}]}]}
"""
CATCH_ALL_S = 90
"""The catch-all alerts must wait longer than `LONGEST_S` plus the 30 s after which a host counts as unreachable."""


def shorten_waits(alerts: str) -> str:
    """Cut waiting times to a fifteenth, at most 40 s, and the disk forecast from three days to five minutes."""
    for name in NOT_BY_HOSTS:
        alerts = re.sub(rf"(Ovenbird{name}\n.*?)for: \d+[mh]", rf"\1for: {SOON_S}s", alerts, count=1, flags=re.DOTALL)
    alerts = re.sub(
        r"(alert: Ovenbird(Down|Degraded)\n.*?)for: \d+m", rf"\1for: {CATCH_ALL_S}s", alerts, flags=re.DOTALL
    )

    def shorter(found: re.Match[str]) -> str:
        seconds = int(found[1]) * {"m": 60, "h": 3600}[found[2]]
        return f"for: {min(LONGEST_S, seconds // FASTER)}s"

    return (
        re.sub(r"for: (\d+)([mh])", shorter, alerts)
        .replace("[6h], 3 * 86400", "[20s], 300")
        .replace("[1h:15s]", "[1h:2s]")
    )


class MonitoredLab:
    """A lab, and the host whose Prometheus scrapes it."""

    def __init__(self, lab: Lab, watcher: str) -> None:
        self.lab = lab
        self.watcher = lab.node(watcher)
        self.over = threading.Event()
        """Set to end the ongoing faults."""
        self._threads: list[threading.Thread] = []
        self.short_lived = set[str]()
        """Hosts whose certificates expire soon."""

    @property
    def api(self) -> Client:
        return Client(self.lab.central_sockets())

    def declare(self, text: str) -> None:
        self.api.post("/v1/apply", {"documents": [{"file": "test", "text": text}], "dry_run": False})

    def fault(self, kind: str, **parameters: object) -> None:
        KINDS[kind](lab=self.lab, **parameters).inject()

    def certify(self, name: str, life: timedelta = timedelta(days=365)) -> None:
        """Issue a host a key and a certificate from the cluster's CA."""
        host, key = self.lab.spec.cluster().host(name), new_key()
        authority = read_ca(self.lab.node("c1").path("/etc/ovenbird/tls"))
        assert host is not None
        assert authority is not None
        certificate = authority.sign(request(key, name), name, host.address, life=life)
        keys = self.lab.node(name).path("/etc/ovenbird/tls")
        write_host(keys, key=key, certificate=certificate, trusted=authority.certificate)

    def store(self, operation: dict[str, object]) -> bool:
        """Change the table of declared objects directly. Return whether a database accepted the write."""
        cluster = self.lab.spec.cluster()
        asked = json.dumps([Database.OVENBIRD.value, {"table": "Object", **operation}])
        words = ["transact", ",".join(cluster.central_remotes(Database.OVENBIRD)), asked]
        return self.lab.node("c1").run(["ovsdb-client", *tls_options(cluster), *words]).ok

    def leader(self, database: str) -> str:
        with suppress(Unavailable):
            return str(self.api.get("/v1/status")["databases"][database]["leader"] or "")
        return ""

    def standby(self) -> str:
        active = self.api.get("/v1/status")["routers"][0]["active"]
        return "g2" if active == "g1" else "g1"

    def run_in_background(self, fault: Callable[[], None]) -> None:
        """Run an ongoing fault in a thread. It must end once `over` is set."""
        self._threads.append(threading.Thread(target=fault))
        self._threads[-1].start()

    def end(self) -> None:
        """End the ongoing faults."""
        self.over.set()
        while self._threads:
            self._threads.pop().join()

    def repair(self) -> None:
        """Restore the cluster to a healthy state, with backups."""
        self.end()
        heal(self.lab)  # first, because a hung agent does not respond
        with suppress(Unavailable):
            self.api.delete("/v1/pause")
        self.lab.up()
        self.over = threading.Event()
        while self.short_lived:
            self.certify(self.short_lived.pop())
        self.lab.node("c1").run([*NBCTL, "--if-exists", "ls-del", "foreign"])
        self.lab.node("c1").run(["ovenbird", "delete", "lb", "web"])
        self.lab.node("c1").run([*SBCTL, "--if-exists", "chassis-del", "stray"])
        gone = {"op": "delete", "where": [["kind", "==", LATER["kind"]]]}
        eventually_sync(lambda: self.store(gone), within_s=60, every_s=1)
        self.lab.node("c1").run(["find", BACKUPS, "-maxdepth", "0", "-type", "f", "-delete"])
        self.lab.node("c1").path(BACKUP_COMMAND).unlink(missing_ok=True)
        wait_ready(self.lab, timeout_s=90, progress=lambda _line: None)
        for name in (host.name for host in self.lab.spec.cluster().centrals):
            if not any(self.lab.node(name).path(BACKUPS).glob("*")):
                self.lab.node(name).run(["ovenbird", "backup", "create"], timeout_s=60).checked(subject="backup")

    def is_healthy(self) -> bool:
        """Whether every central host reports HEALTHY and no alert is pending."""
        seen, found = query_labels(self.watcher, "ovenbird_verdict == 0"), self.alerts()
        assert (len(seen), found) == (len(self.lab.spec.cluster().centrals), {}), (seen, self.reasons())
        return True

    def reasons(self) -> list[str]:
        """Return the current health reasons."""
        with suppress(Unavailable):
            return [one["message"] for one in self.api.get("/v1/status")["reasons"]]
        return ["no central host responds"]

    def alerts(self) -> dict[str, str]:
        """Alert and host -> pending or firing."""
        found = query_labels(self.watcher, "ALERTS")
        return {" ".join(filter(None, (one["alertname"], one.get("host", "")))): one["alertstate"] for one in found}


# Each function below injects one fault and returns the expected alerts.


def name_taken(site: MonitoredLab) -> set[str]:
    site.lab.node("c1").run([*NBCTL, "ls-add", "foreign", "--", "lsp-add", "foreign", "vm2"]).checked(subject="nb")
    site.declare("{kind: Port, name: vm2, spec: {network: blue, address: 192.168.1.12}}")
    return {"NotRealised"}


def compute_off(site: MonitoredLab) -> set[str]:
    site.lab.power_off("n1")
    return {"HostGone n1"}


def target_host_off(site: MonitoredLab) -> set[str]:
    server = "import socket; s = socket.create_server(('', 80), backlog=512); input()"
    guest, over = site.lab.node("n1").workload("vm1"), site.over

    def serve() -> None:
        with guest.popen(["python3", "-c", server], stdin=subprocess.PIPE, stderr=subprocess.DEVNULL):
            over.wait()

    site.run_in_background(serve)
    site.declare(BALANCER.replace("TARGET", "vm1"))
    up = 'ovenbird_load_balancer_targets{state="up"} == 1'
    eventually_sync(lambda: query_labels(site.watcher, up), within_s=30, every_s=1)
    site.lab.power_off("n1")
    return {"LoadBalancerDown", "HostGone n1"}


def target_never_started(site: MonitoredLab) -> set[str]:
    site.declare("{kind: Port, name: idle, spec: {network: blue}}\n---" + BALANCER.replace("TARGET", "idle"))
    return {"LoadBalancerNoTarget"}


def underlay_mtu_small(site: MonitoredLab) -> set[str]:
    node, over = site.lab.node("n1"), site.over
    before = node.run(["cat", "/sys/class/net/eth0/mtu"]).checked(subject="mtu").stdout.strip()
    node.run(["ip", "link", "set", "eth0", "mtu", "1400"]).checked(subject="mtu")

    def restore() -> None:
        over.wait()
        node.run(["ip", "link", "set", "eth0", "mtu", before])

    site.run_in_background(restore)
    return {"DataPath"}


def stray_chassis(site: MonitoredLab) -> set[str]:
    """Cause a health reason that has no alert of its own."""
    site.lab.node("c1").run([*SBCTL, "chassis-add", "stray", "geneve", "192.0.2.99"]).checked(subject="sb")
    return {"Degraded"}


def gateways_off(site: MonitoredLab) -> set[str]:
    for name in ("g1", "g2"):
        site.lab.power_off(name)
    return {"RouterDown", "HostGone g1", "HostGone g2"}


def standby_off(site: MonitoredLab) -> set[str]:
    standby = site.standby()
    site.lab.power_off(standby)
    return {"NoStandby", f"HostGone {standby}"}


def uplink_cut(site: MonitoredLab) -> set[str]:
    standby = site.standby()
    site.fault("link-down", node=standby, interface="eth1")
    return {f"GatewayUnfit {standby}"}


def drained(site: MonitoredLab) -> set[str]:
    standby = site.standby()
    site.fault("drain", node=standby)
    return {f"GatewayDrained {standby}", "NoStandby"}


def paused(site: MonitoredLab) -> set[str]:
    site.api.post("/v1/pause", {"reason": "a new switch", "for_s": 600})
    return {"Paused"}


def backups_lost(site: MonitoredLab) -> set[str]:
    """Delete the backup directory and prevent its recreation."""
    folder = site.lab.node("c1").path(BACKUPS)
    shutil.rmtree(folder)
    folder.touch()
    return {"BackupOld"}


def export_fails(site: MonitoredLab) -> set[str]:
    site.lab.node("c1").path(BACKUP_COMMAND).symlink_to("/usr/bin/false")
    return {"BackupExport c1"}


def downgraded(site: MonitoredLab) -> set[str]:
    """Simulate a downgrade to an Ovenbird that cannot read what the newer one has stored."""
    assert site.store({"op": "insert", "row": LATER})
    return {"ControllerNotActive"}


def controller_hangs(site: MonitoredLab) -> set[str]:
    """Freeze the active controller's agent, so that another controller takes over."""
    active = site.api.get("/v1/status")["controller"]["leader"]
    site.fault("stop", node=active, daemon="agent")
    return {f"HostGone {active}"}


def member_hangs(site: MonitoredLab) -> set[str]:
    follower = next(name for name in CENTRALS if name != site.leader("sb"))
    site.fault("stop", node=follower, daemon="sb")
    return {f"MemberDown {follower}"}


def members_hang(site: MonitoredLab) -> set[str]:
    leader = site.leader("sb")
    for name in (leader, next(name for name in CENTRALS if name != leader)):
        site.fault("stop", node=name, daemon="sb")
    return {"NoLeader"}


def northds_paused(site: MonitoredLab) -> set[str]:
    """Pause every ovn-northd, as a forgetful operator might. A hung one would be restarted instead."""
    over = site.over

    def send(word: str) -> None:
        for name in CENTRALS:
            site.lab.node(name).run(["ovs-appctl", "-t", "/run/ovn/ovn-northd.ctl", word])

    def resume() -> None:
        over.wait()
        send("resume")

    send("pause")
    site.run_in_background(resume)
    return {"NorthdNotActive"}


def disk_full(site: MonitoredLab) -> set[str]:
    site.fault("disk-full", node="c3")
    return {"Disk", "MemberDown c3"}


def disk_fills(site: MonitoredLab) -> set[str]:
    """Write 50 MB per second to a disk of 8 GB."""
    file = site.lab.node("c2").path("/var/lib/somebody.log")

    def write() -> None:
        for size in range(1, 121):
            if site.over.wait(1):
                break
            with file.open("ab") as grown:
                os.posix_fallocate(grown.fileno(), 0, size * 50_000_000)
        file.unlink()

    site.run_in_background(write)
    return {"DiskFilling c2"}


def certificate_short(site: MonitoredLab) -> set[str]:
    site.certify("c2", timedelta(days=20))
    site.short_lived.add("c2")
    return {"CertificateEnds c2"}


def clock_wrong(site: MonitoredLab) -> set[str]:
    site.fault("clock-jump", node="n1", offset_s=-300)
    return {"Clock n1"}


def leaders_killed(site: MonitoredLab) -> set[str]:
    """Kill each leader once Prometheus has seen it: elections between two scrapes count as one."""
    steady = 'min by (host) (min_over_time(ovenbird_database_member_leader{database="nb"}[6s])) == 1'

    def seen_leading() -> str:
        return next((one["host"] for one in query_labels(site.watcher, steady) if one["host"] == site.leader("nb")), "")

    eventually_sync(lambda: query_labels(site.watcher, "count_over_time(ovenbird_database_term[1m]) > 2"), within_s=20)
    for _ in range(5):
        leader = eventually_sync(seen_leading, within_s=20, every_s=0.5)
        site.fault("kill", node=leader, daemon="nb")
        eventually_sync(lambda gone=leader: site.leader("nb") in {*CENTRALS} - {gone}, within_s=20, every_s=0.5)
        eventually_sync(lambda: site.api.get("/v1/status")["verdict"] == "healthy", within_s=30, every_s=0.5)
    return {"Elections"}


def everything_off(site: MonitoredLab) -> set[str]:
    for name in CENTRALS:
        site.lab.power_off(name)
    return {"StatusUnknown"}


def two_clusters(site: MonitoredLab) -> set[str]:
    """Cause the split brain that `ovenbird db recover` warns of: the excluded hosts start while the survivor is off."""
    for name in ("c1", "c2"):
        site.lab.power_off(name)
    site.fault("recover", node="c3")
    site.lab.power_off("c3")
    for name in ("c1", "c2"):
        site.lab.power_on(name)
    eventually_sync(lambda: site.leader("nb") in ("c1", "c2"), within_s=60, every_s=1)
    # While no central host was up, that had its own alert.
    eventually_sync(lambda: "OvenbirdStatusUnknown" not in site.alerts(), within_s=20, every_s=1)
    site.lab.power_on("c3")
    return {"SeveralLeaders"}


def changes_lost(site: MonitoredLab) -> set[str]:
    """Recover the databases from a host that has missed a change, and let the others return."""
    site.lab.power_off("c3")
    declare = ["ovenbird", "apply", "-f", "-", "--wait"]
    network = "{kind: Network, name: lost, spec: {cidr: 192.168.9.0/24}}"
    eventually_sync(lambda: site.lab.node("c1").run(declare, stdin=network, timeout_s=60).ok, within_s=30, every_s=1)
    for name in ("c1", "c2"):
        site.lab.power_off(name)
    site.lab.power_on("c3")
    recover = ["ovenbird", "db", "recover", "--without", "c1", "--without", "c2"]
    eventually_sync(lambda: site.lab.node("c3").run(recover, timeout_s=60).ok, within_s=30, every_s=1)
    site.lab.up()
    # While no central host was up, that had its own alert.
    eventually_sync(lambda: site.alerts().keys() <= {"OvenbirdChangesLost"}, within_s=40, every_s=1)
    return {"ChangesLost"}


FAULTS = {
    "gateways": (
        name_taken,
        compute_off,
        target_host_off,
        target_never_started,
        underlay_mtu_small,
        stray_chassis,
        standby_off,
        gateways_off,
        uplink_cut,
        drained,
        paused,
        backups_lost,
        export_fails,
        downgraded,
    ),
    "databases": (
        controller_hangs,
        member_hangs,
        members_hang,
        northds_paused,
        disk_full,
        disk_fills,
        certificate_short,
        clock_wrong,
        leaders_killed,
        everything_off,
        two_clusters,
        changes_lost,
    ),
}
"""The faults, by the lab in which they are injected."""
LASTING = (two_clusters, changes_lost)
"""The faults that `repair` cannot undo."""


TOPOLOGIES = {
    "gateways": Topology.sized(central=1, computes=1),
    "databases": Topology.sized(gateways=0, computes=1),
}


@pytest.fixture(scope="module")
def site(shared_lab: Lab) -> Iterator[MonitoredLab]:
    has_gateways = "g1" in shared_lab.nodes
    made = MonitoredLab(shared_lab, "c1" if has_gateways else "n1")
    made.declare(ROUTER + NETWORK.replace("ROUTER", ", router: r1") if has_gateways else NETWORK.replace("ROUTER", ""))
    made.api.post("/v1/attachments", {"port": "vm1", "node": "n1", "spec": {"type": "namespace", "address": "dhcp"}})
    configure(shared_lab, made.watcher, shorten_waits)
    yield made
    made.end()


@pytest.mark.parametrize(
    "fault",
    [
        pytest.param(
            fault,
            id=f"{lab}-{fault.__name__}",
            marks=[pytest.mark.topology(TOPOLOGIES[lab]), *[pytest.mark.destructive] * (fault in LASTING)],
        )
        for lab, faults in FAULTS.items()
        for fault in faults
    ],
)
def test_fault_fires_its_alerts_and_no_others(
    site: MonitoredLab, fault: Callable[[MonitoredLab], set[str]], tmp_path: Path
) -> None:
    site.repair()
    with prometheus(site.watcher, tmp_path / "log"):
        eventually_sync(site.is_healthy, within_s=40, every_s=1)
        due = dict.fromkeys((f"Ovenbird{name}" for name in fault(site)), "firing")
        began_s, found = time.monotonic(), dict[str, str]()
        while found != due and time.monotonic() - began_s < 150:
            time.sleep(1)
            before, found = found, site.alerts()
            if found != before:
                print(f"{time.monotonic() - began_s:5.0f} {found}", flush=True)  # noqa: T201
            assert {name for name, state in found.items() if state == "firing"} <= due.keys(), site.reasons()
        assert found == due, site.reasons()
