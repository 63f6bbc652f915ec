"""Verifies the internals that features rely on, whenever ovn-controller or ovs-vswitchd has started."""

import asyncio
import logging
import mmap
import re
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from ovenbird.install.programs import version_in
from ovenbird.model.cluster import INTEGRATION_BRIDGE
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.capabilities import Internals
from ovenbird.plan.chassis import assumptions as plan
from ovenbird.plan.chassis.assumptions import Feature
from ovenbird.process.command import run
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.repairs import RECOMPUTE
from ovenbird.process.daemons.supervisor import DaemonSupervisor
from ovenbird.process.tasks import first_of

FEATURE_OFF = "feature.off"
RETRY_S, AGAIN_S = 1.0, 10.0

_log = logging.getLogger(__name__)


class Assumptions:
    """What is known about the daemons of one chassis."""

    def __init__(self, layout: Layout, controller: DaemonSupervisor, vswitchd: DaemonSupervisor) -> None:
        self._bridge = f"unix:{layout.openflow_socket(INTEGRATION_BRIDGE)}"
        self._controller = controller
        self._vswitchd = vswitchd
        self.internals = Internals()
        self.off: dict[Feature, str] = {}
        """The features that must not run, with the evidence."""

    def record(self, feature: Feature, contradiction: str | None) -> None:
        """Switch a feature off or on. None changes nothing."""
        if contradiction and self.off.get(feature) != contradiction:
            self.off[feature] = contradiction
            _log.error(FEATURE_OFF, extra={"feature": feature.value, "why": contradiction})
        elif contradiction == "":
            self.off.pop(feature, None)

    async def run(self, switch_state: Callable[[], object]) -> None:
        """Verify until cancelled. What lacks evidence is tried again when `switch_state` has changed."""
        while True:
            await self._controller.up.wait()
            if (controller := self._controller.running) and (vswitchd := self._vswitchd.running):
                with suppress(OvsdbError, OvenbirdError, OSError):
                    await self._check_programs(vswitchd.pid)
                    await first_of(self._follow(switch_state), *map(daemon.wait_for_exit, (controller, vswitchd)))
            await asyncio.sleep(RETRY_S)

    async def _check_programs(self, vswitchd_pid: int) -> None:
        self.internals = Internals(version_in(await daemon.appctl(self._controller.spec, "version")))
        commands = (await daemon.appctl(self._controller.spec, "list-commands")).split()
        needed = (*plan.CONTROLLER_COMMANDS, RECOMPUTE)
        missing = (f"ovn-controller has no command {each}" for each in needed if each not in commands)
        self.record(Feature.PAUSE, next(missing, ""))
        for feature, texts in plan.SWITCH_TEXTS.items():
            with suppress(OSError):  # its libraries have been upgraded
                self.record(feature, await asyncio.to_thread(_missing_text, vswitchd_pid, texts))

    async def _follow(self, switch_state: Callable[[], object]) -> None:
        seen = None
        unverified = {
            Feature.ANNOUNCEMENTS: self._check_ingress,
            Feature.NEIGHBORS: self._check_neighbors,
            Feature.ACL_SWEEP: self._check_acl_hints,
        }
        while True:
            await asyncio.sleep(AGAIN_S)  # the flows of the previous ovn-controller are gone by then
            if unverified and (seen != (seen := switch_state()) or unverified.keys() & self.off.keys()):
                for feature, check in list(unverified.items()):
                    self.record(feature, contradiction := await check())
                    if contradiction == "":
                        del unverified[feature]

    async def _check_ingress(self) -> str | None:
        return plan.check_ingress(await self._dump("table=0"))

    async def _check_neighbors(self) -> str | None:
        router = plan.a_router(replies := await self._dump(plan.ARP_REPLIES))
        tables = self.internals.neighbor_tables
        return plan.check_neighbors(replies, await self._dump(router), tables) if router else None

    async def _check_acl_hints(self) -> str | None:
        return self.off.get(Feature.ANNOUNCEMENTS) or plan.check_acl_hints(await self._dump(plan.ACL_HINTS))

    async def _dump(self, match: str) -> str:
        return await run("ovs-ofctl", "--no-stats", "--no-names", "dump-flows", self._bridge, match)


def _missing_text(pid: int, texts: tuple[str, ...]) -> str:
    libraries = re.findall(r"/\S*lib(?:openvswitch|ofproto).*", Path(f"/proc/{pid}/maps").read_text())
    for path in {f"/proc/{pid}/exe", *libraries}:
        with Path(path).open("rb") as file, mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as content:
            texts = tuple(text for text in texts if content.find(text.encode()) < 0)
    return f'ovs-vswitchd does not have the text "{texts[0]}"' if texts else ""
