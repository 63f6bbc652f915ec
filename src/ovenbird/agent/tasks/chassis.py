"""Creates the tasks that manage a chassis' workloads."""

from __future__ import annotations

from dataclasses import replace

from ovenbird.agent.sections import Section
from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.chassis.vlans import VlanChecks
from ovenbird.host.workloads.attachments import Attachments
from ovenbird.host.workloads.bridged_redirect import restore_bridged_redirects
from ovenbird.host.workloads.declared_port import ObjectWatch
from ovenbird.host.workloads.deleted_devices import release_deleted_devices
from ovenbird.host.workloads.guests import GuestBinder
from ovenbird.host.workloads.migration import MigrationCopier
from ovenbird.host.workloads.next_hops import WorkloadHops
from ovenbird.host.workloads.unbound_guests import UnboundGuests
from ovenbird.model.cluster import Cluster, Host, Role
from ovenbird.model.layout import Layout
from ovenbird.model.reports.facts import HostFacts
from ovenbird.ovsdb import Client


def workload_section(
    cluster: Cluster, host: Host, layout: Layout, chassis: Chassis, objects: ObjectWatch, southbound: Client
) -> Section:
    """Return the tasks and their report."""
    hops, strays = WorkloadHops(chassis, objects, cluster.underlay_mtu), UnboundGuests(chassis)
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
    }
    if host.uplinks:
        tasks["vlan-checks"] = vlans.run
    if host.uplinks and Role.GATEWAY not in host.roles:  # a gateway downloads all of SB at once
        tasks["bridged-redirects"] = lambda: restore_bridged_redirects(chassis, southbound)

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
