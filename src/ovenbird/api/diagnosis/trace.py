"""The server side of `ovenbird trace`: runs ovn-trace and summarizes its output."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from starlette.requests import Request

from ovenbird.api.diagnosis import schemas
from ovenbird.api.diagnosis.schemas import Packet, Trace
from ovenbird.api.diagnosis.trace_daemon import OvnTrace
from ovenbird.api.objects.foreign import foreign_networks
from ovenbird.api.objects.load_balancers import usable_targets
from ovenbird.api.objects.workloads import attachment_json, where_bound
from ovenbird.controller.service import ControllerService
from ovenbird.model.cluster import bracketed
from ovenbird.model.errors import Unavailable, UserError
from ovenbird.model.layout import Layout
from ovenbird.model.objects.kinds import Port
from ovenbird.ovsdb import OvsdbError, Transaction
from ovenbird.plan.objects.gateway_ports import gateway_ports_of
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.trace.drops import listeners_at
from ovenbird.plan.trace.endpoints import Endpoint, resolve_source, resolve_target
from ovenbird.plan.trace.flow import MAX_ROUTERS, DropReason, Flow, Protocol, flow_of, routed_prefix
from ovenbird.plan.trace.foreign import as_address, datapath_name
from ovenbird.plan.trace.gaps import Continuation, Gaps
from ovenbird.plan.trace.output import Step, parse_trace
from ovenbird.plan.trace.path import HOST_DEAD, Bindings, Hop, PacketPath, TraceResult, bindings_of, packet_path
from ovenbird.plan.workloads.inventory import State

CALL_S = 600.0
"""Reading SB can take minutes at a very large site. Much shorter limits apply while ovn-trace does no work."""
READY_S = 4.0
READ_S = 3.0
NOT_DECLARED = ("not_found", "both_outside")
"""The errors after which an endpoint may still belong to another system."""
OUTSIDE = "192.0.2.1"
"""Stands for any sender that reaches declared objects at their external addresses."""


class Tracer:
    """Traces packets, one at a time."""

    def __init__(self, service: ControllerService, layout: Layout) -> None:
        self._service = service
        self._ovn_trace = OvnTrace(service.node, layout.ovn_run)

    async def trace(self, request: Request, query: Packet) -> Trace:
        """Trace the path of a packet, and report where and why it is dropped.

        See `ovenbird docs packet-tracing`.
        """
        await self._service.store.ready(READY_S)
        found = await self._trace(query)
        if (why := found["why"]) is None or why["rule"] != HOST_DEAD:
            return found
        # A host gets its BFD sessions with its first workload, and they start down.
        await self._service.gateways.await_new_sessions()
        return await self._trace(query)

    async def _trace(self, query: Packet) -> Trace:
        protocol = Protocol() if query.protocol == "icmp" else Protocol(query.protocol, query.port)
        view = self._service.store.inventory
        try:
            source = resolve_source(query.source, view)
            target = resolve_target(query.to, source, view)
        except UserError as error:
            if error.code not in NOT_DECLARED or (found := await self._trace_foreign(query, protocol)) is None:
                raise
            return found
        if source.key is None and (found := await self._trace_foreign(query, protocol, to=target.address)):
            return found
        if source.key is not None and source.key == target.key:
            raise UserError(
                f"the source and the destination are both {source.key}", code="same_end", subject=str(source.key)
            )
        return await self.follow(source, target, protocol, is_raw=query.raw)

    async def follow(self, source: Endpoint, target: Endpoint, protocol: Protocol, *, is_raw: bool = False) -> Trace:
        """Return the trace between two resolved endpoints."""
        if not target.address:
            raise UserError(
                f"{target.key} has no address of that IP version", code="no_address", subject=str(target.key)
            )
        view = self._service.store.inventory
        source, target = await self.with_holder(source), await self.with_holder(target)
        flow = flow_of(source, target, protocol, view)
        warnings = []
        if isinstance(flow, Flow) and (prefix := routed_prefix(flow.inport, flow.source, view)):
            flow = replace(flow, source=prefix.partition("/")[0])  # ovn-trace ignores prefix lengths in port security
            if flow.source != source.address:
                warnings.append(f"traced from {flow.source}, because ovn-trace accepts no other source in {prefix}")
        if isinstance(flow, Flow):
            balancer, socket = (
                listeners_at(flow.target, view).get(protocol),
                f"{bracketed(flow.target)}:{protocol.port}",
            )
            backends = usable_targets(self._service, balancer, socket) if balancer else ()
            gaps = Gaps(source=source, target=target, flow=flow, view=view, backends=backends)
            path, raw = await self._path(gaps, Continuation((), flow))
        else:
            path, raw = PacketPath((Hop(name=str(source.key)),) if source.key else (), TraceResult.DROPPED, flow), ""
        if path.verdict is TraceResult.LEAVES and target.key:
            message = f"{target} is elsewhere in this cluster; the upstream routers must have a route to it"
            path = replace(path, why=DropReason("by_way_of_outside", message))
        return self._json(str(source), str(target), protocol, path, warnings, raw if is_raw else None)

    def _json(
        self, source: str, target: str, protocol: Protocol, path: PacketPath, warnings: Iterable[str], raw: str | None
    ) -> Trace:
        found: Trace = {
            "from": source,
            "to": target,
            "protocol": str(protocol),
            "verdict": path.verdict,
            "why": reason_json(path.why) if path.why else None,
            "hops": [
                {
                    "object": hop.name,
                    "host": hop.host,
                    "notes": list(hop.notes),
                    "next_hop": hop.next_hop,
                    "translates_source": hop.translates_source,
                    "translates_destination": hop.translates_destination,
                }
                for hop in path.hops
            ],
            "warnings": [*warnings, *self._warnings(path.hops)],
        }
        return found if raw is None else {**found, "raw": raw.splitlines()}

    async def _trace_foreign(self, query: Packet, protocol: Protocol, *, to: str = "") -> Trace | None:
        """Return the trace of a packet from or to a port or router of another system; None if neither end is one.

        `to` is the address of a declared destination.
        """
        view, networks = self._service.store.inventory, await foreign_networks(self._service)
        declared = _declared_source(query.source, view)
        port = networks.source(query.source) if declared is None or declared.key is None else None
        named = networks.target(query.to, port, ipv6=":" in query.source) if not to else ""
        address = to or as_address(query.to) or named
        if port is not None:
            address = address or resolve_target(query.to, Endpoint(None, OUTSIDE), view).address
            flow, sender = networks.flow_from(port, address, protocol), str(port.columns["name"])
        elif declared is None or to or not address:
            return None
        elif declared.key is not None:
            return await self.follow(declared, Endpoint(None, address), protocol, is_raw=query.raw)
        elif inbound := networks.flow_to(declared.address, address, protocol):
            flow, sender = inbound, ""
        else:
            return None
        path, raw = await self._foreign_path(flow, sender)
        source = f"Port/{sender}" if sender else query.source
        return self._json(source, address, protocol, networks.labelled(path), (), raw if query.raw else None)

    async def _foreign_path(self, flow: Flow | DropReason, sender: str) -> tuple[PacketPath, str]:
        if isinstance(flow, DropReason):
            return PacketPath((Hop(name=f"Port/{sender}"),), TraceResult.DROPPED, flow), ""
        # Friendly names would abbreviate Neutron's port IDs. Without them, a datapath is the UUID of its NB row.
        raw, steps = await self._steps(flow, (), "--no-friendly-names")
        steps = tuple(replace(step, datapath=datapath_name(self._service.nb.index, step.datapath)) for step in steps)
        places = Bindings(await self._chassis(bindings_of(steps)), self._service.gateways.unreachable(), sender)
        return packet_path(steps, flow, places, self._service.store.inventory), raw

    async def with_holder(self, endpoint: Endpoint) -> Endpoint:
        """Return an endpoint with its current holder, if it is a virtual IP."""
        key = endpoint.key
        spec = self._service.store.inventory.spec(Port, key.name) if key and key.kind == "Port" else None
        if key is None or spec is None or not spec.holders:
            return endpoint
        holder = (await where_bound(self._service, key.name)).get("held_by")
        if holder is None:
            raise Unavailable("SB does not respond", code="no_southbound", hint="see `ovenbird status`")
        return replace(endpoint, holder=holder)

    async def _path(self, gaps: Gaps, start: Continuation) -> tuple[PacketPath, str]:
        """Return the path of a packet and the output of ovn-trace, which runs once more for each gap."""
        raw, steps = await self._steps(start.flow, start.steps)
        failed = []
        for each in gaps.continuations(steps):
            path, more = await self._path(gaps, each)
            if path.verdict is TraceResult.ARRIVES:
                return path, f"{raw}\n{more}"
            failed.append((path, f"{raw}\n{more}"))
        if failed:
            return failed[0]
        places = Bindings(await self._chassis(bindings_of(steps)), self._service.gateways.unreachable())
        return packet_path(steps, gaps.flow, places, gaps.view), raw

    async def _steps(self, flow: Flow, earlier: Iterable[Step], *options: str) -> tuple[str, tuple[Step, ...]]:
        """Return the output of ovn-trace, and the earlier tables followed by those that the packet passes."""
        raw = await self._run_ovn_trace(flow, options)
        return raw, (*earlier, *parse_trace(raw))

    async def _run_ovn_trace(self, flow: Flow, options: Sequence[str]) -> str:
        """Return the output of ovn-trace."""
        remote = self._service.sb.client.remote
        if not remote:
            raise Unavailable("no SB member is reachable", code="no_southbound", hint="see `ovenbird status`")
        found = await self._ovn_trace.run(self._service.cluster, remote, options, flow.microflow(MAX_ROUTERS + 1))
        if found.startswith("unknown port"):
            hint = "run `ovenbird wait` to wait until the change has reached every host"
            raise Unavailable(f"SB does not have port {flow.inport} yet", code="not_realised", hint=hint)
        return found

    async def _chassis(self, ports: set[str]) -> dict[str, str]:
        """Return the chassis of each of these ports that exists in SB; "" if it is unbound."""
        txn, wanted = Transaction(), sorted(ports)
        txn.select("Chassis", columns=["name"])
        for port in wanted:
            txn.select("Port_Binding", where=[("logical_port", "==", port)], columns=["logical_port", "chassis"])
        try:
            result = await self._service.sb.client.transact(txn, timeout_s=READ_S)
        except OvsdbError as error:
            raise Unavailable(f"SB: {error}", code="no_southbound", hint="see `ovenbird status`") from None
        names = {row.uuid: self._service.sb.names.host(row["name"]) for row in result.rows(0)}
        rows = (row for at in range(len(wanted)) for row in result.rows(at + 1))
        return {row["logical_port"]: names.get(row["chassis"] or "", "") for row in rows}

    def _warnings(self, hops: Iterable[Hop]) -> Iterator[str]:
        """Yield the reasons why real packets may behave differently from the trace."""
        service = self._service
        unhealthy, away = service.failed_checks(), service.gateways.unreachable()
        hops = [hop for hop in hops if hop.host not in away]
        for router in service.store.inventory.of_kind("Router").values():
            for port in gateway_ports_of(router):
                if any(hop.binding == port.binding and hop.host in unhealthy.get(port.name, {}) for hop in hops):
                    host = next(hop.host for hop in hops if hop.binding == port.binding)
                    yield f"Router/{router.name} is active on {host}, which is unhealthy: {unhealthy[port.name][host]}"
        for hop in hops:
            attachment = service.store.state.attachments.get(hop.binding)
            status = attachment_json(service, attachment)["status"] if attachment else {}
            if hop.host and status.get("state") not in (None, State.ATTACHED):
                yield f"{hop.name} is {status['state']}: {status.get('detail') or 'its host reports no details'}"
        wanted, private = service.sb.nb_cfg, service.sb.chassis_private()
        for host in dict.fromkeys(hop.host for hop in hops if hop.host in private):
            if wanted is not None and private[host]["nb_cfg"] < wanted:
                yield f"{host} has not applied the latest changes yet; run `ovenbird wait` to wait for it"


def reason_json(why: DropReason) -> schemas.DropReason:
    """Return the reason for a drop as JSON."""
    return {"rule": why.rule, "message": why.message, "hint": why.hint}


def _declared_source(text: str, view: InventoryView) -> Endpoint | None:
    try:
        return resolve_source(text, view)
    except UserError as error:
        if error.code not in NOT_DECLARED:
            raise
        return None
