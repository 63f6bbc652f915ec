"""A host's workload inventory, the changes that would disconnect workloads, and the resulting health reasons."""

from dataclasses import replace
from typing import Any

import pytest
from tests.core.workloads.inventory_support import CLUSTER, DECLARED, N1, admitted, declared, on, running

from ovenbird.model.reports.sections import WorkloadsReport
from ovenbird.plan.status.observation import GatewayHealthView, Snapshot
from ovenbird.plan.status.rules.workloads import workload_rules
from ovenbird.plan.workloads.disruptions import disruptions_of
from ovenbird.plan.workloads.guard import attach_refusal, change_refusal, removal_refusal
from ovenbird.plan.workloads.host_workloads import Binding
from ovenbird.plan.workloads.inventory import Fault, GatewayPort, Kind, State, WorkloadInventory


def rules(seen: WorkloadInventory, **more: Any) -> list[tuple[str, str]]:
    snapshot = Snapshot(cluster="blue", observer="g1", at_s=0, running=seen, **more)
    return [(each.rule, each.subject) for each in workload_rules(snapshot)]


STRAY = {"strays": ("web",)}
THEIRS = {"strays": ("theirs",), "in_nb": frozenset({"theirs"})}


@pytest.mark.parametrize(
    ("seen", "state", "fault"),
    [
        ({"bindings": {"web": Binding()}}, State.ATTACHED, None),
        ({"bindings": {"web": Binding()}, **STRAY}, State.ATTACHED, None),
        ({"bindings": {"web": Binding(is_up=False)}}, State.PENDING, None),
        ({"bindings": {"web": Binding(is_up=False)}, **STRAY}, State.FAILED, Fault.UNBOUND),
        (STRAY, State.FAILED, Fault.UNBOUND),
        (THEIRS, State.FAILED, Fault.UNBOUND),
        ({**STRAY, "bound_elsewhere": frozenset({"web"})}, State.FAILED, Fault.CONTESTED),
        ({**STRAY, "report": WorkloadsReport(flapping=("web",))}, State.FAILED, Fault.CONTESTED),
        ({**THEIRS, "bound_elsewhere": frozenset({"theirs"})}, State.WAITING, None),
        ({"bindings": {"web": Binding(is_blocked=True)}}, State.WAITING, None),
        ({"bindings": {"web": Binding(is_blocked=True, has_main=False)}}, State.WAITING, Fault.NOT_ACTIVATED),
        ({"bindings": {"tagged": Binding()}}, State.FAILED, Fault.NO_UPLINK),
        ({"bindings": {"theirs": Binding(physnets=frozenset("ab"))}}, State.FAILED, Fault.NO_UPLINK),
        ({"bindings": {"theirs": Binding(physnets=frozenset("ab"))}, "mapped": frozenset("a")}, State.ATTACHED, None),
        ({"strays": ("x",)}, State.FAILED, Fault.NO_PORT),
        ({"strays": ("x",), "report": WorkloadsReport(once_bound=("x",))}, State.FAILED, Fault.PORT_DELETED),
        ({"bindings": {"web": Binding()}, "macs": {"web": "52:54:00:00:00:01"}}, State.ATTACHED, Fault.WRONG_MAC),
        ({"attachments": {"web": ("failed", "")}}, State.FAILED, None),
        (
            {"attachments": {"web": ("failed", "")}, "report": WorkloadsReport(unattached=("web",))},
            State.FAILED,
            Fault.ATTACH_FAILED,
        ),
        ({**STRAY, "is_down": True}, State.UNKNOWN, None),
        ({"bindings": {"web": Binding()}, "is_sb_readable": False}, State.UNKNOWN, None),
    ],
)
def test_state_and_fault_follow_from_the_evidence(seen: dict[str, Any], state: State, fault: Fault | None) -> None:
    (workload,) = on(N1, **seen)
    assert (workload.state, workload.fault) == (state, fault)
    degrades = fault is not None and fault not in (Fault.NO_PORT, Fault.WRONG_MAC)
    expected = [(f"workload.{fault.value}", workload.port)] if fault and degrades else []
    assert rules(WorkloadInventory(by_host={"n1": (workload,)})) == expected


def test_stopped_guest_with_a_bound_port_is_not_a_workload() -> None:
    assert on(N1, bindings={"web": Binding()}, report=WorkloadsReport(stopped=("web",))) == ()


def test_down_host_gives_one_reason_and_unreadable_sb_one_after_the_grace_period() -> None:
    theirs = (GatewayPort(port="cr", router="theirs", host="n1", physnet="ext", is_mapped=False),)
    assert rules(running(down={"n1": "silent", "g1": "silent"}, gateway_ports=theirs)) == [("workload.host_down", "n1")]
    assert rules(running(unreadable="gone", unreadable_s=5)) == []
    assert rules(running(unreadable="gone", unreadable_s=20)) == [("workload.unknown", "workloads")]


def test_foreign_gateway_ports_need_a_gateway_with_a_working_uplink() -> None:
    port = GatewayPort(port="cr", router="theirs", host="g1", physnet="ext")
    bad = GatewayHealthView(name="g1", physnet="ext", bad=("link: down",))
    assert rules(WorkloadInventory(gateway_ports=(port,)), fitness=(replace(bad, physnet="other"),)) == []
    assert rules(WorkloadInventory(gateway_ports=(port,)), fitness=(bad,)) == [("foreign_router.bad_gateway", "g1")]
    assert rules(WorkloadInventory(gateway_ports=(replace(port, is_mapped=False),))) == [
        ("foreign_router.bad_gateway", "g1")
    ]
    assert rules(WorkloadInventory(gateway_ports=(replace(port, host="", unclaimed_s=5),))) == []
    unclaimed = replace(port, host="", unclaimed_s=20)
    assert rules(WorkloadInventory(gateway_ports=(unclaimed,))) == [("foreign_router.no_gateway", "theirs")]


def refusal(change: str, seen: WorkloadInventory, namespaces: tuple[str, ...] = ()) -> str:
    inventory = declared()
    found = change_refusal(disruptions_of(admitted(inventory, change), inventory, CLUSTER, namespaces), seen, CLUSTER)
    return found.code if found else ""


READDRESSED = "{kind: Port, name: web, spec: {network: blue, address: 192.168.1.6}}"


@pytest.mark.parametrize(
    "change",
    [
        READDRESSED,
        "{kind: Port, name: web, spec: {network: blue, mac: '52:54:00:00:00:01'}}",
        "{kind: Port, name: web, spec: {network: blue, hosts: [n2]}}",
        "{kind: Port, name: web, spec: {network: blue, hosts: [n2, n1]}}",
        "{kind: Network, name: blue, spec: {cidr: 192.168.1.0/24, router: r1, gateway: 192.168.1.254}}",
        "{kind: Network, name: blue, spec: {cidr: 192.168.1.0/24, router: r1, physnet: ext, vlan: 8}}",
        "{kind: FloatingIP, name: f, spec: {network: public, port: web, distributed: true}}",
        "{kind: Host, name: n1, spec: {address: 10.0.0.2, roles: [central]}}",
        "{kind: Host, name: n2, spec: {address: 10.0.0.3, roles: [compute]}}",
        "{kind: Host, name: g1, spec: {address: 10.0.0.1, roles: [central]}}",
    ],
)
def test_disruptive_change_is_refused_only_while_workloads_run(change: str) -> None:
    assert refusal(change, running()) == "cuts_off_workloads"
    assert refusal(change, WorkloadInventory()) == ""
    assert refusal(change, WorkloadInventory(unreadable="gone")) == "workloads_unknown"


@pytest.mark.parametrize(
    "change",
    [
        DECLARED,
        "{kind: Port, name: new, spec: {network: vlan}}",
        "{kind: Port, name: web, spec: {network: blue, hosts: [n1, n2]}}",
        "{kind: Network, name: blue, spec: {cidr: 192.168.1.0/24, router: r1, dns: [192.0.2.1]}}",
        "{kind: FloatingIP, name: f, spec: {network: public, port: web}}",
        "{kind: Host, name: n1, spec: {address: 10.0.0.2, roles: [compute, central]}}",
    ],
)
def test_harmless_change_is_accepted(change: str) -> None:
    assert refusal(change, running()) == ""


def test_namespaces_and_disconnected_guests_may_be_readdressed() -> None:
    assert refusal(READDRESSED, running(), namespaces=("web",)) == ""
    assert refusal(READDRESSED, WorkloadInventory(by_host={"n1": on(N1, **STRAY)})) == ""


def test_host_report_substitutes_for_unreadable_sb() -> None:
    def code(**seen: Any) -> str:
        found = removal_refusal("n1", WorkloadInventory(**seen), CLUSTER)
        return found.code if found else ""

    assert code(unreadable="gone") == code(unreadable="gone", plugged={"n1": 1}) == "workloads_unknown"
    assert code(unregistered=frozenset({"n1"}), plugged={"n1": 1}) == "workloads_unknown"
    assert code(unreadable="gone", plugged={"n1": 0}) == code(unregistered=frozenset({"n1"})) == ""


def test_port_in_use_by_a_guest_is_attached_only_for_migration_or_if_its_host_is_down() -> None:
    assert running().on("n1")[0].kind is Kind.GUEST
    assert attach_refusal("web", "n2", running(), CLUSTER, is_migration=False)
    assert not attach_refusal("web", "n2", running(), CLUSTER, is_migration=True)
    assert not attach_refusal("web", "n2", running(down={"n1": "silent"}), CLUSTER, is_migration=False)
