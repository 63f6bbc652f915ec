"""Finds OpenFlow state that another program has changed. Neither ovn-controller nor ovs-vswitchd would correct it."""

from __future__ import annotations

import asyncio
import logging
import re
import shlex
import time
from collections import Counter, deque
from collections.abc import Collection
from contextlib import suppress

from ovenbird.host.chassis.chassis import SWITCH_REPAIRED, Chassis
from ovenbird.host.chassis.flows import can_reinstall
from ovenbird.host.conntrack.table import UNAVAILABLE
from ovenbird.host.wire import bridge_state
from ovenbird.host.wire.openflow import Connection, own_changes_s
from ovenbird.model.cluster import INTEGRATION_BRIDGE
from ovenbird.model.layout import Layout
from ovenbird.model.reports.sections import HostFinding
from ovenbird.plan.capabilities import SHORT_SESSION_LOG
from ovenbird.plan.chassis.assumptions import Feature
from ovenbird.plan.objects.names import copp_owner
from ovenbird.plan.repairs import policy
from ovenbird.process.agent_state import repair_pause
from ovenbird.process.command import run
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.repairs import repairs
from ovenbird.process.system.log_files import LogFollower

POLL_S, LOG_POLL_S = 12.0, 2.0
CONFIRM_S = 3.0
DROP_POLLS = 10
OWN_CHANGE_S = 30.0
_SHORT_SESSION = re.compile(rf"\|connmgr\|INFO\|{INTEGRATION_BRIDGE}<->\S+ {SHORT_SESSION_LOG}")
_FLOW = re.compile(r"^ (?:cookie=(\w+), )?(.*?) ?actions=(.*)$", re.M)

_log = logging.getLogger(__name__)


class OpenFlowWatch:
    """The bridges of one chassis."""

    def __init__(self, chassis: Chassis, layout: Layout) -> None:
        self._chassis = chassis
        self._controller = chassis.controller_spec
        self._socket = layout.openflow_socket
        self._foreign: dict[str, tuple[frozenset[bytes], list[HostFinding]]] = {}
        self._unaware: daemon.Running | None = None
        """The ovn-controller whose flows were changed."""
        self._verified: tuple[set[int], set[int]] | None = None
        self._has_tried = False
        """What is still missing after a restart is rejected by the switch, and another would not help."""
        self._counters: dict[int, int] = {}
        self._drops: deque[Counter[str]] = deque(maxlen=DROP_POLLS)

    @property
    def findings(self) -> list[HostFinding]:
        """What is not repaired."""
        found = [one for _, each in self._foreign.values() for one in each]
        if self._unaware:
            message = "another program has changed the flows of br-int; ovn-controller is restarted once that is safe"
            found.append(HostFinding(message=message))
        return found

    @property
    def copp_drops(self) -> dict[str, int]:
        """The recent drops of control plane protection, by object."""
        return dict(sum(filter(None, self._drops), Counter[str]()).most_common(10))

    async def run_log(self) -> None:
        """Have ovn-controller install its flows again after another program has changed them, until cancelled."""
        await self._chassis.settled.wait()
        log, before = LogFollower(self._chassis.vswitchd_spec.log), None
        while True:
            sessions = len(_SHORT_SESSION.findall(log.appended()))
            while sessions and own_changes_s:
                sessions -= time.monotonic() - own_changes_s.popleft() < OWN_CHANGE_S
            # ovn-controller's own session ends when it exits, or when the bridge is recreated.
            now = (running := daemon.find(self._controller), self._chassis.flows.sessions)
            if now != before:
                self._unaware = None
            elif sessions and Feature.FOREIGN_FLOWS not in self._chassis.assumptions.off:
                self._unaware = running
            elif self._unaware and await can_reinstall(self._controller):
                with suppress(*UNAVAILABLE):
                    if await repairs.make(policy.FLOWS_CHANGED, self._controller):
                        _log.warning(SWITCH_REPAIRED, extra={"what": f"flows of {INTEGRATION_BRIDGE}"})
            before = now
            await asyncio.sleep(LOG_POLL_S)

    async def run(self) -> None:
        """Poll the bridges until cancelled."""
        await self._chassis.settled.wait()
        while True:
            await asyncio.sleep(POLL_S)
            if self._chassis.held is False:
                for name in sorted(self._chassis.bridges):
                    with suppress(*UNAVAILABLE):
                        await self._check_bridge(name)
                with suppress(*UNAVAILABLE):
                    await self._check_groups_and_meters()

    async def _check_bridge(self, name: str) -> None:
        async with Connection(self._socket(name)) as bridge:
            for number, port, function in await bridge_state.disabled_functions(bridge):
                await self._revert(name, f"no-{function} on port {port}", "mod-port", str(number), function)
            if await bridge_state.drops_fragments(bridge):
                await self._revert(name, "dropping of fragments", "set-frags", "normal")
            if name == INTEGRATION_BRIDGE:
                return
            has_default, others = await bridge_state.other_flows(bridge)
        if not (has_default or others):
            await self._revert(name, "the default flow", "add-flow", "priority=0,actions=NORMAL")
        if name not in self._foreign or others != self._foreign[name][0]:
            self._foreign[name] = others, await self._describe_flows(name) if others else []

    async def _revert(self, bridge: str, what: str, command: str, *words: str) -> None:
        if not repair_pause.is_active:
            await run("ovs-ofctl", command, f"unix:{self._socket(bridge)}", *words)
            _log.warning(SWITCH_REPAIRED, extra={"what": f"{what} of {bridge}"})

    async def _describe_flows(self, bridge: str) -> list[HostFinding]:
        dump = await run("ovs-ofctl", "--no-stats", "--no-names", "dump-flows", f"unix:{self._socket(bridge)}")
        return [
            HostFinding(
                message=f"{bridge} has a flow that is not Ovenbird's: {match} actions={actions}"[:200],
                command=shlex.join(
                    ["ovs-ofctl", "--strict", "del-flows", bridge, re.sub(r"\w+_timeout=\d+,", "", match)]
                ),
            )
            for cookie, match, actions in _FLOW.findall(dump)
            if not bridge_state.is_own_cookie(int(cookie or "0", 16)) and (match, actions) != ("priority=0", "NORMAL")
        ]

    async def _check_groups_and_meters(self) -> None:
        """Check that none is missing. Deleting one also deletes the flows that use it, which is not logged."""
        self._drops.append(Counter())
        groups, meters = await self._read()
        before, self._counters = self._counters, meters
        if new := {key: count - before.get(key, 0) for key, count in meters.items() if count > before.get(key, 0)}:
            names = await self._wanted("meter") if self._verified else {}
            self._drops[-1].update({owner: new[key] for key in new if (owner := copp_owner(names.get(key, "")))})
        if self._verified == (groups, set(meters)):
            return
        running = daemon.find(self._controller)
        if not (missing := await self._missing(groups, meters)) or self._has_tried:
            self._verified, self._has_tried = (groups, set(meters)), bool(missing)
            return
        await asyncio.sleep(CONFIRM_S)
        lost = missing & await self._missing(*await self._read())
        if lost and running == daemon.find(self._controller):
            self._unaware, self._verified, self._has_tried = running, None, True

    async def _read(self) -> tuple[set[int], dict[int, int]]:
        async with Connection(self._socket(INTEGRATION_BRIDGE), bridge_state.OPENFLOW15) as bridge:
            return await bridge_state.group_ids(bridge), await bridge_state.meter_drops(bridge)

    async def _missing(self, *present: Collection[int]) -> set[tuple[int, int]]:
        wanted = await self._wanted("group"), await self._wanted("meter")
        return {(kind, key) for kind, keys in enumerate(wanted) for key in keys if key not in present[kind]}

    async def _wanted(self, kind: str) -> dict[int, str]:
        listed = await daemon.appctl(self._controller, f"{kind}-table-list")
        return {int(key): name for name, key in re.findall(r"^(.*): (\d+)$", listed, re.M)}
