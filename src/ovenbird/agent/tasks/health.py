"""Creates the tasks with which every host checks its own links, switch and agent."""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from dataclasses import replace

from ovenbird.agent.sections import Section
from ovenbird.host.switch.bonds import Bonds
from ovenbird.host.switch.database import view_of
from ovenbird.host.switch.link import linux_bond_members, possible_uplinks, watch_links
from ovenbird.host.switch.uplinks import in_other_bridges, own_vlans
from ovenbird.host.workloads.declared_port import ObjectWatch
from ovenbird.model.cluster import Cluster, Host, Role
from ovenbird.model.layout import Layout
from ovenbird.model.reports.facts import HostFacts
from ovenbird.plan.chassis.controller_settings import flow_based_key
from ovenbird.plan.chassis.evidence import Grace, missing_evidence
from ovenbird.plan.status.reason import UNKNOWN_GRACE_S
from ovenbird.process.task_health import task_health
lazy from ovenbird.central.backups.backups import Backups
lazy from ovenbird.central.backups.export import backup_report, export_findings
lazy from ovenbird.host.chassis.chassis import Chassis
lazy from ovenbird.host.chassis.checks import SwitchChecks
lazy from ovenbird.host.workloads.upstream import UpstreamProber

CLUSTER_FILE_IGNORED = "cluster_file.ignored"

_log = logging.getLogger(__name__)


def health_section(
    cluster: Cluster, host: Host, layout: Layout, chassis: Chassis | None, objects: ObjectWatch, news: asyncio.Event
) -> Section:
    """Return the tasks and their report. This section must come last, because it evaluates the others."""
    # Report a new interface at once, before the script that created it refers to it in an `apply`.
    tasks: dict[str, Callable[[], Awaitable[None]]] = {"links": lambda: watch_links(news)}
    bonds = chassis.bonds if chassis is not None else Bonds(host, news)
    tasks["bonds"] = bonds.run
    checks, upstream, grace = None, None, Grace(UNKNOWN_GRACE_S)
    if chassis is not None:
        checks = SwitchChecks(host, chassis)
        tasks |= {"switch-checks": chassis.flows.run, "switch-drops": checks.drops.run}
        if host.uplinks and Role.GATEWAY not in host.roles:
            upstream = UpstreamProber(host, chassis, objects)
            tasks["upstream"] = upstream.run

    stray_file = _StrayClusterFile(layout)
    backups = Backups(cluster.name, host.name, layout) if host.is_central else None

    def add_facts(facts: HostFacts) -> HostFacts:
        taken = {*chassis.ports.workloads().values(), *in_other_bridges(chassis.replica)} if chassis is not None else ()
        bond_members = {member: bond for bond, members in bonds.in_switch.items() for member in members}
        interfaces = possible_uplinks({*taken, *bond_members})
        facts = replace(
            facts,
            switch=checks.report() if checks is not None else {},
            upstream=upstream.report if upstream is not None else {},
            interfaces=interfaces and (*interfaces, *sorted(bonds.in_switch)),
            bond_members=bond_members | linux_bond_members(),
            own_vlans=own_vlans(chassis.replica, host) if chassis is not None else {},
            flow_based_tunnels=_flow_based_key(chassis),
            bonds=bonds.report,
            findings=(*facts.findings, *(export_findings(layout) if host.is_central else ())),
            backups=backup_report(backups, layout) if backups else None,
            ignores_cluster_file=stray_file.exists(),
        )
        unknown = grace.overdue(missing_evidence(host, facts), time.monotonic())
        return replace(facts, tasks=task_health.report(), unknown=unknown)

    return Section(tasks, add_facts)


def _flow_based_key(chassis: Chassis | None) -> str | None:
    if chassis is None or chassis.replica is None:
        return None
    return flow_based_key(view_of(chassis.replica).external_ids, chassis.name) or None


class _StrayClusterFile:
    """A static cluster file on a host whose configuration is declared. It is logged when it appears."""

    def __init__(self, layout: Layout) -> None:
        self._layout = layout
        self._existed = False
        self._is_declared = layout.cached_cluster_file.exists()  # `cert encrypt` writes it before it renames the other

    def exists(self) -> bool:
        exists = self._is_declared and self._layout.cluster_file.exists()
        if exists and not self._existed:
            hint = "remove the file, and change Host and Cluster objects with `ovenbird apply`"
            _log.warning(CLUSTER_FILE_IGNORED, extra={"file": str(self._layout.cluster_file), "hint": hint})
        self._existed = exists
        return exists
