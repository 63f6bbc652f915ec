"""Creates the tasks of every chassis: workloads, tunnels and conntrack."""

import asyncio
from dataclasses import replace
from itertools import islice

from ovenbird.agent.sections import Section
from ovenbird.api.server import serve_containers
from ovenbird.host.chassis.chassis import Chassis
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
from ovenbird.host.tunnels.checks import TunnelProbes
from ovenbird.host.tunnels.source import keep_tunnel_source
from ovenbird.host.tunnels.userspace_routes import correct_tunnel_neighbors
from ovenbird.host.workloads.attachments import Attachments
from ovenbird.host.workloads.connections import ConntrackUsage
from ovenbird.host.workloads.containers.connector import Connector
from ovenbird.host.workloads.declared_port import ObjectWatch
from ovenbird.host.workloads.guests import GuestBinder
from ovenbird.host.workloads.migration import MigrationCopier
from ovenbird.host.workloads.new_owners import NewOwners
from ovenbird.host.workloads.next_hop_probes import WorkloadHops
from ovenbird.host.workloads.unbound_guests import UnboundGuests, release_deleted_devices
from ovenbird.model.cluster import Cluster, Host, Role
from ovenbird.model.layout import Layout
from ovenbird.model.reports.facts import HostFacts
from ovenbird.ovsdb import Client
from ovenbird.plan.chassis.guests import MAX_REPORTED

MAX_FINDINGS = 8
"""For each kind of finding."""


def workload_section(
    cluster: Cluster, host: Host, layout: Layout, chassis: Chassis, objects: ObjectWatch, southbound: Client
) -> Section:
    """Return the tasks and their report."""
    hops, strays = WorkloadHops(chassis, objects, cluster.underlay_mtu), UnboundGuests(chassis, southbound)
    attachments = Attachments(cluster, host.name, chassis, objects, layout)
    migrations = MigrationCopier(host.name, chassis, layout, southbound, objects.client)
    vlans = VlanChecks(host, chassis, southbound)
    containers = Connector(host, chassis, layout, objects.client, southbound)
    tasks = {
        "containers": containers.run,
        "containers-api": lambda: serve_containers(containers, layout),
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
            strays.report,
            unattached=attachments.unattached(),
            kept=attachments.kept,
            dead={**strays.report.dead, **dict(islice(containers.refused.items(), MAX_REPORTED))},
            not_copied=migrations.problems(),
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
