"""Real pings, connections or datagrams between workloads, and to outside: `ovenbird check connectivity`.

Hosts send them in their workloads' names (`host.workload.echo_sender`). Which one a rule of a security group keeps back as
declared is found out by OVN's tracer afterwards, and is no failure.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping, Sequence
from dataclasses import asdict
from functools import partial
from itertools import islice
from typing import Any

from starlette.requests import Request

from ovenbird.api.boundary import BAD_REQUEST, field, json_body
from ovenbird.api.host_requests import RequestKind, request_from_hosts
from ovenbird.api.ports import attachments_json
from ovenbird.api.trace import Tracer
from ovenbird.controller.service import ControllerService
from ovenbird.model.echoes import CLOSED, MARK, OPEN, Echo, EchoBatchRequest, EchoReport
from ovenbird.model.errors import OvenbirdError, Refused, UserError
from ovenbird.model.objects import Key
from ovenbird.plan.declared.mtu import CompileContext
from ovenbird.plan.health.assessment import HEARTBEAT_STALE_S
from ovenbird.plan.packet.connectivity import DEFAULT_PING_BYTES, Ping, ping_to, pings_of, sample_ports
from ovenbird.plan.packet.endpoints import Endpoint, resolve_target
from ovenbird.plan.packet.flow import DropReason, Protocol
from ovenbird.plan.packet.tunnels import Crossing, crossings, find_failing_tunnel

READY_S = 4.0
RESPONSE_TIMEOUT_S = 10.0
"""How long hosts have; they need 3 s at most."""
MAX_LISTED = 20
MAX_TRACED = 8
"""Pings without an answer whose way is followed: each takes a second or more."""
BUSY = "somebody else has workloads ping just now"

Reports = Mapping[str, EchoReport | None]
"""By host."""


class Connectivity:
    """Has workloads ping each other."""

    def __init__(self, service: ControllerService, tracer: Tracer) -> None:
        self._service = service
        self._tracer = tracer

    async def check(self, request: Request) -> Any:
        """Send pings between workloads and to the outside, and tell which are not answered, and why."""
        body = await json_body(request)
        named = [str(each) for each in field(body, "ports", list, default=[])]
        is_dry = field(body, "dry_run", bool, default=False)
        protocol = _protocol(body)
        await self._service.store.ready(READY_S)
        attachments = {each["port"]: each for each in attachments_json(self._service)}
        places = _workload_hosts(attachments, named)
        ports = list(dict.fromkeys(named)) or sample_ports(places, self._service.store.inventory)
        pings = self._pings(ports, places, protocol, field(body, "to", str, default=""))
        answers = [_planned(ping) for ping in pings]
        if not is_dry and pings:
            reports = await self._send(pings, places)
            answers = [
                {**told, "state": _state(ping, at, reports, places)}
                for at, (told, ping) in enumerate(zip(answers, pings, strict=True))
            ]
            await self._explain(pings, answers, places)
        return {
            "cluster": self._service.cluster.name,
            "observer": self._service.node,
            "pings": answers,
            "workloads": len(ports),
            "attached": len(places),
            "left_out": {} if named else _unattached(attachments),
        }

    def _pings(self, ports: Sequence[str], places: Mapping[str, str], protocol: Protocol, to: str) -> list[Ping]:
        """Return what is sent: to `to`, if it is given. Raises UserError when no port can send anything there."""
        view = self._service.store.inventory
        context = CompileContext(underlay_mtu=self._service.cluster.underlay_mtu)
        if not to:
            return pings_of(ports, places, view, context, protocol)
        found = []
        for port in ports:
            target = resolve_target(to, Endpoint(Key("Port", port)), view)
            if target.key != Key("Port", port):
                found.append(ping_to(port, target, "named", places, view, context, protocol))
        pings = [each for each in found if isinstance(each, Ping)]
        if not pings and (stop := next((each for each in found if isinstance(each, DropReason)), None)):
            raise UserError(stop.message, code=stop.rule, subject=to, hint=stop.hint)
        return pings

    async def _send(self, pings: Sequence[Ping], places: Mapping[str, str]) -> Reports:
        """Have the hosts send them; return what each says, None of those that say nothing."""
        echoes = tuple(_echo(at, ping, places) for at, ping in enumerate(pings))
        order = partial(EchoBatchRequest, echoes=echoes)
        asking = RequestKind(
            mark=MARK,
            started_text=f"had workloads send {len(echoes)} pings",
            finished_text="pings of workloads are over",
            busy_message=BUSY,
        )
        hosts, store = {host for echo in echoes for host in (echo.host, echo.to_host) if host}, self._service.store
        reports = await request_from_hosts(
            store, asking, order, hosts, lambda facts: facts.echoes, timeout_s=RESPONSE_TIMEOUT_S
        )
        return {host: each if each and not each.trouble else None for host, each in reports.items()}

    async def _explain(
        self, pings: Sequence[Ping], answers: Sequence[dict[str, Any]], places: Mapping[str, str]
    ) -> None:
        """Say of pings that failed what drops them: OVN's tables, or else a tunnel on their path."""
        failed = [
            at for state in ("silent", "sent", "small") for at, one in enumerate(answers) if one["state"] == state
        ]
        crossed = {at: await self._trace(pings[at], answers[at]) for at in failed[:MAX_TRACED]}
        for at in failed[MAX_TRACED:]:
            if (ping := pings[at]).about in ("network", "router"):  # these go straight to the receiver's host
                crossed[at] = crossings([("", ping.host), ("", places.get(ping.receiver, ""))])
        path_mtus = await self._probe({each for some in crossed.values() for each in some})
        for at, some in crossed.items():
            is_small = answers[at]["state"] == "small"
            if stop := find_failing_tunnel(some, path_mtus, self._service.cluster.underlay_mtu, is_small=is_small):
                answers[at].update(state="small" if is_small else "silent", why=asdict(stop))

    async def _trace(self, ping: Ping, answer: dict[str, Any]) -> list[Crossing]:
        """Add what OVN's tracer finds to the answer; return the tunnels that may be the cause instead."""
        try:
            traced = await self._tracer.follow(ping.source, ping.target, ping.flow.protocol)
        except OvenbirdError as error:
            answer["why"] = {"rule": error.code, "message": error.message, "hint": error.hint}
            return []
        if answer["state"] == "silent" or (answer["state"] == "sent" and traced["why"] is not None):
            answer["why"] = _failure_reason(ping, traced)
            answer["state"] = "refused" if answer["why"]["rule"] == "security_group" else "silent"
        if traced["verdict"] == "dropped" and answer["state"] != "small":
            return []
        return crossings((hop["object"], hop["host"]) for hop in traced["hops"])

    async def _probe(self, tunnels: Collection[Crossing]) -> dict[Crossing, int]:
        """Have hosts probe tunnels now; return the path MTU of those that fail, 0 where nothing passes."""
        store = self._service.store
        reports = {
            node.name: node.facts.tunnels for node in store.nodes() if node.age_s(time.time()) <= HEARTBEAT_STALE_S
        }
        able = {host for host, report in reports.items() if report is not None}
        peers: dict[str, tuple[str, ...]] = {}
        for host, peer in sorted(each for each in tunnels if each[0] in able):
            peers[host] = (*peers.get(host, ()), peer)
        if not peers:
            return {}
        order = partial(EchoBatchRequest, echoes=(), tunnels=peers, underlay_mtu=self._service.cluster.underlay_mtu)
        asking = RequestKind(
            mark=MARK, started_text="had hosts probe tunnels", finished_text="tunnel probes are over", busy_message=BUSY
        )
        try:
            found = await request_from_hosts(
                store, asking, order, peers, lambda facts: facts.echoes, timeout_s=RESPONSE_TIMEOUT_S
            )
        except Refused:  # the results of the pings are worth having without this
            return {}
        answering = {host for host, report in reports.items() if report is not None and report.answers}
        return {
            (host, fault.peer): fault.path_mtu
            for host, report in found.items()
            for fault in (report.tunnels if report else ())
            if fault.path_mtu or fault.peer in answering
        }


def _failure_reason(ping: Ping, traced: Mapping[str, Any]) -> dict[str, str]:
    """Return what keeps a ping from being answered, or what people may look at."""
    found: dict[str, str] | None = traced["why"]
    notes = [note for hop in traced["hops"] for note in hop["notes"]]
    if found is not None and found["rule"] == "not_learnt":  # though packets have made the router ask
        asked = next(
            (note for note in reversed(notes) if note.startswith("next hop ")), f"next hop {ping.target.address}"
        )
        return {"rule": "no_next_hop", "message": f"{asked} does not answer who it is", "hint": "is it there, and on?"}
    if found is not None:
        return found
    hint = "ask the way back, too: `ovenbird trace` with the ends exchanged"
    is_translated = any(note.startswith("sender becomes") for note in notes)
    if (
        traced["verdict"] == "arrives"
        and any(note.startswith("receiver becomes") for note in notes)
        and not is_translated
    ):
        message = (
            f"{ping.source} has no translated address: behind its own router, {ping.target} answers from another one"
        )
        return {"rule": "not_translated", "message": message, "hint": "ask that address instead"}
    if traced["verdict"] == "leaves" and not is_translated:
        hint = f"does it know a way back to {ping.flow.source}, which is not translated?"
    message = f"nothing on the way drops it: does {ping.target} answer {ping.flow.protocol}?"
    return {"rule": "no_answer", "message": message, "hint": hint}


def _protocol(body: dict[str, Any]) -> Protocol:
    """Return what is to be sent; raises UserError."""
    ports = {name: field(body, name, int, default=0) for name in ("tcp", "udp")}
    for name, port in ports.items():
        if not 0 <= port < 1 << 16:
            raise UserError(f'"{name}" must be a port from 1 to 65535, not {port}', code=BAD_REQUEST)
    if all(ports.values()):
        raise UserError('"tcp" and "udp" are different packets: give one', code=BAD_REQUEST)
    return next((Protocol(name, port) for name, port in ports.items() if port), Protocol())


def _workload_hosts(attachments: Mapping[str, Mapping[str, Any]], named: Sequence[str]) -> dict[str, str]:
    """Return the host of each workload that can ping; raises UserError for a named one that cannot."""
    able = {port: str(each["node"]) for port, each in attachments.items() if each["status"].get("state") == "attached"}
    for port in named:
        if port not in able:
            status = attachments[port]["status"] if port in attachments else {}
            raise UserError(
                f"Port/{port} is not attached",
                code="not_attached",
                subject=port,
                evidence=str(status.get("detail") or ""),
                hint="`ovenbird port list` shows the workloads",
            )
    return able


def _unattached(attachments: Mapping[str, Mapping[str, Any]]) -> dict[str, str]:
    """Return the first workloads that are not attached as they should be, each with the reason."""
    found = ((port, each["status"]) for port, each in attachments.items() if each["status"].get("state") != "attached")
    return {port: str(status.get("detail") or "") for port, status in islice(found, MAX_LISTED)}


def _planned(ping: Ping) -> dict[str, Any]:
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


def _state(ping: Ping, number: int, reports: Reports, places: Mapping[str, str]) -> str:
    """Return what became of a ping."""
    report = reports.get(ping.host)
    if report is None:
        return "unknown"
    size = report.answered.get(str(number), 0)
    if not ping.flow.protocol.port:
        return "answered" if size >= ping.mtu else "small" if size else "silent"
    if size or ping.flow.protocol.name == "tcp":
        return {0: "silent", CLOSED: "closed", OPEN: "answered"}.get(size, "unknown")
    if ping.receiver not in places:
        return "sent"  # and who gets a datagram need not answer
    there = reports.get(places[ping.receiver])
    return "unknown" if there is None else "arrived" if number in there.arrived else "silent"
