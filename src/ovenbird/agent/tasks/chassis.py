"""Creates the tasks of every chassis: workloads, tunnels, conntrack and the agent's own health."""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from dataclasses import replace

from ovenbird.agent.sections import Section
from ovenbird.central.backups.backups import Backups
from ovenbird.central.backups.export import backup_report, export_findings
from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.chassis.checks import SwitchChecks
from ovenbird.host.chassis.vlans.beacons import VlanChecks
from ovenbird.host.conntrack.nat_sweep import NatSweep
from ovenbird.host.conntrack.security_group_sweep import AclSweep
from ovenbird.host.conntrack.table import Conntrack
from ovenbird.host.drift.checksums import ChecksumWatch
from ovenbird.host.drift.guests import GuestKeeper
from ovenbird.host.drift.openflow import OpenFlowWatch
from ovenbird.host.drift.reflection import ReflectionGuard
from ovenbird.host.drift.settings import SettingsWatch
from ovenbird.host.gateways.announcing.bonded_uplinks import BondedUplinks
from ovenbird.host.switch.bonds import Bonds
from ovenbird.host.switch.database import view_of
from ovenbird.host.switch.link import linux_bond_members, possible_uplinks, watch_links
from ovenbird.host.switch.uplinks import in_other_bridges, own_vlans
from ovenbird.host.tunnels.checks import TunnelProbes
from ovenbird.host.tunnels.source import keep_tunnel_source
from ovenbird.host.tunnels.userspace_routes import correct_tunnel_neighbors
from ovenbird.host.workloads.attachments import Attachments
from ovenbird.host.workloads.connections import ConntrackUsage
from ovenbird.host.workloads.declared_port import ObjectWatch
from ovenbird.host.workloads.guests import GuestBinder
from ovenbird.host.workloads.migration import MigrationCopier
from ovenbird.host.workloads.new_owners import NewOwners
from ovenbird.host.workloads.next_hop_probes import WorkloadHops
from ovenbird.host.workloads.unbound_guests import UnboundGuests, release_deleted_devices
from ovenbird.host.workloads.upstream import UpstreamProber
from ovenbird.model.cluster import Cluster, Host, Role
from ovenbird.model.layout import Layout
from ovenbird.model.reports.facts import HostFacts
from ovenbird.ovsdb import Client
from ovenbird.plan.chassis.controller_settings import flow_based_key
from ovenbird.plan.chassis.evidence import Grace, missing_evidence
from ovenbird.plan.status.reason import UNKNOWN_GRACE_S
from ovenbird.process.task_health import task_health

MAX_FINDINGS = 8
"""For each kind of finding."""

_log = logging.getLogger(__name__)


def workload_section(
    cluster: Cluster, host: Host, layout: Layout, chassis: Chassis, objects: ObjectWatch, southbound: Client
) -> Section:
    """Return the tasks and their report."""
    hops, strays = WorkloadHops(chassis, objects, cluster.underlay_mtu), UnboundGuests(chassis, southbound)
    attachments = Attachments(cluster, host.name, chassis, objects, layout)
    migrations = MigrationCopier(host.name, chassis, layout, southbound, objects.client)
    vlans = VlanChecks(host, chassis, southbound)
    tasks = {
        "objects": objects.run,
        "attachments": attachments.run,
        "guests": GuestBinder(layout, objects).run,
        "workload-hops": hops.run,
        "stray-guests": strays.run,
        "deleted-devices": lambda: release_deleted_devices(chassis, layout),
        "migrations": migrations.run,
        "new-owners": NewOwners(chassis, Conntrack(chassis, layout), southbound).run,
    }
    if host.uplinks:
        tasks["vlan-checks"] = vlans.run
        tasks["bonded-uplinks"] = BondedUplinks(host, chassis, layout, southbound).run

    def add_facts(facts: HostFacts) -> HostFacts:
        report = strays.report and replace(
            strays.report, unattached=attachments.unattached(), kept=attachments.kept, not_copied=migrations.problems()
        )
        return replace(
            facts,
            workload_hops=hops.report,
            stray_guests=strays.ports,
            guest_macs=strays.macs,
            workloads=report,
            vlans=vlans.report,
        )

    return Section(tasks, add_facts)


def tunnel_section(cluster: Cluster, host: Host, layout: Layout, chassis: Chassis) -> Section:
    """Return the tasks and their report."""
    probes = TunnelProbes(host, chassis, layout, cluster.underlay_mtu)
    return Section(
        {
            "tunnel-probes": probes.run,
            "silent-tunnels": lambda: correct_tunnel_neighbors(chassis, probes.is_silent),
            "tunnel-source": lambda: keep_tunnel_source(chassis, layout, host.endpoint),
        },
        lambda facts: replace(facts, tunnels=probes.report()),
    )


def drift_section(host: Host, layout: Layout, chassis: Chassis, objects: ObjectWatch, southbound: Client) -> Section:
    """Return the tasks that find what is changed or used up, and their report."""
    settings, flows = SettingsWatch(chassis, layout), OpenFlowWatch(chassis, layout)
    guests, usage = GuestKeeper(chassis, layout), ConntrackUsage(chassis, layout, objects, southbound)
    checksums = ChecksumWatch(chassis)
    tasks = {
        "guest-checksums": checksums.run,
        "switch-settings": settings.run,
        "openflow-state": flows.run,
        "foreign-flows": flows.run_log,
        "unplugged-guests": guests.run,
        "conntrack-usage": usage.run,
    }
    guards = {physnet: ReflectionGuard(physnet, host, chassis, layout) for physnet in sorted(host.uplinks)}
    tasks |= {f"reflection-{physnet}": guard.run for physnet, guard in guards.items()}

    def add_facts(facts: HostFacts) -> HostFacts:
        sources = guests, checksums, settings, flows, usage
        findings = [one for source in sources for one in source.findings[:MAX_FINDINGS]]
        findings += [finding for guard in guards.values() for finding in guard.findings]
        used = usage.report and replace(usage.report, copp_drops=flows.copp_drops)
        off = {feature.value: why for feature, why in chassis.assumptions.off.items()}
        return replace(facts, findings=tuple(findings), usage=used, features_off=off)

    return Section(tasks, add_facts)


async def follow_changes(southbound: Client, layout: Layout, chassis: Chassis, host: Host) -> None:
    """Run until cancelled."""
    await chassis.settled.wait()
    conntrack = Conntrack(chassis, layout)
    async with asyncio.TaskGroup() as group:
        group.create_task(AclSweep(chassis, conntrack, southbound).run())
        owners_file = layout.address_owners if Role.GATEWAY in host.roles else None
        group.create_task(NatSweep(conntrack, southbound, owners_file).run())


CLUSTER_FILE_IGNORED = "cluster_file.ignored"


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
    backups = Backups(cluster.name, host.name, layout)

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
            backups=backup_report(backups, layout) if host.is_central else None,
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
