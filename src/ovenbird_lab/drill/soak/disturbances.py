"""Carries out the steps that break nothing, and measures what they cost with and without the agents."""

import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager

from ovenbird.model.cluster import Role
from ovenbird.process.waiting import attempts
from ovenbird_lab.drill.load import testbed
from ovenbird_lab.drill.load.load import Load
from ovenbird_lab.drill.record.outage import largest
from ovenbird_lab.drill.soak.checks import TRAFFIC_S
from ovenbird_lab.drill.soak.schedule import Step
from ovenbird_lab.drill.soak.shapes import hosts_with
from ovenbird_lab.drill.soak.site import Site
from ovenbird_lab.drill.soak.steps import hold_fault
from ovenbird_lab.lab import faults
from ovenbird_lab.lab.faults.network import SwitchOutage
from ovenbird_lab.lab.process import Process

HOST_PERCENT, DAEMON_PERCENT = 5.0, 1.0
SLOW_WRITE_S, BETWEEN_WRITES_S = 0.7, 0.1
BULK_PORTS, BULK_SWITCH, BULK_S = 1000, "soak-bulk", 120
PACKET_INTERVAL_MS = 50.0
QUIET_S, FLOWING_S = 5.0, 1.5


def _cpu_quota(site: Site, step: Step) -> None:
    daemon, percent = ("", HOST_PERCENT) if step.how == "host" else (step.how, DAEMON_PERCENT)
    hold_fault(site, faults.CpuQuota(lab=site.lab, node=step.host, daemon=daemon, percent=percent), step.for_s)


def _disk_stall(site: Site, step: Step) -> None:
    for _ in attempts(step.for_s, BETWEEN_WRITES_S):
        fault = faults.DiskStall(lab=site.lab, node=step.host)
        hold_fault(site, fault, SLOW_WRITE_S if step.how == "slow" else step.for_s)
        if site.stopping.is_set():
            return


def _bulk_change(site: Site, step: Step) -> None:
    """Add a switch with many ports, as another system would. `remove_bulk` deletes it after the round."""
    words = ["--if-exists", "ls-del", BULK_SWITCH, "--", "ls-add", BULK_SWITCH]
    for number in range(BULK_PORTS):
        port, mac = f"{BULK_SWITCH}-{number}", f"0a:00:00:00:{number >> 8:02x}:{number & 255:02x}"
        words += ["--", "lsp-add", BULK_SWITCH, port, "--", "lsp-set-addresses", port, mac]
    _nbctl(site, step.host, *words)


def remove_bulk(site: Site) -> None:
    """Undo any bulk change. The cluster must be healthy."""
    _nbctl(site, hosts_with(site.shape, Role.CENTRAL)[0], "--wait=sb", "--if-exists", "ls-del", BULK_SWITCH)


def _nbctl(site: Site, host: str, *words: str) -> None:
    site.lab.node(host).run(["ovn-nbctl", "--no-leader-only", *words], timeout_s=BULK_S).checked(subject=host)


DISTURBANCES: Mapping[str, Callable[[Site, Step], None]] = {
    "cpu-quota": _cpu_quota,
    "disk-stall": _disk_stall,
    "switch-outage": lambda site, step: hold_fault(site, SwitchOutage(lab=site.lab), float(step.how)),
    "bulk-change": _bulk_change,
}


def daemons(site: Site) -> dict[str, Process]:
    """Return the processes that must survive. A gateway serves its copy of SB only while it needs that."""
    found = ((host, name, one) for host in site.hosts for name, one in site.lab.node(host).pids().items())
    return {f"{name} on {host}": process for host, name, process in found if name != "ovnsb_copy"}


@contextmanager
def agents_stopped(site: Site) -> Iterator[None]:
    """Leave the daemons to themselves, as in stock OVN."""
    stops = [faults.Stop(lab=site.lab, node=host, daemon="agent") for host in site.hosts]
    faults.inject(stops)
    try:
        yield
    finally:
        for each in stops:
            each.heal()


def outage_ms(site: Site, run: Callable[[], None]) -> float:
    """Return the longest gap in any workload's pings, from the call until traffic flows again after `run`."""
    streams = [stream for stream in testbed.streams(site.testbed) if stream.kind == "icmp"]
    with Load(site.lab, streams, interval_ms=PACKET_INTERVAL_MS, responds=False) as load:
        load.wait_flowing(timeout_s=TRAFFIC_S)
        began_ns = time.time_ns()
        run()
        site.hold(QUIET_S)
        for _ in attempts(TRAFFIC_S, FLOWING_S / 3):
            if load.longest_silence_s() < FLOWING_S:
                break
        ended_ns = time.time_ns()
        gaps_ms = {record.name: largest(record, began_ns, ended_ns).ms for record in load.stop()[0]}
    site.timeline.note(f"longest gaps: {', '.join(f'{name} {ms:.0f} ms' for name, ms in gaps_ms.items())}")
    return max(gaps_ms.values())
