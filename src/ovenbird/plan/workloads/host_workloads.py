"""Merges SB's port bindings, the attachments and the agent's report into the workloads of one host. Pure."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from ovenbird.model.cluster import Host
from ovenbird.model.objects.kinds import Key, Port
from ovenbird.model.reports.sections import WorkloadsReport
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.workloads.inventory import Fault, Kind, State, Workload

NO_PHYSNETS = frozenset[str]()
_STATES = {state.value: state for state in State}


class Binding(NamedTuple):
    """A workload's Port_Binding, seen from one of its chassis."""

    is_up: bool = True
    is_blocked: bool = False
    """Whether this is an additional chassis that has not been activated (ovn-nb(5), activation-strategy)."""
    has_main: bool = True
    """Whether the main chassis has claimed the port."""
    physnets: frozenset[str] = NO_PHYSNETS
    """For a foreign port: the physical networks of its switch's localnet ports. Its host needs one of them."""
    is_activated: bool = False
    """Whether this is an additional chassis on which the guest has announced itself."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Evidence:
    """The evidence about one host's workloads, by port."""

    host: Host
    bindings: Mapping[str, Binding] = field(default_factory=dict)
    attachments: Mapping[str, tuple[str, str]] = field(default_factory=dict)
    """State and detail, as the agent wrote them."""
    report: WorkloadsReport = field(default_factory=WorkloadsReport)
    strays: tuple[str, ...] = ()
    """Stray ports: plugged in, but without a stable binding."""
    in_nb: frozenset[str] = frozenset()
    """Strays whose port exists in NB."""
    bound_elsewhere: frozenset[str] = frozenset()
    """Strays whose port another chassis has claimed."""
    macs: Mapping[str, str] = field(default_factory=dict)
    mapped: frozenset[str] = NO_PHYSNETS
    """Physical networks in the chassis' bridge mappings."""
    is_down: bool = False
    is_sb_readable: bool = True

    def concerns(self, ports: Iterable[str]) -> bool:
        """Whether any of these ports is on the host."""
        known = self.bindings, self.attachments, self.strays, self.report.dead
        return any(port in each for port in ports for each in known)


def workloads_on(seen: Evidence, inventory: InventoryView, needs: Mapping[str, frozenset[str]]) -> tuple[Workload, ...]:
    """Return a host's workloads by port; `needs`: declared port -> physical networks that its host must reach."""
    declared, found = inventory.of_kind("Port"), []
    dead = (port for port in seen.report.dead if port in declared)
    running = seen.bindings.keys() - seen.report.stopped
    if seen.report.stopped:
        running = {port for port in running if _parent_of(port, inventory) not in seen.report.stopped}
    for port in sorted(running | {*seen.attachments, *seen.strays, *dead}):
        binding = seen.bindings.get(port)
        if port in seen.attachments:
            kind = Kind.ATTACHMENT
        else:
            kind = Kind.FOREIGN if port not in declared and (binding or port in seen.in_nb) else Kind.GUEST
        physnets = needs.get(port, NO_PHYSNETS)
        if kind is Kind.FOREIGN and binding and binding.physnets:
            physnets = (binding.physnets & seen.mapped) or binding.physnets
        state = State.ATTACHED if binding and binding.is_up else State.PENDING
        each = Workload(port=port, host=seen.host.name, kind=kind, state=state, physnets=physnets)
        found.append(_evaluate(each, binding, seen, inventory))
    return tuple(found)


def _parent_of(port: str, inventory: InventoryView) -> str | None:
    spec = inventory.spec(Port, port)
    return spec.parent if spec else None


def _evaluate(each: Workload, binding: Binding | None, seen: Evidence, inventory: InventoryView) -> Workload:
    port = each.port
    if seen.is_down:
        return replace(each, state=State.UNKNOWN, detail=f"{each.host} is down or unreachable")
    if each.kind is Kind.ATTACHMENT:
        state, detail = seen.attachments[port]
        each = replace(each, state=_STATES.get(state, State.PENDING), detail=detail)
        if not seen.host.is_chassis:
            cure = f"run `ovenbird port detach {port}` and attach the port on another host"
            return _failed(each, Fault.ATTACH_FAILED, f"{each.host} does not run workloads", cure)
    if not seen.is_sb_readable:
        return each if each.kind is Kind.ATTACHMENT else replace(each, state=State.UNKNOWN, detail="SB cannot be read")
    found = (
        _blocked(each, binding)
        or _without_uplink(each, seen)
        or (_stray(each, binding, seen, inventory) if port in seen.strays else None)
        or _dead(each, seen.report.dead, inventory)
        or (_wrong_mac(each, seen.macs[port].lower(), inventory) if port in seen.macs else None)
    )
    if found is None and each.kind is Kind.ATTACHMENT and port in seen.report.unattached:
        cure = f"run `ovenbird describe port {port}` to see the attachment, then correct the cause or detach the port"
        return replace(each, fault=Fault.ATTACH_FAILED, detail=f"it cannot be attached: {each.detail}", hint=cure)
    return found or each


def _failed(each: Workload, fault: Fault, detail: str, cure: str) -> Workload:
    return replace(each, state=State.FAILED, fault=fault, detail=detail, hint=cure)


def _blocked(each: Workload, binding: Binding | None) -> Workload | None:
    if binding is None or not binding.is_blocked:
        return None
    if binding.has_main:
        return replace(each, state=State.WAITING, detail="waiting for the guest to migrate here")
    detail = f"it is waiting for a live migration to {each.host}, but is not running on the first of the port's hosts"
    cure = f"set 'hosts: [{each.host}]' in Port/{each.port}, or remove 'hosts'"
    if each.kind is Kind.FOREIGN:
        cure = f"make {each.host} the port's first requested-chassis in the system that created it"
    return replace(each, state=State.WAITING, fault=Fault.NOT_ACTIVATED, detail=detail, hint=cure)


def _without_uplink(each: Workload, seen: Evidence) -> Workload | None:
    if not each.physnets:
        return None
    missing = each.physnets.difference(seen.mapped if each.kind is Kind.FOREIGN else seen.host.uplinks)
    if not missing or (each.kind is Kind.ATTACHMENT and each.state is State.FAILED):
        return None
    detail = f"{each.host} has no uplink to {', '.join(sorted(missing))}"
    return _failed(each, Fault.NO_UPLINK, detail, f"add the uplink to Host/{each.host}, or move the workload")


def _stray(each: Workload, binding: Binding | None, seen: Evidence, inventory: InventoryView) -> Workload | None:
    port, spec = each.port, inventory.spec(Port, each.port)
    if spec is None and each.kind is Kind.GUEST:
        if port in seen.report.once_bound:
            return _failed(each, Fault.PORT_DELETED, "its port was deleted", "create the port again, or stop the guest")
        return _failed(each, Fault.NO_PORT, "no port has that name", "correct the name, or declare the port")
    if spec is not None and spec.hosts and each.host not in spec.hosts:
        detail = f"the port is restricted to {', '.join(spec.hosts)} by its 'hosts'"
        return _failed(
            each, Fault.WRONG_HOST, detail, f"run the guest on one of those hosts, or change 'hosts' in Port/{port}"
        )
    is_flapping = port in seen.report.flapping
    if port in seen.bound_elsewhere and each.kind is Kind.FOREIGN and not is_flapping:
        # Neutron may plug in the target of a migration long before it moves the binding.
        return replace(each, state=State.WAITING, detail="its port is bound on another host")
    if is_flapping or port in seen.bound_elsewhere:
        return _failed(each, Fault.CONTESTED, "another host claims the port too", "stop all but one of the guests")
    if binding is not None and binding.is_up:
        return None  # the report is older than SB
    detail = "its port is bound but not up" if binding else "ovn-controller has not bound its port"
    return _failed(each, Fault.UNBOUND, detail, f"see ovn-controller.log on {each.host}")


def _dead(each: Workload, dead: Mapping[str, str], inventory: InventoryView) -> Workload | None:
    spec = inventory.spec(Port, each.port) if dead else None
    if each.state is State.FAILED or not (why := dead.get((spec and spec.parent) or each.port)):
        return None
    detail, _, cure = why.partition("; ")
    return _failed(each, Fault.DEAD_INTERFACE, detail, cure)


def _wrong_mac(each: Workload, mac: str, inventory: InventoryView) -> Workload | None:
    declared = inventory.get(Key("Port", each.port))
    spec = declared.spec if declared else None
    if declared is None or not isinstance(spec, Port) or not spec.port_security or declared.assigned.mac == mac:
        return None
    detail = f"the guest uses the MAC address {mac} instead of the port's, so port security drops all its packets"
    return replace(each, fault=Fault.WRONG_MAC, detail=detail, hint=f"declare the port with `mac: {mac}`")
