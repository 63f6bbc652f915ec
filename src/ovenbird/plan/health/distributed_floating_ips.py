"""Finds distributed floating IPs whose host cannot reach the upstream router. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from ovenbird.model.facts import State
from ovenbird.model.objects import FloatingIP, Key
from ovenbird.plan.declared.inventory import InventoryView
from ovenbird.plan.gateways.health import NEXT_HOP
from ovenbird.plan.health.observation import CutOffFloatingIP, Report
from ovenbird.plan.workloads.workload_inventory import WorkloadInventory


def cut_off_floating_ips(
    reports: Mapping[str, Report], running: WorkloadInventory, view: InventoryView
) -> Iterator[CutOffFloatingIP]:
    """Yield those floating IPs. A next hop that no gateway reaches either is reported for the gateways instead."""
    answering = {
        what
        for report in reports.values()
        for findings in report.facts.fitness.physnets.values()
        for what, finding in findings.items()
        if finding.state is State.OK
    }
    for host, report in sorted(reports.items()):
        silent = {
            what: finding.evidence
            for what, finding in report.facts.upstream.items()
            if what in answering and (finding.state is State.BAD or finding.unanswered_probes)
        }
        for workload in running.on(host) if silent else ():
            for user in sorted(view.users(Key("Port", workload.port))):
                spec = view.spec(FloatingIP, user.name) if user.kind == "FloatingIP" else None
                if spec is not None and spec.distributed and (evidence := silent.get(NEXT_HOP + spec.network)):
                    yield CutOffFloatingIP(host=host, floating_ip=user.name, evidence=evidence)
