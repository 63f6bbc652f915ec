"""Wires what an agent reports about its own health: its tasks, its switch, and the measurements that are missing."""

from __future__ import annotations

import asyncio
import time
from dataclasses import replace

from ovenbird.agent.sections import Section
from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.chassis.link import possible_uplinks, watch_links
from ovenbird.host.chassis.switch_checks import SwitchChecks
from ovenbird.model.cluster import Host
from ovenbird.model.facts import HostFacts
from ovenbird.model.layout import Layout
from ovenbird.plan.cluster.verdict import UNKNOWN_GRACE_S
from ovenbird.plan.host.evidence import Grace, missing_evidence
from ovenbird.process.task_health import task_health


def health_parts(host: Host, layout: Layout, chassis: Chassis | None, news: asyncio.Event) -> Section:
    """Return the tasks, and what they report. This section comes last: it judges the others."""
    checks, grace = SwitchChecks(host, chassis, layout) if chassis is not None else None, Grace(UNKNOWN_GRACE_S)

    def add_facts(facts: HostFacts) -> HostFacts:
        of_workloads = set(chassis.workloads().values()) if chassis is not None else set()
        facts = replace(facts, switch=checks.report() if checks else {}, interfaces=possible_uplinks(of_workloads))
        unknown = grace.overdue(missing_evidence(host, facts), time.monotonic())
        return replace(facts, tasks=task_health.report(), unknown=unknown)

    # An interface that a script has just created is reported before that script's `apply` names it.
    parts = {"links": lambda: watch_links(news)}
    return Section(parts | ({"switch-checks": checks.run} if checks else {}), add_facts)
