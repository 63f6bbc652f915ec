"""Finds OpenFlow state that another program has changed. Neither ovn-controller nor ovs-vswitchd would correct it."""

import asyncio
import logging
import re
import shlex
import time
from collections import Counter, deque
from contextlib import suppress

from ovenbird.host.chassis.chassis import SWITCH_REPAIRED, Chassis
from ovenbird.host.chassis.ovn_controller import state
from ovenbird.host.chassis.ovn_controller.flows import FIRST_TABLE
from ovenbird.host.conntrack.table import UNAVAILABLE
from ovenbird.host.openflow import bridge_state
from ovenbird.host.openflow.connection import Connection, own_changes_s
from ovenbird.model.cluster import INTEGRATION_BRIDGE
from ovenbird.model.layout import Layout
from ovenbird.model.reports.sections import HostFinding
from ovenbird.plan.capabilities import SHORT_SESSION_LOG
from ovenbird.plan.chassis.assumptions import Feature
from ovenbird.plan.chassis.flow_changes import Effect, FlowCounts, effect_of
from ovenbird.plan.objects.names import copp_owner
from ovenbird.plan.repairs import policy
from ovenbird.process.agent_state import repair_pause
from ovenbird.process.command import run
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.repairs import repairs
from ovenbird.process.system.log_files import LogFollower
from ovenbird.process.tasks import first_of

FOREIGN_REQUESTS = "switch.foreign_requests"
POLL_S, LOG_POLL_S = 12.0, 2.0
RESTART_POLL_S = 0.3
"""The requests around a restart of ovn-controller are ignored, so it must be noticed before the flows are replaced."""
DROP_POLLS = 10
OWN_CHANGE_S = 30.0
_SHORT_SESSION = re.compile(rf"\|connmgr\|INFO\|{INTEGRATION_BRIDGE}<->\S+ {SHORT_SESSION_LOG} \((.*)\)")
_ONLY_DELETES = re.compile(r"\d+ deletes")
_REINSTALL = "systemctl restart ovenbird-ovn-controller"
_FLOW = re.compile(r"^ (?:cookie=(\w+), )?(.*?) ?actions=(.*)$", re.M)

_log = logging.getLogger(__name__)


class OpenFlowWatch:
    """The bridges of one chassis."""

    def __init__(self, chassis: Chassis, layout: Layout) -> None:
        self._chassis = chassis
        self._controller = chassis.controller_spec
        self._socket = layout.openflow_socket
        self._foreign: dict[str, tuple[frozenset[bytes], list[HostFinding]]] = {}
        self._effect = Effect.NONE
        """What others have done to the flows of the current ovn-controller."""
        self._counts: FlowCounts | None = None
        """They are not renewed after a change, so that removing an added flow does not look like a loss."""
        self._new_counts: FlowCounts | None = None
        self._counted_s = 0.0
        self._verified: tuple[set[int], set[int]] | None = None
        self._has_tried = False
        """What is still missing after a restart is rejected by the switch, and another would not help."""
        self._counters: dict[int, int] = {}
        self._drops: deque[Counter[str]] = deque(maxlen=DROP_POLLS)

    @property
    def findings(self) -> list[HostFinding]:
        """What is not repaired."""
        findings = [finding for _, of_bridge in self._foreign.values() for finding in of_bridge]
        if self._effect is Effect.LOSS:
            message = "another program has deleted flows of br-int; ovn-controller is restarted once that is safe"
            findings.append(HostFinding(message=message))
        elif self._effect is Effect.POSSIBLE:
            message = "another program may have changed the flows of br-int, which ovn-controller does not notice"
            findings.append(HostFinding(message=message, command=_REINSTALL))
        return findings

    @property
    def copp_drops(self) -> dict[str, int]:
        """The recent drops of control plane protection, by object."""
        return dict(sum(filter(None, self._drops), Counter[str]()).most_common(10))

    async def run_log(self) -> None:
        """Find out what each short OpenFlow session has done to br-int, and repair a loss, until cancelled."""
        await self._chassis.settled.wait()
        log, installation = LogFollower(self._chassis.vswitchd_spec.log), None
        while True:
            sessions = _foreign_sessions(log.appended())
            # ovn-controller's own session ends when it exits or the bridge is recreated. It then replaces all flows.
            if installation != (installation := self._installation()):
                self._effect, self._counts, self._new_counts = Effect.NONE, None, None
            elif sessions and Feature.FOREIGN_FLOWS not in self._chassis.assumptions.off:
                await self._judge(sessions)
            elif self._effect is Effect.NONE:
                await self._renew_counts()
            if self._effect is Effect.LOSS:
                await self._reinstall()
            if running := installation[0]:
                await first_of(daemon.wait_for_exit(running), asyncio.sleep(LOG_POLL_S - RESTART_POLL_S))
                await self._await_end_of_session(running)
            await asyncio.sleep(RESTART_POLL_S)

    async def _await_end_of_session(self, controller: daemon.Running) -> None:
        """Wait for a busy switch if ovn-controller has exited. It logs that session only when it notices."""
        if daemon.find(self._controller) != controller:
            with suppress(*UNAVAILABLE):
                await daemon.appctl_patiently(self._chassis.vswitchd_spec, "version", idle_s=POLL_S)

    def _installation(self) -> tuple[daemon.Running | None, int]:
        return daemon.find(self._controller), self._chassis.flows.sessions

    async def _renew_counts(self) -> None:
        """Count the flows. The result is used after the next look at the log, so that it has no session's effect."""
        self._counts, self._new_counts = self._new_counts or self._counts, None
        is_usable = self._counts is not None and self._counts.installed_kb is not None
        if not is_usable or time.monotonic() - self._counted_s >= POLL_S:
            with suppress(*UNAVAILABLE):
                self._new_counts, self._counted_s = await self._count(), time.monotonic()

    async def _count(self) -> FlowCounts:
        before = await state.usage(self._controller)
        async with Connection(self._socket(INTEGRATION_BRIDGE), bridge_state.OPENFLOW15) as bridge:
            by_table = await bridge_state.flow_counts(bridge)
        by_table[FIRST_TABLE] = self._chassis.flows.count  # without the agent's own
        after = await state.usage(self._controller)
        is_stable = before.is_settled and after.is_settled and before.installed_flows_kb == after.installed_flows_kb
        return FlowCounts(by_table=by_table, installed_kb=after.installed_flows_kb if is_stable else None)

    async def _judge(self, sessions: list[str]) -> None:
        self._new_counts, effect = None, Effect.POSSIBLE
        with suppress(*UNAVAILABLE):
            only_deletes = all(_ONLY_DELETES.fullmatch(requests) for requests in sessions)
            # From the neighbor tables on, Open vSwitch learns flows and lets them expire.
            own_tables = range(self._chassis.assumptions.internals.neighbor_tables[0])
            effect = effect_of(self._counts, await self._count(), only_deletes=only_deletes, own_tables=own_tables)
        _log.info(FOREIGN_REQUESTS, extra={"requests": sessions, "effect": effect.value})
        if effect is not Effect.NONE and self._effect is not Effect.LOSS:
            self._effect = effect

    async def _reinstall(self) -> None:
        with suppress(*UNAVAILABLE):
            can_reinstall = await state.can_reinstall(self._controller)
            if can_reinstall and await repairs.make(policy.FLOWS_CHANGED, self._controller):
                _log.warning(SWITCH_REPAIRED, extra={"what": f"flows of {INTEGRATION_BRIDGE}"})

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
            names = await state.numbered(self._controller, "meter") if self._verified else {}
            self._drops[-1].update({owner: new[key] for key in new if (owner := copp_owner(names.get(key, "")))})
        if self._verified == (groups, set(meters)):
            return
        installation, listed = self._installation(), await self._listed()
        # ovn-controller lists a group as soon as it has sent it, and a large bundle takes seconds to commit.
        if not (await state.usage(self._controller)).is_settled:
            return
        groups, meters = await self._read()
        present = {("group", key) for key in groups} | {("meter", key) for key in meters}
        missing = (listed - present) & await self._listed()  # without those that it has deleted meanwhile
        if installation != self._installation() or not self._chassis.flows.count:
            return
        if missing and not self._has_tried:
            self._effect, self._verified, self._has_tried = Effect.LOSS, None, True
        else:
            self._verified, self._has_tried = (groups, set(meters)), bool(missing)

    async def _read(self) -> tuple[set[int], dict[int, int]]:
        async with Connection(self._socket(INTEGRATION_BRIDGE), bridge_state.OPENFLOW15) as bridge:
            return await bridge_state.group_ids(bridge), await bridge_state.meter_drops(bridge)

    async def _listed(self) -> set[tuple[str, int]]:
        return {(kind, key) for kind in ("group", "meter") for key in await state.numbered(self._controller, kind)}


def _foreign_sessions(log: str) -> list[str]:
    """Return the requests of each short session in a part of ovs-vswitchd's log, without those of the agent."""
    sessions = []
    for requests in _SHORT_SESSION.findall(log):
        while own_changes_s and time.monotonic() - own_changes_s[0] >= OWN_CHANGE_S:
            own_changes_s.popleft()
        if own_changes_s and "adds" in requests:  # each session of the agent adds flows
            own_changes_s.popleft()
        else:
            sessions.append(requests)
    return sessions
