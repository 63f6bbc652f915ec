"""Checks what no other task of a chassis would notice: flows, drops, harmful settings, and a compute host's uplinks."""

import asyncio
import math
import re
import time
from collections.abc import Iterator
from contextlib import suppress

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.switch.uplinks import bridge_port
from ovenbird.model.cluster import INTEGRATION_BRIDGE, Host, Role
from ovenbird.model.reports.facts import CheckResult, State
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.capabilities import DROP_COUNTERS, DROP_LOG
from ovenbird.plan.chassis.assumptions import Feature
from ovenbird.plan.chassis.evidence import DROPS, OPENFLOW_VERSION, TLS_KEYS, uplink_name
from ovenbird.plan.chassis.switch import OPENFLOW, Datapath, managed_bridges
from ovenbird.plan.gateways.requirements import FLOWS
from ovenbird.process.daemons import daemon
from ovenbird.process.system.keys import tls_of
from ovenbird.process.system.log_files import LogFollower

POLL_S = 10.0
MEMORY_S = 120.0
_LIMIT = re.compile(
    rf"\|ofproto_dpif_xlate[^|]*\|WARN\|({DROP_LOG}) on bridge (\S+) while processing .*?\bin_port=(\w+)"
)


class SwitchDrops:
    """Follows the log and the counters of one ovs-vswitchd.

    With either datapath, ovs-vswitchd logs a packet whose translation exceeds a limit. It does so only when it creates
    the datapath flow, so the userspace datapath's counters are read as well. The kernel has none for this.
    """

    def __init__(self, chassis: Chassis) -> None:
        self._chassis = chassis
        self._log = LogFollower(chassis.vswitchd_spec.log)
        self._counts: dict[str, int] = {}
        self._last = -math.inf, ""

    def report(self) -> dict[str, CheckResult]:
        """Return a finding while the last drop is recent."""
        at_s, evidence = self._last
        return {DROPS: CheckResult(State.BAD, evidence)} if time.monotonic() - at_s < MEMORY_S else {}

    async def run(self) -> None:
        """Poll until cancelled."""
        while True:
            if Feature.DROPS not in self._chassis.assumptions.off:
                self._read_log()
                with suppress(OvsdbError, OSError, ValueError):
                    await self._read_counters()
            await asyncio.sleep(POLL_S)

    def _read_log(self) -> None:
        if found := _LIMIT.findall(self._log.appended()):
            limit, bridge, number = found[-1]
            ports = self._chassis.ports.workloads().items() if bridge == INTEGRATION_BRIDGE else ()
            sender = next((port for port, name in ports if str(self._chassis.ports.number(name)) == number), "")
            self._note(limit, f" from {sender}" if sender else "")

    async def _read_counters(self) -> None:
        for counter, limit in DROP_COUNTERS.items() if self._chassis.datapath is Datapath.NETDEV else ():
            count = int(await daemon.appctl(self._chassis.vswitchd_spec, "coverage/read-counter", counter))
            if count > self._counts.get(counter, count):
                self._note(limit, "")
            self._counts[counter] = count

    def _note(self, limit: str, origin: str) -> None:
        """Keep the first example of a limit, because each change of the report is a database write."""
        if self.report() and limit in self._last[1]:
            self._last = time.monotonic(), self._last[1]
        else:
            self._last = time.monotonic(), f'Open vSwitch has dropped packets{origin} with "{limit}"'
            self._chassis.news.set()


class SwitchChecks:
    """The checks of one chassis."""

    def __init__(self, host: Host, chassis: Chassis) -> None:
        self._host = host
        self._chassis = chassis
        self._managed = managed_bridges(host)
        self._uplinks = (
            {} if Role.GATEWAY in host.roles else host.uplinks
        )  # a gateway's health checks cover its uplinks
        self.drops = SwitchDrops(chassis)

    def report(self) -> dict[str, CheckResult]:
        """Return the results for the host report."""
        found = {FLOWS: self._chassis.flows.finding(), **self._chassis.addresses.report(), **self.drops.report()}
        for physnet, interface in self._uplinks.items():
            link = self._chassis.bonds.carrier(physnet)
            bridge = bridge_port(self._chassis.replica, self._host, physnet, interface)
            found[uplink_name(physnet)] = bridge if link.state is State.OK else link
        return found | {name: CheckResult(State.BAD, why) for name, why in self._harmful_settings()}

    def _harmful_settings(self) -> Iterator[tuple[str, str]]:
        replica, tls = self._chassis.replica, tls_of(self._chassis.cluster)
        if replica is None or not replica.synced:
            return
        bridges = (row for row in replica.table("Bridge").values() if row["name"] in self._managed)
        if names := sorted(row["name"] for row in bridges if OPENFLOW not in (row["protocols"] or {OPENFLOW})):
            why = f"OpenFlow version negotiation with {', '.join(names)} fails, because `protocols` lacks {OPENFLOW}"
            yield OPENFLOW_VERSION, why
        for row in replica.table("SSL").values():
            if tls is not None and row["private_key"] != str(tls.private_key):
                yield TLS_KEYS, f"Open vSwitch's SSL table makes ovn-controller use the key {row['private_key']}"
