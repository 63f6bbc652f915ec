"""Continues a trace where ovn-trace stops early or does not simulate what ovn-controller does.

Each gap is closed by steps that stand for the missing tables, and by a packet to trace from the next port.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from ovenbird.model.addresses import derived_mac
from ovenbird.model.objects.kinds import Declared, ExternalNetwork, FloatingIP, Key, Network, Port, Router
from ovenbird.plan.northbound.reply_routes import target_address
from ovenbird.plan.objects import names
from ovenbird.plan.objects.gateway_ports import gateway_ports_of, router_of
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.ipv6 import gateway_port_address6
from ovenbird.plan.objects.names import transit_port
from ovenbird.plan.objects.route_snat import route_translation, source_translation
from ovenbird.plan.trace.drops import is_looping
from ovenbird.plan.trace.endpoints import Endpoint, external_of, is_in, route_to
from ovenbird.plan.trace.flow import Flow, bridged_floating_ip, flow_of
from ovenbird.plan.trace.output import HAIRPIN, Step, after, backends, balanced_to

_NOT_SIMULATED = "not simulated by ovn-trace"


@dataclass(frozen=True, slots=True)
class Continuation:
    """The tables that a packet has passed, and the packet to trace next."""

    steps: tuple[Step, ...]
    flow: Flow


@dataclass(frozen=True, slots=True, kw_only=True)
class Gaps:
    """The gaps in the trace of one packet."""

    source: Endpoint
    target: Endpoint
    flow: Flow
    view: InventoryView
    backends: tuple[str, ...] = ()
    """If the packet is for a load balancer, the targets that get new connections, as ADDRESS:PORT."""

    def continuations(self, steps: Sequence[Step]) -> list[Continuation]:
        """Return the ways in which the packet continues after these tables. It arrives if it does in one of them."""
        if not steps or is_looping(steps):
            return []
        if bridged := list(self._bridged_to_floating_ip(steps)):
            return bridged
        if steps[-1].table == "lr_in_unsnat" and "ct_snat;" in steps[-1].actions:
            return list(self._through_gateway_router(steps))
        if steps[-1].table == "lr_in_arp_request":
            return [*self._to_distributed_router(steps[:-1]), *self._to_other_router(steps[:-1])][:1]
        return list(self._hairpin(steps))

    def _hairpin(self, steps: Sequence[Step]) -> Iterator[Continuation]:
        """Return a packet to a sender that a load balancer chose. Its rules may allow either of the two addresses."""
        at = next((at for at, step in enumerate(steps) if backends(step)), None)
        packet, port = after(self.flow, steps), self.view.spec(Port, self.flow.inport)
        network = self.view.spec(Network, port.network) if port else None
        if at is None or packet.source != packet.target or _has_gap(steps):
            return
        if port and network and network.router:
            passed = (*steps[: at + 1], _step(steps[at], HAIRPIN, f"ct_snat({self.flow.target});"))
            inport = names.peer_port(port.network, network.router)
            packet = replace(packet, inport=inport, from_mac=packet.to_mac, to_mac=packet.from_mac)
            yield Continuation(passed, packet)
            yield Continuation(passed, replace(packet, source=self.flow.target))

    def _through_gateway_router(self, steps: Sequence[Step]) -> Iterator[Continuation]:
        """Translate a floating IP or balance a packet in a gateway router, where ovn-trace stops at `ct_snat`."""
        last, key = steps[-1], self.target.key
        floating = self.view.spec(FloatingIP, key.name) if key and key.kind == "FloatingIP" else None
        if port := self.view.get(Key("Port", floating.port)) if floating else None:
            action = f"ct_dnat({target_address(port, self.view, ipv6=self._is_ipv6)});"
        elif self.backends:
            action = f"ct_lb(backends={','.join(self.backends)});"
        else:
            return
        is_returned = last.inport == transit_port(last.datapath)
        added = (_step(last, "lr_in_dnat", action), *(self._source_nat(last) if is_returned else ()))
        yield self._from_transit((*steps, *added))

    def _to_distributed_router(self, steps: Sequence[Step]) -> Iterator[Continuation]:
        """Deliver a packet from a gateway router to its distributed router, which would answer its ARP request."""
        last = steps[-1]
        chosen = next((step for step in reversed(steps) if "outport = " in step.action_text), last)
        if router_of(last.datapath) != last.datapath and transit_port(last.datapath) in chosen.action_text:
            is_returned = last.inport == transit_port(last.datapath)
            yield self._from_transit((*steps, *(self._source_nat(last) if is_returned else ())))

    def _from_transit(self, steps: tuple[Step, ...]) -> Continuation:
        """Return the packet that the gateway router of the last step sends to its distributed router."""
        gateway_router, packet = steps[-1].datapath, after(self.flow, steps)
        router = router_of(gateway_router)
        from_mac, to_mac = derived_mac("transit", gateway_router), derived_mac("transit", router)
        # ovn-trace has not shown which of a load balancer's targets it chose, so choose the first.
        if targets := [each for step in steps for each in backends(step)]:
            packet = balanced_to(packet, targets[0])
        return Continuation(steps, replace(packet, inport=transit_port(router), from_mac=from_mac, to_mac=to_mac))

    def _bridged_to_floating_ip(self, steps: Sequence[Step]) -> Iterator[Continuation]:
        """Skip SNAT for a router's own floating IP, if the gateway receives the packet from the external network."""
        at = next((at for at, step in enumerate(steps) if 'outport = "cr-' in step.action_text), None)
        key = self.source.key
        if at is None or key is None or _has_gap(steps):
            return
        if bridged_floating_ip(key.name, self.flow.source, self.target, self.view):
            onward = flow_of(Endpoint(None, self.flow.source), self.target, self.flow.protocol, self.view)
            if isinstance(onward, Flow):
                yield Continuation((*steps[: at + 1], _step(steps[at], "redirect", "output;")), onward)

    def _to_other_router(self, steps: Sequence[Step]) -> Iterator[Continuation]:
        """Deliver a packet to another of our routers, which would answer the pending ARP request."""
        if self.source.key is None or self.target.key is None or not external_of(self.target.address, self.view):
            return
        if any(step.inport == names.localnet_port(external_of(self.target.address, self.view)) for step in steps):
            return
        passed = (*steps, *self._source_nat(steps[-1]))
        packet = after(self.flow, passed)
        onward = flow_of(Endpoint(None, packet.source), self.target, packet.protocol, self.view)
        if isinstance(onward, Flow) and packet.target == self.target.address:
            yield Continuation(passed, onward)

    @property
    def _is_ipv6(self) -> bool:
        return ":" in self.flow.target

    def _source_nat(self, step: Step) -> list[Step]:
        """Return the SNAT of the step's router towards the target's external network, if there is one."""
        router = self.view.get(Key("Router", router_of(step.datapath)))
        address = self._outside_address(router, step.datapath) if router else ""
        return [_step(step, "lr_out_snat", f"ct_snat({address});")] if address else []

    def _outside_address(self, router: Declared, datapath: str) -> str:
        spec, inside, name = router.spec, self.flow.source, external_of(self.flow.target, self.view)
        port = self.view.spec(Port, self.source.key.name) if self.source.key else None
        network, external = self.view.spec(Network, port.network if port else ""), self.view.spec(ExternalNetwork, name)
        there = [each for each in gateway_ports_of(router) if each.network == name]
        if not isinstance(spec, Router) or not network or not external or not there:
            return ""
        if not is_in(inside, network) and (route := route_to(inside, spec)):
            translation = route_translation(router.name, spec, route, self.view) if route.snat else {}
        elif own := self._own_address(spec, name):
            return own
        else:
            translation = source_translation(router.name, spec, inside, self.view)
        used = next((each for each in there if names.edge_router_name(each.name) == datapath), there[0])
        shared = gateway_port_address6(used, spec, external) if self._is_ipv6 else used.address
        return (translation[name] or shared) if name in translation else ""

    def _own_address(self, router: Router, external: str) -> str:
        """Return the sender's floating IP in an ExternalNetwork, or else its outgoing address there, or ""."""
        assert self.source.key is not None
        for user in self.view.users(self.source.key):
            found = self.view.get(user)
            if found is not None and isinstance(found.spec, FloatingIP) and found.spec.network == external:
                return (found.spec.address6 or "") if self._is_ipv6 else found.assigned.address
        gateway_port = next(each for each in router.externals if each.network == external)
        return "" if self._is_ipv6 else gateway_port.outgoing_address("Port", self.source.key.name)


def _has_gap(steps: Sequence[Step]) -> bool:
    return any(step.match == _NOT_SIMULATED for step in steps)


def _step(near: Step, table: str, action: str) -> Step:
    return replace(near, table=table, match=_NOT_SIMULATED, actions=(action,))
