"""A cluster for Neutron or Incus, and the failovers in which their router is compared with a declared one."""

import json
import re
import signal
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

from tests.hosts.images import root_with_all
from tests.hosts.manual import CENTRAL, NUMBERS, ManualMachines
from tests.hosts.wires import Wires
from tests.waiting import eventually_sync

RELEASE = "trixie"
_PACKAGES = (
    *("python3-neutron", "neutron-common", "python3-pymysql", "mariadb-server", "haproxy", "iptables"),
    *("incus-base", "dnsmasq-base", "busybox-static", "curl"),
)
MASKED = ("mariadb", "haproxy")
"""Services of the image that the hosts of a cluster do not need."""
OURS = "172.16.0.101"
_DECLARED = f"""
{{kind: Router, name: r1, spec: {{external: {{network: public}}}}}}
---
{{kind: Network, name: blue, spec: {{cidr: 192.168.1.0/24, router: r1}}}}
---
{{kind: Port, name: vm1, spec: {{network: blue}}}}
---
{{kind: FloatingIP, name: vm1, spec: {{network: public, address: {OURS}, port: vm1}}}}
"""
INTERVAL_S = 0.02
MAX_LOST = 3
"""Pings that a planned move may cost."""
MAX_RATIO = 1.5
"""Of the foreign router's outage to the declared router's, in the same failover."""


def root() -> Path:
    """Return a system with Neutron and Incus."""
    return root_with_all(RELEASE, *_PACKAGES)


def create_cluster(site: ManualMachines) -> None:
    """Make h1 a central host, and h2 and h3 the only chassis."""
    site.boot_new(*CENTRAL, root=root(), masked=MASKED)
    site.install(*CENTRAL)
    site["h1"].do("ovenbird", "init", "--roles", "central", timeout_s=300)
    for name in CENTRAL[1:]:
        join = site["h1"].do("ovenbird", "host", "add", name).split()
        site[name].do(*join, "--uplink", "UPLINK=eth1", timeout_s=300)
    site.await_verdict("healthy")


def apply(site: ManualMachines, text: str) -> None:
    """Apply documents."""
    site["h1"].do("sh", "-c", 'echo "$1" | ovenbird apply -f -', "sh", text, timeout_s=180)


def manage_routers(site: ManualMachines) -> None:
    """Follow the manual, and declare a router with a workload on h3 to compare with."""
    site.follow("how-to/foreign-routers.md", "Steps")
    apply(site, _DECLARED)
    site["h1"].do("ovenbird", "port", "attach", "vm1", "--node", "h3", "--wait", timeout_s=120)


def make_h1_a_chassis(site: ManualMachines) -> None:
    """Add a third chassis. A gateway keeps a router when its peer stops if that router has a workload here."""
    spec = {"address": site["h1"].address, "roles": ["central", "compute"], "uplinks": {"UPLINK": "eth1"}}
    apply(site, json.dumps({"kind": "Host", "name": "h1", "spec": spec}))
    eventually_sync(lambda: len(site.status().get("chassis", ())) == len(CENTRAL), within_s=60, every_s=1)
    site.await_verdict("healthy")
    apply(site, "{kind: Port, name: vm2, spec: {network: blue}}")
    site["h1"].do("ovenbird", "port", "attach", "vm2", "--node", "h1", "--wait", timeout_s=120)


def active_gateways(site: ManualMachines) -> dict[str, str]:
    """Return the active gateway of each router; {} if that is unknown."""
    answer = json.loads(site["h1"].run("ovenbird", "gateway", "list", "-o", "json").stdout or "{}")
    return {one["name"]: one["active"] for one in answer.get("routers", ())}


def await_active(site: ManualMachines, host: str, *, within_s: float = 60) -> None:
    """Wait until the declared and the foreign routers are active on a host."""

    def are_there() -> bool:
        found = active_gateways(site)
        assert len(found) > 1, found
        assert set(found.values()) == {host}, found
        return True

    eventually_sync(are_there, within_s=within_s, every_s=1)


def move_all(site: ManualMachines, host: str) -> None:
    """Make a host the preferred and active gateway of all routers."""
    site.await_verdict("healthy")
    for router in active_gateways(site):
        site["h1"].do("ovenbird", "gateway", "move", router, "--to", host, "--wait", timeout_s=180)
    await_active(site, host)


@dataclass(frozen=True)
class Pings:
    """The output of one ping(8)."""

    log: Path

    def _replies(self) -> list[tuple[float, int]]:
        found = re.findall(r"^\[([\d.]+)\] \d+ bytes.*icmp_seq=(\d+)", self.log.read_text(), re.MULTILINE)
        return [(float(at_s), int(number)) for at_s, number in found]

    def has_flowed_since(self, since_s: float) -> bool:
        """Return whether two seconds' worth of replies have arrived since a wall-clock time."""
        return sum(at_s > since_s for at_s, _ in self._replies()) * INTERVAL_S >= 2

    @property
    def lost(self) -> int:
        """The number of requests without a reply."""
        numbers = {number for _, number in self._replies()}
        return max(numbers) - min(numbers) + 1 - len(numbers)

    @property
    def outage_s(self) -> float:
        """The longest time between two replies with a lost request between them."""
        gaps = pairwise(self._replies())
        return max((after[0] - before[0] for before, after in gaps if after[1] - before[1] > 1), default=0.0)


@contextmanager
def pinging(wires: Wires, event: str, *addresses: str) -> Iterator[list[Pings]]:
    """Ping addresses from the upstream host, from before the block until they have replied after it."""
    found = [Pings(Path(tempfile.mkdtemp(), address)) for address in addresses]
    words = ("ping", "-D", "-n", "-w", "900", "-i", str(INTERVAL_S))
    processes = [wires.start_outside(each.log, *words, each.log.name) for each in found]

    def await_replies() -> None:
        since_s = time.time()
        eventually_sync(lambda: all(each.has_flowed_since(since_s) for each in found), within_s=30, every_s=0.5)

    try:
        await_replies()
        yield found
        await_replies()
    finally:
        for process in processes:
            process.send_signal(signal.SIGINT)
            process.wait(timeout=10)
    results = (f"{each.log.name} lost {each.lost}, longest outage {each.outage_s:.2f} s" for each in found)
    print(f"{event}: {'; '.join(results)}")  # noqa: T201 - `pytest -rP` shows it


def lose_power(site: ManualMachines, wires: Wires, theirs: str) -> None:
    """Cut the power of the active gateway, and let it return."""
    move_all(site, "h2")
    with pinging(wires, "power loss", OURS, theirs) as (declared, foreign):
        site["h2"].pull_the_plug()
        await_active(site, "h3")
    _return(site, wires, theirs)
    assert foreign.outage_s <= MAX_RATIO * declared.outage_s + MAX_LOST * INTERVAL_S


def _return(site: ManualMachines, wires: Wires, theirs: str) -> None:
    with pinging(wires, "return", OURS, theirs) as (_, returning):
        site["h2"].boot()
        await_active(site, "h2", within_s=180)
    assert returning.lost <= MAX_LOST


def cut_uplink(site: ManualMachines, wires: Wires, theirs: str) -> None:
    """Disconnect the uplink of the active gateway."""
    move_all(site, "h2")
    try:
        with pinging(wires, "uplink cut", OURS, theirs) as (declared, foreign):
            wires.set_uplink(NUMBERS["h2"], "down")
            await_active(site, "h3")
    finally:
        wires.set_uplink(NUMBERS["h2"], "up")
    assert foreign.outage_s <= MAX_RATIO * declared.outage_s + MAX_LOST * INTERVAL_S


@contextmanager
def drained(site: ManualMachines, wires: Wires, theirs: str) -> Iterator[None]:
    """Keep the active gateway drained during the block, which must not bring the routers back."""
    move_all(site, "h2")
    with pinging(wires, "drain", OURS, theirs) as (_, foreign):
        site["h1"].do("ovenbird", "gateway", "drain", "h2", "--wait", timeout_s=120)
        await_active(site, "h3", within_s=1)
        before = site["h1"].do("ovenbird", "gateway", "history", "-o", "json").count('"to": "h2"')
        try:
            yield
            await_active(site, "h3", within_s=1)
            assert site["h1"].do("ovenbird", "gateway", "history", "-o", "json").count('"to": "h2"') == before
        finally:
            site["h1"].do("ovenbird", "gateway", "undrain", "h2")
    assert foreign.lost <= MAX_LOST


def reboot(site: ManualMachines, wires: Wires, theirs: str) -> None:
    """Reboot the active gateway, and wait until the routers have returned to it."""
    move_all(site, "h2")
    with pinging(wires, "shutdown", OURS, theirs) as (_, leaving):
        site["h2"].power_off()
        await_active(site, "h3")
    _return(site, wires, theirs)
    assert leaving.lost <= MAX_LOST
