"""What `test_conditions.py` shares with other tests."""

from dataclasses import replace

from tests.core.status.health_support import bfd, healthy

from ovenbird.model.reports.facts import HostFacts
from ovenbird.model.reports.load_balancers import Listener, ServiceMonitor, TargetView
from ovenbird.plan.status.observation import LoadBalancerView, Report, Snapshot
from ovenbird.plan.workloads.inventory import Kind, State, Workload, WorkloadInventory

REPORTS = {name: Report(facts=HostFacts(), host_now_s=100.0) for name in ("g1", "g2", "n1", "n2")}
VM1 = Workload(port="vm1", host="n1", kind=Kind.GUEST, state=State.ATTACHED)


def running(**changes) -> WorkloadInventory:
    """Return an inventory with vm1 and vm2 on n1; the changes apply to vm1."""
    there = (replace(VM1, **changes), replace(VM1, port="vm2"))
    return WorkloadInventory(by_host={"n1": there}, bound={each.port: "n1" for each in there})


def measured(**changes) -> Snapshot:
    """A healthy cluster whose hosts all report, with two workloads."""
    return replace(healthy(reports=REPORTS, running=running()), **changes)


def n1_down(snapshot: Snapshot) -> Snapshot:
    ends = (bfd("g1", "n1", up=False), bfd("g2", "n1", up=False), bfd("g1", "g2"), bfd("g2", "g1"))
    return replace(snapshot, bfd=ends, running=replace(snapshot.running, down={"n1": "BFD is down"}))


def balanced(*, checked: bool = True, pending_s: float = 0.0, **online: bool | None) -> Snapshot:
    """A cluster with the load balancer `web`; each port is given with the result of its health check."""

    def target(port: str) -> TargetView:
        where = {"port": port, "address": "192.168.1.11", "number": 80}
        monitor = ServiceMonitor(**where, protocol="tcp", is_online=online[port], pending_s=pending_s)
        return TargetView(**where, monitor=monitor if checked else None)

    listeners = (Listener(socket="172.16.0.150:80", targets=tuple(map(target, online))),)
    view = LoadBalancerView(name="web", router="r1", listeners=listeners, first_result_s=16 if checked else None)
    return measured(load_balancers=(view,))
