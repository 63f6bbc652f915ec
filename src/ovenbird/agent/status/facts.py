"""Queries this host's daemons for the host report. A failed query means unknown, never down."""

import asyncio
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from ovenbird import __version__
from ovenbird.central.tier import DatabaseServer, Tier
from ovenbird.host.switch.database import is_offloaded
from ovenbird.install.programs import version_in
from ovenbird.model.cluster import Database
from ovenbird.model.lenient_json import NOT_KNOWN
from ovenbird.model.records.clients import access_digest
from ovenbird.model.reports.facts import (
    AnnouncementsReport,
    DaemonReport,
    GatewayHealthReport,
    HostFacts,
    MemberReport,
    NorthdState,
    PackagesReport,
    parse_northd,
)
from ovenbird.model.reports.heartbeat import WATCHED
from ovenbird.model.reports.sections import CpuPressureReport
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.repairs.activity import Activity
from ovenbird.process.agent_state import withheld
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.cpu_slice import missing_priority
from ovenbird.process.daemons.daemon import DaemonSpec, Running
from ovenbird.process.daemons.hang_detector import is_silent, liveness_of, reply_of
from ovenbird.process.daemons.repairs import repairs
from ovenbird.process.daemons.schemas import packaged_version
from ovenbird.process.system.packages import are_half_upgraded
lazy from ovenbird.host.chassis.chassis import Chassis
lazy from ovenbird.host.chassis.southbound.source import Southbound
lazy from ovenbird.host.gateways.announcing.confirmation import NextHopConfirmation
lazy from ovenbird.host.gateways.probes.checks import GatewayHealthChecks
lazy from ovenbird.host.gateways.probes.cpu_pressure import CpuPressureMonitor

if TYPE_CHECKING:
    from ovenbird.host.bgp.bird import Bird

QUERY_S = 2.0
PROMPT_S, MAX_AGE_S = 0.05, 5.0
"""How long a chassis' report waits for the daemons, and for how long it may use their previous responses instead."""
_known_versions: dict[Path, tuple[Running, str]] = {}
"""Pid file of a daemon -> the process that was queried, and its version."""


async def gather_facts(
    tier: Tier | None, chassis: Chassis | None, southbound: Southbound | None = None, bird: Bird | None = None
) -> HostFacts:
    """Return the part of the host report that needs the daemons' responses, which can take seconds."""
    specs: list[DaemonSpec] = []
    facts, answered = HostFacts(reads_schema=packaged_version(Database.OVENBIRD)), set[str]()
    if tier is not None:
        northd = [tier.northd.spec] if tier.northd_is_wanted else []
        specs += [member.spec for member in tier.members.values()] + northd
        members = {database.short: await _member_report(member) for database, member in tier.members.items()}
        state = await _northd_state(tier.northd.spec) if northd else NorthdState.STANDBY
        facts = tier.completed(replace(facts, databases=members, northd=state, disks=tier.disks.troubles()))
        facts = replace(facts, clients=access_digest(tier.served_clients) or None)
        facts = replace(facts, heartbeat_locks=WATCHED)
        answered |= {member.spec.name for db, member in tier.members.items() if members[db.short].term is not None}
        if northd and facts.northd is not NorthdState.UNKNOWN:
            answered.add(tier.northd.spec.name)
    if chassis is not None:
        specs += chassis.specs
        controller = await _connection_status(chassis.controller_spec)
        if controller != NOT_KNOWN:
            answered.add(chassis.controller_spec.name)
        facts = replace(facts, controller=controller)
    specs += southbound.specs if southbound is not None else ()
    answers = await asyncio.gather(*(_daemon_report(spec, answered=spec.name in answered) for spec in specs))
    daemons = {spec.name: _explained(spec, answer) for spec, (answer, _) in zip(specs, answers, strict=True)}
    return replace(
        facts,
        reads_tunnel_address=True,
        reads_router_failover=True,
        reads_ipsec=True,
        reads_move_on_loss=True,
        withheld=dict(withheld),
        no_priority=missing_priority({name: one.pid for name, one in daemons.items() if one.pid}) or None,
        packages=PackagesReport(
            half_upgraded=are_half_upgraded(),
            outdated=any(one.pid and daemon.is_outdated(one.pid) for one in daemons.values()),
        ),
        versions={"ovenbird": __version__, **_versions(specs, [version for _, version in answers])},
        daemons=daemons | ({"bird": _explained(bird.spec, bird.report_daemon())} if bird is not None else {}),
        held=chassis.held if chassis is not None else False,  # read after the pids, so a new ovs-vswitchd is held
        southbound=southbound.report() if southbound is not None else None,
    )


def with_forwarding(
    facts: HostFacts,
    chassis: Chassis | None,
    gateway_health: GatewayHealthChecks | None,
    cpu_pressure: CpuPressureMonitor | None,
    outside: NextHopConfirmation | None,
    bird: Bird | None,
) -> HostFacts:
    """Add what the agent knows without asking. Sections that do not apply to the host's roles are empty."""
    if chassis is not None:
        decision = chassis.forwarding.decision
        facts = replace(
            facts,
            bfd=chassis.bfd_sessions(),
            held=chassis.held if facts.held is False else facts.held,  # a release needs the daemons' new state
            datapath=chassis.datapath.value,
            chassis=chassis.name,
            yielded=decision.reason if decision.has_yielded else None,
            is_offloaded=is_offloaded(chassis.replica, chassis.vswitchd_spec.pidfile),
            is_isolated=decision.is_isolated,
        )
    return replace(
        facts,
        bgp=bird.report() if bird is not None else (),
        fitness=gateway_health.report() if gateway_health is not None else GatewayHealthReport(),
        outside=outside.report() if outside is not None else AnnouncementsReport(),
        strain=cpu_pressure.report() if cpu_pressure is not None else CpuPressureReport(),
    )


def _explained(spec: DaemonSpec, report: DaemonReport) -> DaemonReport:
    if report.alive is None and (liveness := liveness_of(spec)).activity is not Activity.RESPONDS:
        report = replace(report, activity=liveness.text)
    return replace(report, not_repaired=why) if report.pid and (why := repairs.withheld(spec)) else report


async def _daemon_report(spec: DaemonSpec, *, answered: bool) -> tuple[DaemonReport, str]:
    """Return the daemon's state and version.

    If the daemon has just `answered` another query, its cached version is used.
    """
    running = daemon.find(spec)
    if running is None:
        return DaemonReport(pid=0, alive=False), ""
    known = _known_versions.get(spec.pidfile)
    if answered and known is not None and known[0] == running:
        return DaemonReport(pid=running.pid, alive=True), known[1]
    if (reply := await reply_of(spec, "version", QUERY_S)) is None:
        return DaemonReport(pid=running.pid), ""
    version = version_in(reply)
    _known_versions[spec.pidfile] = running, version
    return DaemonReport(pid=running.pid, alive=True), version


def _versions(specs: list[DaemonSpec], versions: list[str]) -> dict[str, str]:
    """Return the versions of the two packages: OVN's daemons and Open vSwitch's."""
    found: dict[str, str] = {}
    for spec, version in zip(specs, versions, strict=True):
        if version:
            found["ovn" if spec.program.startswith("ovn") else "ovs"] = version
    return found


async def _member_report(member: DatabaseServer) -> MemberReport:
    if is_silent(member.spec):
        return MemberReport(status=NOT_KNOWN)
    try:
        async with asyncio.timeout(QUERY_S):
            status = await member.status()
    except OvsdbError, OSError:
        return MemberReport(status=NOT_KNOWN)
    return member.report(status)


async def _northd_state(spec: DaemonSpec) -> NorthdState:
    reply = await reply_of(spec, "status", QUERY_S)
    return NorthdState.UNKNOWN if reply is None else parse_northd(reply)


async def _connection_status(spec: DaemonSpec) -> str:
    """Return connected, not connected or unknown (ovn-controller(8), `connection-status`)."""
    return await reply_of(spec, "connection-status", QUERY_S) or NOT_KNOWN
