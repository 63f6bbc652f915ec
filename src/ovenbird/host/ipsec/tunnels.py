"""Keeps this chassis at the cluster's stage of encryption, and provided with keys for every peer."""

import asyncio
import logging
import math
import time
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.ipsec import xfrm
from ovenbird.host.ipsec.charon import Charon, charon_spec
from ovenbird.model.cluster import KEY_FILES, Host, IpsecStage
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.model.reports.facts import HostFacts
from ovenbird.model.reports.ipsec import MAX_PEERS, IpsecReport
from ovenbird.plan.chassis.switch import Datapath
from ovenbird.plan.ipsec.negotiation import REPORT_AFTER_S, STARTS_PER_PASS, Decision, Observation, Peer, decide
from ovenbird.plan.ipsec.stages import USERSPACE
from ovenbird.plan.ipsec.strongswan import Credentials, Session, connection_name
from ovenbird.plan.ipsec.xfrm import policy_changes, read_errors
from ovenbird.process.agent_state import withheld
from ovenbird.process.atomic_file import read_or_empty, write_atomically
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.hang_detector import liveness_of
from ovenbird.process.daemons.repairs import repairs
from ovenbird.process.task_supervisor import supervise_task
from ovenbird.process.tasks import first_of
from ovenbird.process.waiting import wait_event

STAGE_APPLIED = "ipsec.stage_applied"
POLICIES_RESTORED = "ipsec.policies_restored"
FAILURES_CHANGED = "ipsec.failures_changed"
MIN_INTERVAL_S, POLL_S, UNSETTLED_S, FAILING_S, SETTLED_S = 0.2, 1.0, 2.0, 10.0, 30.0
ABSENT_PEERS_S = 3.0
"""A starting host stops waiting for keys when no further peer has answered for this long."""
ERRORS_EVERY_S = 300.0
"""Each change of a counter costs a write to the database, and some rise all the time while a peer is down."""

_STATISTICS = Path("/proc/net/xfrm_stat")

_log = logging.getLogger(__name__)


async def remove_ipsec(layout: Layout) -> None:
    """Stop charon, and delete the policies and the keys. Raises `OvenbirdError`."""
    await xfrm.ensure_policies(IpsecStage.OFF)
    await daemon.stop_or_kill(spec := charon_spec(layout))
    await xfrm.delete_sas(await xfrm.list_sas())
    withheld.pop(spec.name, None)
    for file in (*layout.charon_run.parent.glob(f"{layout.charon_run.name}.*"), layout.ipsec_policies):
        file.unlink(missing_ok=True)


class EncryptedTunnels:
    """The encryption of one chassis. Set `changed` after a change of the chassis' cluster configuration."""

    def __init__(self, host: Host, chassis: Chassis, layout: Layout) -> None:
        self.changed = asyncio.Event()
        self._host = host
        self._chassis = chassis
        self._layout = layout
        self._charon = Charon(host, layout)
        self._report: IpsecReport | None = IpsecReport()
        self._stage: IpsecStage | None = None
        self._decision = Decision()
        self._silent: frozenset[str] = frozenset()
        self._progress_s = self._failing_since_s = math.inf
        self._failure = ""
        self._errors: dict[str, int] = {}
        self._errors_read_s = -math.inf

    def add_facts(self, facts: HostFacts) -> HostFacts:
        """Add this section to the host report, and learn from that report which tunnels pass nothing."""
        faults = facts.tunnels.faults if facts.tunnels is not None else ()
        self._silent = frozenset(fault.peer for fault in faults if not fault.path_mtu)
        if time.monotonic() - self._errors_read_s >= ERRORS_EVERY_S:
            self._errors, self._errors_read_s = read_errors(read_or_empty(_STATISTICS)), time.monotonic()
        return replace(facts, ipsec=self._report and replace(self._report, errors=self._errors))

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            self.changed.clear()
            self._chassis.ipsec.is_used = self._chassis.cluster.ipsec is not IpsecStage.OFF
            if not self._chassis.ipsec.is_used:
                self._chassis.ipsec.release()
                await remove_ipsec(self._layout)
                self._note_stage(IpsecStage.OFF)
                self._publish(None)
                await self.changed.wait()
            else:
                self._decision, self._failing_since_s = Decision(), math.inf
                with xfrm.watching(self.changed.set):
                    await first_of(self._follow(), supervise_task("charon", self._charon.supervisor.run))

    async def _follow(self) -> None:
        while self._chassis.cluster.ipsec is not IpsecStage.OFF:
            self.changed.clear()
            inputs = self._polled_inputs()
            await self._apply_policies(self._chassis.cluster.ipsec)
            await self._negotiate()
            await asyncio.sleep(MIN_INTERVAL_S)
            deadline_s = time.monotonic() + self._pause_s()
            while time.monotonic() < deadline_s and inputs == self._polled_inputs():
                if await wait_event(self.changed, POLL_S):
                    break

    def _pause_s(self) -> float:
        is_starting = 0 <= time.monotonic() - self._failing_since_s < REPORT_AFTER_S
        if is_starting or len(self._decision.start) == STARTS_PER_PASS:
            return 0.0
        needs = self._decision.needs.values()
        if needs and all(time.monotonic() - need.since_s > SETTLED_S for need in needs):  # a peer may be down for days
            return FAILING_S
        return SETTLED_S if self._decision.is_settled else UNSETTLED_S

    def _polled_inputs(self) -> tuple[object, ...]:
        is_hung = liveness_of(self._charon.spec).is_hung
        return self._credentials(), self._charon.supervisor.running, is_hung, self._silent

    def _credentials(self) -> Credentials:
        return Credentials(*(read_or_empty(Path(self._chassis.cluster.tls, name)) for name in KEY_FILES))

    async def _apply_policies(self, stage: IpsecStage) -> None:
        if await xfrm.ensure_policies(stage) and stage is self._stage:
            _log.warning(POLICIES_RESTORED)
        if not stage.encrypts:
            self._chassis.ipsec.release()
        elif self._chassis.datapath is Datapath.SYSTEM:
            self._chassis.ipsec.may_start.set()
        with suppress(OSError):  # a full disk must not stop the negotiation; the stage is reported once it is stored
            file, at_boot = self._layout.ipsec_policies, policy_changes(stage)
            if not file.exists() or file.read_text("ascii") != at_boot:
                write_atomically(file, at_boot)
            self._note_stage(stage)

    def _note_stage(self, stage: IpsecStage) -> None:
        if stage is not self._stage:
            self._stage = stage
            _log.info(STAGE_APPLIED, extra={"stage": stage.value})

    async def _negotiate(self) -> None:
        credentials = self._credentials()
        others = (host for host in self._chassis.cluster.hosts if host.is_chassis and host.name != self._host.name)
        connections = {connection_name(self._host, host, credentials): host for host in others}
        sessions = await self._configured_sessions(credentials, connections)
        seen = Observation(
            kernel=await xfrm.list_sas(),
            now_s=time.monotonic(),
            endpoint=self._host.endpoint,
            peers={host.name: Peer(host.endpoint, name) for name, host in connections.items()},
            sessions=sessions,
            silent=self._silent,
        )
        self._decision = decide(seen, self._decision)
        await xfrm.delete_sas(self._decision.delete)
        with suppress(OvenbirdError):  # the next pass finds charon's failure
            for session_id in self._decision.end:
                await self._charon.end_session(session_id)
            for name in self._decision.start:
                await self._charon.start_session(name)
        report = self._report_of(seen)
        self._open_gate(seen, report)
        self._publish(report)

    async def _configured_sessions(self, credentials: Credentials, peers: dict[str, Host]) -> list[Session] | None:
        try:
            await self._charon.configure(credentials, peers)
            sessions = await self._charon.sessions()
        except OvenbirdError as error:
            self._failure, self._failing_since_s = error.message, min(self._failing_since_s, time.monotonic())
            return None
        self._failing_since_s = math.inf
        return sessions

    def _open_gate(self, seen: Observation, report: IpsecReport) -> None:
        """Let a starting switch open its tunnels once it has the keys of all peers that answer."""
        has_more = self._report is None or report.peers_with_keys > self._report.peers_with_keys
        cannot_negotiate = seen.sessions is None or not self._chassis.settled.is_set()
        if has_more or self._progress_s == math.inf or (cannot_negotiate and not report.peers_with_keys):
            self._progress_s = seen.now_s
        if report.peers_with_keys == report.peers or seen.now_s - self._progress_s >= ABSENT_PEERS_S:
            self._chassis.ipsec.has_keys = True

    def _report_of(self, seen: Observation) -> IpsecReport:
        with_keys, trouble = seen.peers_with_keys(), self._trouble(seen.now_s)
        failing = dict.fromkeys(seen.peers.keys() - with_keys, trouble) if trouble else {}
        failing |= self._decision.overdue(seen.now_s)
        return IpsecReport(
            stage=self._stage.value if self._stage else "",
            peers=len(seen.peers),
            peers_with_keys=len(with_keys),
            without_keys={peer: failing[peer] for peer in sorted(failing.keys() - with_keys)[:MAX_PEERS]},
            not_renewed={peer: failing[peer] for peer in sorted(failing.keys() & with_keys)[:MAX_PEERS]},
            trouble=trouble,
        )

    def _trouble(self, now_s: float) -> str:
        if self._chassis.datapath is Datapath.NETDEV:
            return USERSPACE
        if now_s - self._failing_since_s < REPORT_AFTER_S:
            return ""
        if not_started := withheld.get(self._charon.spec.name):
            return f"strongSwan is not running: {not_started.why}"
        not_repaired = repairs.withheld(self._charon.spec)
        return f"strongSwan {not_repaired}" if not_repaired else self._failure

    def _publish(self, report: IpsecReport | None) -> None:
        if report == self._report:
            return
        if (failures := _failures(report)) != _failures(self._report):
            _log.log(logging.WARNING if failures else logging.INFO, FAILURES_CHANGED, extra={"peers": failures})
        self._report = report
        self._chassis.news.set()


def _failures(report: IpsecReport | None) -> dict[str, str]:
    return {**report.without_keys, **report.not_renewed} if report else {}
