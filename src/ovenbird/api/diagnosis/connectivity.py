"""The server side of `ovenbird check connectivity`: real ICMP, TCP or UDP probes from workloads.

Hosts inject the probes on behalf of their workloads (`host.workloads.connectivity`). Probes without a reply are then
traced with ovn-trace. One that a security group rule blocks does not count as a failure.
"""

import asyncio
import time
from collections.abc import Collection, Mapping, Sequence
from functools import partial
from itertools import islice

from starlette.requests import Request

from ovenbird.api.diagnosis import schemas
from ovenbird.api.diagnosis.schemas import Probe, ProbeResult, ProbeResults, ProbeState, Trace
from ovenbird.api.diagnosis.trace import Tracer, reason_json
from ovenbird.api.objects.schemas import Workload
from ovenbird.api.objects.workloads import attachments_json, guests_json
from ovenbird.api.operations.host_requests import RequestKind, request_from_hosts
from ovenbird.controller.service import ControllerService
from ovenbird.model.errors import OvenbirdError, Refused, UserError
from ovenbird.model.objects.kinds import Key
from ovenbird.model.records.marks import ECHOES_MARK
from ovenbird.model.reports.connectivity import CLOSED, OPEN, Echo, EchoBatchRequest, EchoReport
from ovenbird.model.reports.heartbeat import is_reporting
from ovenbird.plan.diagnosis.connectivity import (
    DEFAULT_PING_BYTES,
    Crossing,
    Ping,
    crossings,
    find_failing_tunnel,
    find_missing_keys,
    ping_to,
    pings_of,
    sample_ports,
)
from ovenbird.plan.objects.mtu import CompileContext
from ovenbird.plan.status.rules.ipsec import no_keys_reasons, pairs_without_keys
from ovenbird.plan.trace.endpoints import Endpoint, resolve_target
from ovenbird.plan.trace.flow import DropReason, Protocol
from ovenbird.plan.trace.path import TraceResult
from ovenbird.plan.workloads.inventory import State
from ovenbird.process.waiting import async_attempts

TRACE_S = 30.0
READY_S = 4.0
ATTACH_S, ATTACH_POLL_S = 5.0, 0.25
RESPONSE_TIMEOUT_S = 10.0
"""How long to wait for the hosts, which need at most 3 s."""
MAX_LISTED = 20
MAX_TRACED = 8
"""Maximum number of failed probes that are traced: each trace takes a second or more."""
BUSY = "another connectivity check is running"
_REPLY_STATES: dict[int, ProbeState] = {0: "silent", CLOSED: "closed", OPEN: "answered"}

Reports = Mapping[str, EchoReport | None]
"""Each host's report; None if it sent none."""


class Connectivity:
    """Runs connectivity checks."""

    def __init__(self, service: ControllerService, tracer: Tracer) -> None:
        self._service = service
        self._tracer = tracer

    async def check(self, request: Request, body: Probe) -> ProbeResults:
        """Send probes between workloads and to external networks, and report which ones fail and why.

        The probes are pings, unless either `tcp` or `udp` is a port number.
        """
        named = body.ports
        protocol = Protocol("tcp", body.tcp) if body.tcp else Protocol("udp", body.udp) if body.udp else Protocol()
        await self._service.store.ready(READY_S)
        # Any port can be behind the destination, for example as the target of a load balancer.
        attachments = await self._settled_attachments(() if body.to else named)
        guests = self._guests(set(named) - attachments.keys())
        places = _workload_hosts(guests | attachments, named)
        # A guest may ignore pings, so it is a target only by name, or if there is no other workload.
        senders_only = guests.keys() - attachments.keys() if not named and places.keys() & attachments.keys() else ()
        ports = list(dict.fromkeys(named)) or sample_ports(places, self._service.store.inventory)
        pings = await self._pings(ports, places, protocol, body.to, senders_only)
        answers = [_planned(ping) for ping in pings]
        if not body.dry_run and pings:
            reports = await self._send(pings, places)
            answers = [
                {**planned, "state": _state(ping, at, reports, places)}
                for at, (planned, ping) in enumerate(zip(answers, pings, strict=True))
            ]
            await self._explain(pings, answers, places)
        return {
            "cluster": self._service.cluster.name,
            "observer": self._service.node,
            "pings": answers,
            "workloads": len(ports),
            "attached": len(places),
            "left_out": {} if named else _unattached(attachments),
            "without_keys": [reason.message for reason in no_keys_reasons(self._keyless_pairs())],
        }

    async def _settled_attachments(self, named: Collection[str]) -> dict[str, Workload]:
        """Return the attachments. A check often follows a change or a restore, which the hosts are still applying."""
        async for _ in async_attempts(ATTACH_S, ATTACH_POLL_S):
            found = attachments_json(self._service)
            awaited = (each for each in found if not named or each["port"] in named)
            if all(each["status"].get("state", State.PENDING) != State.PENDING for each in awaited):
                break
        return {each["port"]: each for each in found}

    def _guests(self, named: Collection[str]) -> dict[str, Workload]:
        """Return the guests of the declared ports. Raises UserError if a named one belongs to another system."""
        is_unknown = bool(self._service.running.now().unreadable)
        guests = [] if is_unknown and not named else guests_json(self._service)
        declared = self._service.store.inventory.of_kind("Port")
        if foreign := sorted({guest["port"] for guest in guests}.intersection(named) - declared.keys()):
            hint = f"test it from the guest, or run `ovenbird trace {foreign[0]} ADDRESS`"
            raise UserError(
                f"{foreign[0]} is not a declared port, so it cannot be probed", code="not_attached", hint=hint
            )
        # A guest that migrates is on two hosts, and attached on one.
        guests.sort(key=lambda guest: guest["status"].get("state") == State.ATTACHED)
        return {one["port"]: one for one in guests if one["port"] in declared}

    def _keyless_pairs(self) -> dict[Crossing, str]:
        nodes = self._service.store.nodes()
        return pairs_without_keys({node.name: node.facts for node in nodes if is_reporting(node.age_s(time.time()))})

    async def _pings(
        self,
        ports: Sequence[str],
        places: Mapping[str, str],
        protocol: Protocol,
        to: str,
        senders_only: Collection[str],
    ) -> list[Ping]:
        """Return the probes to send; only to `to` if it is given. Raises UserError if no port can send to it."""
        view = self._service.store.inventory
        context = CompileContext(underlay_mtu=self._service.cluster.underlay_mtu)
        if not to:
            return pings_of(ports, places, view, context, protocol, senders_only)
        found = []
        for port in ports:
            target = await self._tracer.with_holder(resolve_target(to, Endpoint(Key("Port", port)), view))
            if target.key != Key("Port", port):
                found.append(ping_to(port, target, "named", places, view, context, protocol))
        pings = [each for each in found if isinstance(each, Ping)]
        if not pings and (stop := next((each for each in found if isinstance(each, DropReason)), None)):
            raise UserError(stop.message, code=stop.rule, subject=to, hint=stop.hint)
        return pings

    async def _send(self, pings: Sequence[Ping], places: Mapping[str, str]) -> Reports:
        """Have the hosts send the probes. Return each host's report, or None if it failed or did not respond."""
        echoes = tuple(_echo(at, ping, places) for at, ping in enumerate(pings))
        order = partial(EchoBatchRequest, echoes=echoes)
        kind = RequestKind(
            mark=ECHOES_MARK,
            started_text=f"started a connectivity check with {len(echoes)} probes",
            finished_text="finished the connectivity check",
            busy_message=BUSY,
        )
        hosts, store = {host for echo in echoes for host in (echo.host, echo.to_host) if host}, self._service.store
        reports = await request_from_hosts(
            store, kind, order, hosts, lambda facts: facts.echoes, timeout_s=RESPONSE_TIMEOUT_S
        )
        return {host: each if each and not each.trouble else None for host, each in reports.items()}

    async def _explain(self, pings: Sequence[Ping], answers: Sequence[ProbeResult], places: Mapping[str, str]) -> None:
        """Add the cause to each failed probe: OVN's logical flows, or else a tunnel on its path."""
        failed = [
            at for state in ("silent", "sent", "small") for at, one in enumerate(answers) if one["state"] == state
        ]
        crossed = {at: await self._trace(pings[at], answers[at]) for at in failed[:MAX_TRACED]}
        for at in failed[MAX_TRACED:]:
            if (ping := pings[at]).about in ("network", "router"):  # these go directly to the destination host
                crossed[at] = crossings([("", ping.host), ("", places.get(ping.receiver, ""))])
        path_mtus = await self._probe({each for some in crossed.values() for each in some})
        cluster, keyless = self._service.cluster, self._keyless_pairs()
        for at, some in crossed.items():
            is_small = answers[at]["state"] == "small"
            failing = find_failing_tunnel(some, path_mtus, cluster.underlay_mtu, is_small=is_small, ipsec=cluster.ipsec)
            if stop := find_missing_keys(some, keyless) or failing:
                answers[at].update({"state": "small" if is_small else "silent", "why": reason_json(stop)})

    async def _trace(self, ping: Ping, answer: ProbeResult) -> list[Crossing]:
        """Add the result of ovn-trace to a probe's result. Return the tunnels that could be the cause instead."""
        try:
            async with asyncio.timeout(TRACE_S):
                traced = await self._tracer.follow(ping.source, ping.target, ping.flow.protocol)
        except TimeoutError:
            message, hint = f"ovn-trace did not finish within {TRACE_S:g} s", "`ovenbird trace` waits for longer"
            answer["why"] = {"rule": "tracer_slow", "message": message, "hint": hint}
            return []
        except OvenbirdError as error:
            answer["why"] = {"rule": error.code, "message": error.message, "hint": error.hint}
            return []
        if answer["state"] == "silent" or (answer["state"] == "sent" and traced["why"] is not None):
            answer["why"] = why = _failure_reason(ping, traced)
            answer["state"] = "refused" if why["rule"] == "security_group" else "silent"
        if traced["verdict"] is TraceResult.DROPPED and answer["state"] != "small":
            return []
        return crossings((hop["object"], hop["host"]) for hop in traced["hops"])

    async def _probe(self, tunnels: Collection[Crossing]) -> dict[Crossing, int]:
        """Have hosts probe these tunnels now. Return the path MTU of each faulty one, or 0 if it passes nothing."""
        store = self._service.store
        reports = {node.name: node.facts.tunnels for node in store.nodes() if is_reporting(node.age_s(time.time()))}
        able = {host for host, report in reports.items() if report is not None}
        peers: dict[str, tuple[str, ...]] = {}
        for host, peer in sorted(each for each in tunnels if each[0] in able):
            peers[host] = (*peers.get(host, ()), peer)
        if not peers:
            return {}
        order = partial(EchoBatchRequest, echoes=(), tunnels=peers, underlay_mtu=self._service.cluster.underlay_mtu)
        kind = RequestKind(
            mark=ECHOES_MARK,
            started_text="started tunnel probes",
            finished_text="finished the tunnel probes",
            busy_message=BUSY,
        )
        try:
            found = await request_from_hosts(
                store, kind, order, peers, lambda facts: facts.echoes, timeout_s=RESPONSE_TIMEOUT_S
            )
        except Refused:  # the connectivity results are useful without this
            return {}
        answering = {host for host, report in reports.items() if report is not None and report.answers}
        return {
            (host, fault.peer): fault.path_mtu
            for host, report in found.items()
            for fault in (report.tunnels if report else ())
            if fault.path_mtu or fault.peer in answering
        }


def _failure_reason(ping: Ping, traced: Trace) -> schemas.DropReason:
    """Return why a probe got no reply, or what the user should check."""
    found = traced["why"]
    hops = traced["hops"]
    if found is not None and found["rule"] == "not_learnt":  # although real packets have triggered ARP or ND
        next_hop = next((hop["next_hop"] for hop in reversed(hops) if hop["next_hop"]), ping.target.address)
        return {
            "rule": "no_next_hop",
            "message": f"next hop {next_hop} does not answer ARP or neighbor solicitations",
            "hint": "check that it is connected and running",
        }
    if found is not None:
        return found
    hint = "check the return path too: run `ovenbird trace` with the endpoints swapped"
    is_translated = any(hop["translates_source"] for hop in hops)
    if (
        traced["verdict"] is TraceResult.ARRIVES
        and any(hop["translates_destination"] for hop in hops)
        and not is_translated
    ):
        message = (
            f"{ping.source} is not source-NATed, so {ping.target}, behind the same router, replies from its "
            "internal address"
        )
        return {"rule": "not_translated", "message": message, "hint": "use the internal address instead"}
    if traced["verdict"] is TraceResult.LEAVES and not is_translated:
        hint = f"check that the destination has a route back to {ping.flow.source}, which is not source-NATed"
    message = f"OVN does not drop the packet; check that {ping.target} responds to {ping.flow.protocol}"
    return {"rule": "no_answer", "message": message, "hint": hint}


def _workload_hosts(attachments: Mapping[str, Workload], named: Sequence[str]) -> dict[str, str]:
    """Return the host of each attached workload. Raises UserError if a named port is not attached."""
    able = {port: each["node"] for port, each in attachments.items() if each["status"].get("state") == State.ATTACHED}
    for port in named:
        if port not in able:
            status = attachments[port]["status"] if port in attachments else {}
            raise UserError(
                f"Port/{port} is not attached",
                code="not_attached",
                subject=port,
                evidence=str(status.get("detail") or ""),
                hint="`ovenbird port list` lists the workloads",
            )
    return able


def _unattached(attachments: Mapping[str, Workload]) -> dict[str, str]:
    """Return up to `MAX_LISTED` workloads whose attachment is not up, each with the reason."""
    found = (
        (port, each["status"]) for port, each in attachments.items() if each["status"].get("state") != State.ATTACHED
    )
    return {port: str(status.get("detail") or "") for port, status in islice(found, MAX_LISTED)}


def _planned(ping: Ping) -> ProbeResult:
    return {
        "about": ping.about,
        "from": str(ping.source),
        "to": str(ping.target),
        "host": ping.host,
        "bytes": ping.mtu,
        "state": None,
        "why": None,
    }


def _echo(number: int, ping: Ping, places: Mapping[str, str]) -> Echo:
    flow = ping.flow
    protocol = flow.protocol
    return Echo(
        number=number,
        host=ping.host,
        port=flow.inport,
        from_mac=flow.from_mac,
        to_mac=flow.to_mac,
        source=flow.source,
        target=flow.target,
        sizes=(CLOSED,) if protocol.port else (DEFAULT_PING_BYTES, ping.mtu),
        tcp=protocol.port if protocol.name == "tcp" else 0,
        udp=protocol.port if protocol.name == "udp" else 0,
        to_host=places.get(ping.receiver, "") if protocol.name == "udp" else "",
        to_port=ping.receiver if protocol.name == "udp" else "",
    )


def _state(ping: Ping, number: int, reports: Reports, places: Mapping[str, str]) -> ProbeState:
    """Return the result of one probe."""
    report = reports.get(ping.host)
    if report is None:
        return "unknown"
    size = report.answered.get(str(number), 0)
    if not ping.flow.protocol.port:
        return "answered" if size >= ping.mtu else "small" if size else "silent"
    if size or ping.flow.protocol.name == "tcp":
        return _REPLY_STATES.get(size, "unknown")
    if ping.receiver not in places:
        return "sent"  # a UDP receiver need not reply
    receiver_report = reports.get(places[ping.receiver])
    return "unknown" if receiver_report is None else "arrived" if number in receiver_report.arrived else "silent"
