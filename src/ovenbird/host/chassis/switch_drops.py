"""Notices the packets that Open vSwitch drops at its fixed limits.

With either datapath, ovs-vswitchd logs a packet whose translation exceeds a limit. It does so only when it creates the
datapath flow, so the userspace datapath's counters are read as well. The kernel has none for this.
"""

from __future__ import annotations

import asyncio
import math
import re
import time
from contextlib import suppress

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.model.bridge_names import INTEGRATION_BRIDGE
from ovenbird.model.reports.facts import Finding, State
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.chassis.evidence import DROPS
from ovenbird.plan.chassis.switch import Datapath
from ovenbird.process.daemons import daemon
from ovenbird.process.system.log_files import LogFollower

POLL_S = 5.0
MEMORY_S = 120.0
_LIMIT = re.compile(
    r"\|ofproto_dpif_xlate[^|]*\|WARN\|(over \d+ resubmit actions|over max translation depth \d+"
    r"|resubmits yielded over 64 kB of \w+) on bridge (\S+) while processing .*?\bin_port=(\w+)"
)
_COUNTERS = {
    "drop_action_too_many_resubmit": "over 4096 resubmit actions",
    "datapath_drop_recirc_error": "Max recirculation depth exceeded",
}


class SwitchDrops:
    """Follows the log and the counters of one ovs-vswitchd."""

    def __init__(self, chassis: Chassis) -> None:
        self._chassis = chassis
        self._log = LogFollower(chassis.vswitchd_spec.log)
        self._counts: dict[str, int] = {}
        self._last = -math.inf, ""

    def report(self) -> dict[str, Finding]:
        """Return a finding while the last drop is recent."""
        at_s, evidence = self._last
        return {DROPS: Finding(State.BAD, evidence)} if time.monotonic() - at_s < MEMORY_S else {}

    async def run(self) -> None:
        """Poll until cancelled."""
        while True:
            self._read_log()
            with suppress(OvsdbError, OSError, ValueError):
                await self._read_counters()
            await asyncio.sleep(POLL_S)

    def _read_log(self) -> None:
        if found := _LIMIT.findall(self._log.appended()):
            limit, bridge, number = found[-1]
            ports = self._chassis.workloads().items() if bridge == INTEGRATION_BRIDGE else ()
            sender = next((port for port, name in ports if str(self._chassis.port_number(name)) == number), "")
            self._note(limit, f" from {sender}" if sender else "")

    async def _read_counters(self) -> None:
        for counter, limit in _COUNTERS.items() if self._chassis.datapath is Datapath.NETDEV else ():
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
