"""Upgrades a cluster from OVN 23.03 to 25.03 and from 25.03 to 26.03 with its Debian, host by host, under traffic.

The first host loses power during its upgrade.
"""

import json
import signal
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
from tests.cache import CHECKOUT
from tests.hosts.images import SUITES, root_to_upgrade
from tests.hosts.machine import BOOT_S, Machine, reboot
from tests.hosts.trio import WORKLOADS, Trio
from tests.hosts.upgrade_support import NEXT
from tests.hosts.wires import OUTSIDE, Wires
from tests.waiting import eventually_sync

from ovenbird_lab.drill.benchmarks.upgrade import FILE
from ovenbird_lab.drill.report.environment import machine as this_machine

pytestmark = [pytest.mark.lab, pytest.mark.quiet, pytest.mark.timeout(3600)]

OPTIONS = (
    "--yes --no-install-recommends --option DPkg::Options::=--force-confold --option DPkg::Options::=--force-unsafe-io"
)
UPGRADE = f"DEBIAN_FRONTEND=noninteractive apt-get {OPTIONS} --fix-broken full-upgrade"
DPKG_LOG = "/var/log/dpkg.log"
STATUS = ("ovenbird", "upgrade", "status")
INTERRUPT_AT = "upgrade openvswitch-switch"
"""At this line of dpkg's log, the Python and OVN packages are unpacked, but none of them is configured."""
INSIDE = {"h3": ("vm2", "192.168.1.11"), "h2": ("vm3", "192.168.1.11"), "h1": ("vm2", "192.168.2.13")}
"""For each host that is upgraded: a workload on a second host, and the address on the third host that it pings."""
OUTWARD = {"h3": ("vm4", "172.16.0.101"), "h2": ("vm4", "172.16.0.101"), "h1": ("vm5", "172.16.0.150")}
"""For each host that is upgraded: a workload that uses SNAT, and a floating IP. Both are on a host that stays up."""
MORE = """
{kind: Port, name: vm4, spec: {network: blue}}
---
{kind: Port, name: vm5, spec: {network: blue}}
---
{kind: FloatingIP, name: vm2-public, spec: {network: public, address: 172.16.0.150, port: vm2}}
"""
HOST_OF = WORKLOADS | {"vm4": "h1", "vm5": "h2"}
DECLARE = """
n=0
while [ -e /run/declares ]; do
    n=$((n + 1))
    if echo "{kind: Network, name: $1-$n, spec: {cidr: 192.168.77.0/24}}" | ovenbird apply -f - > /run/answer; then
        echo "[$(date +%s.%N)] $1-$n"
    fi
    sleep 1
done > /run/declared 2> /run/not-declared
"""
FOREIGN_VLAN = "ls-add theirs -- lsp-add theirs their-port -- set Logical_Switch_Port their-port tag=7"
REPORT = CHECKOUT / "reports/upgrade"
MAX_OUTAGE_S = 1.0
MAX_WRITE_OUTAGE_S = 5.0


@pytest.fixture(scope="module", params=NEXT)
def release(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture(scope="module")
def site(release: str, package: Path, disks: Path, wires: Wires) -> Iterator[Trio]:
    """A healthy cluster of three machines."""
    made = Trio(release, package, disks, wires, root=root_to_upgrade(release, NEXT[release]))
    try:
        for machine in made.all:
            machine.power_on()
        for machine in made.all:
            machine.await_up()
        made.each(made.install)
        made.create_cluster()
        made.declare()
        first = made.all[0]
        first.do("sh", "-c", f"echo '{MORE}' | ovenbird apply --wait -f -")
        for port in ("vm4", "vm5"):
            first.do("ovenbird", "port", "attach", port, "--node", HOST_OF[port], "--wait")
        made.await_healthy()
        yield made
    finally:
        made.remove()


class OutageMonitor:
    """Measures the impact of a host's upgrade on internal, outbound and inbound pings, and on changes."""

    def __init__(self, site: Trio, wires: Wires, host: str, directory: Path) -> None:
        inside, (behind, public) = INSIDE[host], OUTWARD[host]
        self._host = host
        self._pings = {"between workloads": inside, "by SNAT": (behind, OUTSIDE)}
        self._machines = {name: site.machines[HOST_OF[workload]] for name, (workload, _) in self._pings.items()}
        self._pids = {name: self._ping(name, *way) for name, way in self._pings.items()}
        self._inward = directory / host
        self._from_outside = wires.start_outside(self._inward, "ping", "-D", "-i", "0.1", public)
        self._declarer = site.machines[HOST_OF[behind]]
        self._declarer.do("touch", "/run/declares")
        self._declarer.do("sh", "-c", 'sh -c "$1" sh "$2" > /dev/null 2>&1 &', "sh", DECLARE, f"while-{host}")

    def _ping(self, name: str, workload: str, address: str) -> str:
        words = f"ip netns exec {workload} ping -D -i 0.1 {address} > '/run/{name}' 2>&1 & echo $!"
        return self._machines[name].do("sh", "-c", words).strip()

    def gaps_s(self) -> dict[str, float]:
        """Stop, check that no accepted change was lost, and return the longest gap of each kind."""
        ended_s = time.time()
        self._declarer.do("rm", "/run/declares")
        for name, machine in self._machines.items():
            machine.do("kill", "-INT", self._pids[name])
        self._from_outside.send_signal(signal.SIGINT)
        self._from_outside.wait(timeout=10)
        output = {name: machine.do("cat", f"/run/{name}") for name, machine in self._machines.items()}
        output["to a floating IP"] = self._inward.read_text()
        output["changes"] = declared = self._declarer.do("cat", "/run/declared")
        there = self._declarer.do("ovenbird", "get", "networks", "-o", "json")
        lost = [line.split()[-1] for line in declared.splitlines() if f'"{line.split()[-1]}"' not in there]
        assert not lost
        return {name: gap_s(text, ended_s) for name, text in output.items()}


def gap_s(output: str, ended_s: float) -> float:
    """Return the longest gap between timestamped lines, such as ping's replies. ICMP errors do not count."""
    answers = [line for line in output.splitlines() if line.startswith("[") and "] From " not in line]
    at_s = [*(float(line[1:].partition("]")[0]) for line in answers), ended_s]
    return max(later - earlier for earlier, later in pairwise(at_s))


def interrupt_upgrade(machine: Machine) -> None:
    """Cut the power in the middle of the package upgrade, and power the machine on again."""
    machine.do("sh", "-c", f"{UPGRADE} > /root/apt.log 2>&1 &")
    eventually_sync(lambda: INTERRUPT_AT in machine.read(DPKG_LOG), within_s=900, every_s=0.2)
    machine.pull_the_plug()
    machine.power_on()
    # systemd never finishes starting, because some of Debian's own services do not work in this state.
    eventually_sync(lambda: machine.run("systemctl", "is-active", "ovenbird").ok, within_s=BOOT_S, every_s=1)


def upgrade(site: Trio, machine: Machine, *, is_cut_short: bool) -> Iterator[str]:
    """Follow docs/how-to/upgrade.md for one host, and yield the name of each completed step."""
    other = next(each for each in site.all if each is not machine)
    ready = machine.do("ovenbird", "upgrade", "host", machine.name, timeout_s=120)
    assert f"next on {machine.name}: upgrade its packages" in ready
    yield "handed over"
    refused = other.run("ovenbird", "upgrade", "host", other.name, timeout_s=120)
    assert f"the upgrade of {machine.name} is in progress" in refused.stderr
    if is_cut_short:
        interrupt_upgrade(machine)
        machine.run(
            "env", "DEBIAN_FRONTEND=noninteractive", "dpkg", "--force-confold", "--configure", "-a", timeout_s=900
        )
    machine.do("sh", "-c", UPGRADE, timeout_s=1500)
    eventually_sync(lambda: "packages are upgraded" in machine.run(*STATUS).stdout, within_s=120, every_s=1)
    yield "packages there"
    reboot([machine])
    back = machine.do("ovenbird", "upgrade", "host", machine.name, timeout_s=900)
    assert f"{machine.name} is back in service" in back
    yield "back in service"
    site.await_healthy()
    yield "healthy"


def upgrade_status(site: Trio) -> dict[str, object]:
    status: dict[str, object] = json.loads(site.all[0].do(*STATUS, "-o", "json"))
    return status


def test_three_hosts_get_a_newer_debian_one_by_one(site: Trio, release: str, wires: Wires, tmp_path: Path) -> None:
    nbctl = ("ovenbird", "db", "exec", "ovn-nbctl")
    site.all[0].do(*nbctl, *FOREIGN_VLAN.split())
    before = upgrade_status(site)["schemas"]
    print(site.all[0].do("ovenbird", "upgrade", "plan"))  # noqa: T201 - `pytest -rP` shows it
    impacts: list[dict[str, Any]] = []
    first_s = time.monotonic()
    for machine in reversed(site.all):
        at_s = {"began": time.monotonic() - first_s}
        watch = OutageMonitor(site, wires, machine.name, tmp_path)
        is_cut_short = machine is site.all[-1]
        for step in upgrade(site, machine, is_cut_short=is_cut_short):
            at_s[step] = time.monotonic() - first_s
        note = "power cut during the package upgrade" if is_cut_short else ""
        impacts.append({"host": machine.name, "note": note, "at_s": at_s, "gaps_s": watch.gaps_s()})
        if release == "bookworm":
            record(impacts)
        elif is_cut_short:
            refused = site.all[1].run("ovenbird", "upgrade", "host", site.all[1].name, timeout_s=120)
            assert (refused.ok, "clear the VLAN tags of their-port" in refused.stderr) == (False, True)
            site.all[0].do(*nbctl, "set", "Logical_Switch_Port", "their-port", "tag_request=7")
        print(impacts[-1])  # noqa: T201
        assert (upgrade_status(site)["schemas"] == before) == (machine is not site.all[0])
    eventually_sync(
        lambda: {SUITES[one["versions"]["ovn"][:5]] for one in upgrade_status(site)["hosts"]} == {NEXT[release]},
        within_s=60,
    )
    site.await_healthy()
    assert site.all[0].do(*nbctl, "get", "Logical_Switch_Port", "their-port", "tag").strip() == "7"
    for gaps in (one["gaps_s"] for one in impacts):
        assert gaps.pop("changes") <= MAX_WRITE_OUTAGE_S, impacts
        assert max(gaps.values()) <= MAX_OUTAGE_S, impacts


def record(impacts: list[dict[str, Any]]) -> None:
    """Save the measurements for `ovenbird drill figures reports/upgrade`."""
    REPORT.mkdir(parents=True, exist_ok=True)
    versions = {"ovn": "23.03.1 to 25.03.0", "openvswitch": "3.1.0 to 3.5.0"}
    day = datetime.now(UTC).date().isoformat()
    found = {"date": day, "machine": this_machine(), "versions": versions, "hosts": impacts}
    (REPORT / FILE).write_text(json.dumps(found, indent=1))
