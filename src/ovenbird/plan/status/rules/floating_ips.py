"""Finds distributed floating IPs whose host cannot reach the upstream router. Pure."""

from collections.abc import Iterator, Mapping

from ovenbird.model.objects.kinds import FloatingIP, Key
from ovenbird.model.reports.facts import State
from ovenbird.plan.gateways.requirements import NEXT_HOP
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.virtual_ips import virtual_ips_of
from ovenbird.plan.status.observation import CutOffFloatingIP, Report
from ovenbird.plan.workloads.inventory import WorkloadInventory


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
        for port in _ports_on(host, running, view) if silent else ():
            for user in sorted(view.users(port)):
                spec = view.spec(FloatingIP, user.name) if user.kind == "FloatingIP" else None
                if spec is not None and spec.distributed and (evidence := silent.get(NEXT_HOP + spec.network)):
                    yield CutOffFloatingIP(host=host, floating_ip=user.name, evidence=evidence)


def _ports_on(host: str, running: WorkloadInventory, view: InventoryView) -> list[Key]:
    """Return the ports of a host's workloads, and the virtual IPs that these currently hold."""
    ports = [Key("Port", workload.port) for workload in running.on(host)]
    held = {each for port in ports for each in virtual_ips_of(port, view) if running.bound.get(each.name) == host}
    return [*ports, *sorted(held)]
