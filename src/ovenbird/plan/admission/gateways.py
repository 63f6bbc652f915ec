"""Admission checks for gateway modes: what each mode requires and what it does not support.

Each check records its problems in `Findings` and changes nothing.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from ovenbird.model.addresses import Subnet, parse_subnet
from ovenbird.model.input.explain import did_you_mean
from ovenbird.model.objects.kinds import (
    Declared,
    ExternalNetwork,
    FloatingIP,
    Key,
    LoadBalancer,
    Network,
    Router,
    RouterGateways,
)
from ovenbird.plan.admission.findings import FieldRef, Findings
from ovenbird.plan.objects.gateway_ports import (
    ACTIVE_ACTIVE,
    SHARED,
    SHARED_FIELDS,
    TRANSIT,
    gateway_port_count,
    has_edge_routers,
)
from ovenbird.plan.objects.index_terms import target_ports
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.load_balancers import external_balancers_of
from ovenbird.plan.objects.mtu import is_bridged
from ovenbird.plan.objects.reachability import router_between

_MODE = ("gateways", "mode")
_REDIRECT = ("gateways", "redirect")


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewayChecks:
    """Checks the `gateways` settings of routers."""

    view: InventoryView
    found: Findings
    zones: frozenset[str] | None = None
    """The availability zones that have a gateway, or None if unknown."""
    gateways: Mapping[str, int] | None = None
    """Physical network -> number of gateways with an uplink to it, or None if unknown."""

    def check_all(self, base: InventoryView, changing: Iterable[Key]) -> None:
        """Record the problems with gateway modes that changing these objects causes."""
        for bound in sorted({bound for key in changing for bound in _affected_objects(base, self.view, key)}):
            if declared := self.view.get(bound):
                self._check(declared)

    def _check(self, declared: Declared) -> None:
        match declared.spec:
            case Router() as router:
                self._router(declared.key, router)
            case FloatingIP() as floating:
                self._floating_ip(declared.key, floating)

    def _router(self, key: Key, spec: Router) -> None:
        mode = spec.gateways.mode
        if is_bridged(spec):
            self._bridged(key, spec)
        if spec.external is None:
            if mode != RouterGateways().mode:
                hint = "add 'external', or remove 'gateways'"
                self.found.problem(f'mode "{mode}" requires an external network', FieldRef(key, _MODE), hint=hint)
            return
        for at, zone in enumerate(spec.gateways.zones):
            if self.zones is not None and zone not in self.zones:
                there = f"gateways are in: {', '.join(sorted(self.zones))}" if self.zones else "no gateway has a zone"
                hint = did_you_mean(zone, self.zones) or "set 'zone' on the gateway hosts"
                self.found.unmet(
                    f"no gateway is in zone {zone!r}; {there}", FieldRef(key, ("gateways", "zones", at)), hint=hint
                )
        external = self.view.spec(ExternalNetwork, spec.external.network)
        if external is None:
            return
        if has_edge_routers(spec):
            self._transit(key)
            self._check_gateway_count(key, spec, external.physnet)
        else:
            for at, external_port in enumerate(spec.externals):
                self._check_redundancy(
                    key, spec, external_port.network, ("external",) if at == 0 else ("further", at - 1)
                )
        if mode == SHARED:
            self._check_shared_settings(key, spec, external.physnet)

    def _floating_ip(self, key: Key, spec: FloatingIP) -> None:
        name = router_between(spec.network, spec.port, self.view)
        router = self.view.spec(Router, name)
        if router is None or not has_edge_routers(router):
            return
        mode, place = router.gateways.mode, FieldRef(Key("Router", name or ""), _MODE)
        if spec.distributed:
            self.found.problem(
                f'cannot be distributed: Router/{name} is in mode "{mode}", and OVN supports distributed NAT only '
                "on the router that the port's network is attached to",
                FieldRef(key, ("distributed",)),
                place,
                hint='remove "distributed", or use mode "active-standby" or "shared"',
            )
        balancers = external_balancers_of(spec.port, self.view)
        if mode == ACTIVE_ACTIVE and balancers:
            self.found.problem(
                f'Port/{spec.port} is also a target of {balancers[0]}, but in mode "{mode}" its replies can leave '
                "through only one gateway",
                FieldRef(key, ("port",)),
                FieldRef(balancers[0]),
                place,
                hint='remove the floating IP or the target, or use mode "active-standby"',
            )

    def _bridged(self, key: Key, spec: Router) -> None:
        """Check the requirements of redirect "bridged": an external network, and only VLAN networks."""
        if spec.external is None:
            hint = "add 'external', or remove 'redirect'"
            self.found.problem('redirect "bridged" requires an external network', FieldRef(key, _REDIRECT), hint=hint)
        for each in self.view.networks_of(key.name):
            if isinstance(each.spec, Network) and each.spec.vlan is None:
                message = (
                    f'{key} has redirect "bridged", which supports only VLAN networks, but this network uses tunnels'
                )
                hint = "set 'physnet' and 'vlan' on the network, or remove 'redirect' from the router"
                self.found.problem(message, FieldRef(each.key, ("vlan",)), FieldRef(key, _REDIRECT), hint=hint)

    def _transit(self, key: Key) -> None:
        """Reject networks that overlap the transit subnet between the router and its edge routers."""
        transit = _reserved_range(parse_subnet(TRANSIT))
        for each in self.view.networks_of(key.name):
            subnet = parse_subnet(each.spec.cidr) if isinstance(each.spec, Network) else None
            if subnet is not None and subnet.base <= transit[1] and subnet.broadcast >= transit[0]:
                message = f"{subnet} overlaps {TRANSIT}, the transit subnet between {key} and its edge routers"
                self.found.problem(
                    message, FieldRef(each.key, ("cidr",)), FieldRef(key, _MODE), hint="choose another 'cidr'"
                )

    def _check_gateway_count(self, key: Key, spec: Router, physnet: str) -> None:
        if self.gateways is None:
            return
        there, wanted = self.gateways.get(physnet, 0), gateway_port_count(spec)
        if spec.gateways.mode == ACTIVE_ACTIVE and there < wanted:
            message = f"needs {wanted} active gateways, but only {there} with an uplink to {physnet}"
            message += " exist" if there != 1 else " exists"
            other_mode = 'use mode "active-standby"' + (" and remove 'active'" if spec.gateways.active else "")
            hint = f"set 'active' to at most {there}" if there > 1 else other_mode
            self.found.unmet(message, FieldRef(key, ("gateways", "active")), FieldRef(key, _MODE), hint=hint)
        elif there == 1:
            message = f"only one gateway has an uplink to {physnet}, so the router cannot fail over"
            self.found.warn(message, FieldRef(key, _MODE))

    def _check_redundancy(self, key: Key, spec: Router, network: str, path: tuple[str | int, ...]) -> None:
        """Warn if a gateway port has no gateway, or no standby gateway."""
        external = self.view.spec(ExternalNetwork, network)
        if self.gateways is None or external is None:
            return
        physnet = external.physnet
        there = self.gateways.get(physnet, 0)
        hint = "give at least two hosts the role gateway and an uplink to this physical network"
        if there == 0:
            message = f"no gateway has an uplink to {physnet}, so {key} cannot reach ExternalNetwork/{network}"
            self.found.warn(message, FieldRef(key, (*path, "network")), hint=hint)
        elif there == 1 and spec.gateways.count > 1:
            message = f"only one gateway has an uplink to {physnet}, so {key} cannot fail over"
            self.found.warn(message, FieldRef(key, (*path, "network")), hint=hint)

    def _check_shared_settings(self, key: Key, spec: Router, physnet: str) -> None:
        """Reject shared routers on one physical network whose gateway settings differ."""
        others = {
            each.key
            for each in self.view.of_kind("Router").values()
            if isinstance(each.spec, Router) and self._is_shared_on(each.spec, physnet)
        }
        first = self.found.earliest(others | {key})
        leader = self.view.spec(Router, first.name)
        if first == key or leader is None:
            return
        for field in SHARED_FIELDS:
            mine, theirs = getattr(spec.gateways, field), getattr(leader.gateways, field)
            if mine != theirs:
                message = (
                    f"{field} {_shown(mine)} differs from {_shown(theirs)} of "
                    f"{first}{self.found.line_note(first)}: shared routers on physnet {physnet!r} use one list of "
                    "gateways"
                )
                hint = "use the same value for all shared routers, or use another mode for this router"
                self.found.problem(message, FieldRef(key, ("gateways", field)), FieldRef(key, _MODE), hint=hint)

    def _is_shared_on(self, spec: Router, physnet: str) -> bool:
        if spec.external is None or spec.gateways.mode != SHARED:
            return False
        external = self.view.spec(ExternalNetwork, spec.external.network)
        return external is not None and external.physnet == physnet


def _affected_objects(base: InventoryView, view: InventoryView, key: Key) -> Iterator[Key]:
    """Yield the routers and floating IPs that a changed object could bring into conflict with a gateway mode."""
    declared, existed = view.get(key), base.get(key) is not None
    match declared.spec if declared else None:
        case Router():
            yield key
            yield from (each.key for each in view.floating_ips_of(key.name)) if existed else ()
        case Network(router=str() as router):
            yield Key("Router", router)
            yield from (user for port in view.users(key) for user in view.users(port)) if existed else ()
        case FloatingIP():
            yield key
        case LoadBalancer() as balancer:
            yield from (user for port in target_ports(balancer) for user in view.users(Key("Port", port)))


def _reserved_range(transit: Subnet) -> tuple[int, int]:
    """Return the first and last reserved address: the transit subnet plus the watch port addresses after it."""
    return transit.base, transit.broadcast + 16


def _shown(value: object) -> str:
    return "(not set)" if value is None else str(value)
