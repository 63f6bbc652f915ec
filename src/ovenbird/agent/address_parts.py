"""Wires the tasks that check a chassis' addresses."""

from __future__ import annotations

from ovenbird.agent.sections import Section
from ovenbird.host.chassis.chassis import Chassis
from ovenbird.model.cluster import Cluster, Host
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Client


def address_parts(cluster: Cluster, host: Host, layout: Layout, chassis: Chassis, client: Client) -> Section:
    """Return the tasks, and what they report."""
    return Section({}, lambda facts: facts)
