"""Holds the flows of each router that would come here in an open bundle, and commits it when the router comes.

The flows are deleted as soon as ovn-controller has installed its own, or will not do so.
"""

import asyncio
import itertools
import logging
import math
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.chassis.ovn_controller import state
from ovenbird.host.conntrack.table import UNAVAILABLE
from ovenbird.host.gateways.announcing.announcer import Announcer
from ovenbird.host.gateways.probes.peers import Peers
from ovenbird.host.gateways.takeover.catalog import Catalog
from ovenbird.host.gateways.takeover.messages import COOKIE, COOKIE_MASK, GROUPS, LIFETIME_S, Content, Local, bundle_of
from ovenbird.host.openflow import flow_copies
from ovenbird.host.openflow.bridge_state import OPENFLOW15, group_ids
from ovenbird.host.openflow.bundles import Bundles
from ovenbird.host.openflow.connection import Connection
from ovenbird.host.switch.database import root_row
from ovenbird.host.wire.replication_protocol import BROKEN, Channel, FlowCopy, FlowRequest
from ovenbird.model.cluster import INTEGRATION_BRIDGE
from ovenbird.model.layout import Layout
from ovenbird.plan.gateway_host.forwarding.takeover import Takeover, delay_s, is_active, source_for
from ovenbird.process.agent_state import repair_pause
from ovenbird.process.command import run
from ovenbird.process.daemons import daemon
from ovenbird.process.tasks import first_of

PREPARED, COMMITTED, WITHDRAWN = "takeover.prepared", "takeover.committed", "takeover.withdrawn"
POLL_S, BUSY_POLL_S = 2.0, 0.02
RETRY_S = 30.0
SECOND_COPY_S = 15.0
"""Flows are copied again after this time until two copies are equal.

By then, an ovn-controller has noticed that its SB member hangs, or has made a pass that it had postponed.
"""
ANSWER_S = 60.0
PORTS_PER_REQUEST = 100
MAX_REASONS = 5
IDLE_TIMEOUT_KEY, IDLE_TIMEOUT_S = "bundle-idle-timeout", 3600
"""Without this setting, ovs-vswitchd discards an open bundle after 10 s."""

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class _Origin:
    """What the bundles of one request have in common."""

    controller: daemon.Running | None
    """The local ovn-controller, whose numbers of zones and meters they have."""
    asked_s: float
    """It has computed what SB had by then. A commit also uses its routes and policies, which are not copied."""
    lasts_s: float
    """How long the switch is sure to keep them open."""


@dataclass(slots=True, kw_only=True)
class _Bundle:
    """Times are monotonic."""

    number: int
    digest: str
    content: Content
    origin: _Origin
    active: str
    """The gateway that last had the port, which may be another than the one that has given the flows."""
    is_confirmed: bool
    """Whether an earlier copy had the same flows."""
    due_s: float | None = None
    committed_s: float | None = None

    @property
    def renew_s(self) -> float:
        return self.origin.asked_s + (self.origin.lasts_s if self.is_confirmed else SECOND_COPY_S)


class Standby:
    """Prepares the takeovers of one gateway. `connect` opens a channel to each other one."""

    def __init__(
        self,
        chassis: Chassis,
        layout: Layout,
        catalog: Catalog,
        announcer: Announcer,
        peers: Peers,
        connect: Mapping[str, Callable[[], Awaitable[Channel]]],
    ) -> None:
        self._name = chassis.host_of(chassis.name)
        self._chassis = chassis
        self._socket = layout.openflow_socket(INTEGRATION_BRIDGE)
        self._conf_db = layout.ovs_socket
        self._catalog = catalog
        self._announcer = announcer
        self._peers = peers
        self._connect = connect
        self._numbers, self._groups = itertools.count(1), iter(GROUPS)
        self._bundles: dict[str, _Bundle] = {}
        self._refused: dict[str, tuple[str, float, str]] = {}
        """Port -> the digest with which it could not be prepared, when to try again, and the reason."""
        self._reported: object = None

    @property
    def _sessions(self) -> Mapping[str, bool | None]:
        return self._chassis.forwarding.seen.sessions or {}

    @property
    def _is_busy(self) -> bool:
        return any(each.due_s is not None for each in self._bundles.values())

    async def run(self) -> None:
        """Run until cancelled, across restarts of ovs-vswitchd."""
        await self._chassis.settled.wait()
        while True:
            with suppress(*UNAVAILABLE):
                async with Bundles(self._socket) as bridge:
                    await _delete_leftovers(bridge)
                    try:
                        await first_of(bridge.follow(self._on_error), self._prepare(bridge), self._watch(bridge))
                    finally:  # the open bundles end with the connection
                        self._drop(bridge, [port for port, each in self._bundles.items() if each.committed_s])
                        self._bundles.clear()
            await asyncio.sleep(POLL_S)

    def _on_error(self, number: int) -> None:
        self._bundles = {port: bundle for port, bundle in self._bundles.items() if bundle.number != number}

    async def _watch(self, bridge: Bundles) -> None:
        while True:
            self._catalog.changed.clear()
            sessions, controller = self._sessions, daemon.find(self._chassis.controller_spec)
            self._drop(bridge, [port for port, each in self._bundles.items() if self._is_over(port, each, controller)])
            await self._commit(bridge)
            if self._is_busy:
                await asyncio.sleep(BUSY_POLL_S)
            else:
                await first_of(self._change_from(sessions), self._catalog.changed.wait())

    async def _change_from(self, sessions: Mapping[str, bool | None]) -> None:
        await self._chassis.forwarding.until(lambda _: self._sessions != sessions, POLL_S)

    def _is_over(self, port: str, bundle: _Bundle, controller: daemon.Running | None) -> bool:
        known = self._catalog.ports.get(port)
        if known is None or known.problem or (known.digest, controller) != (bundle.digest, bundle.origin.controller):
            return True
        if bundle.committed_s is None and bundle.origin.asked_s < self._catalog.settled_s(port):
            return True
        has_expired = bundle.due_s is not None and time.monotonic() - bundle.due_s >= LIFETIME_S
        if has_expired or self._announcer.is_installed(known.ingress):
            return True
        return bool(bundle.committed_s and self._sessions) and not self._is_active(known)

    def _is_active(self, port: Takeover) -> bool:
        return is_active(self._name, port.gateways, port.senders, self._sessions)

    def _drop(self, bridge: Bundles, ports: Sequence[str]) -> None:
        bundles = [self._bundles.pop(port) for port in ports]
        for bundle in bundles:
            if bundle.committed_s is not None:
                groups = map(flow_copies.delete_group, bundle.content.groups)
                bridge.apply((flow_copies.delete_flows(COOKIE | bundle.number), *groups))
            else:
                bridge.discard(bundle.number)
        if times_s := [each.committed_s for each in bundles if each.committed_s is not None]:
            after_ms = round(1000 * (time.monotonic() - min(times_s)))
            _log.info(WITHDRAWN, extra={"ports": len(times_s), "after_ms": after_ms})

    async def _commit(self, bridge: Bundles) -> None:
        decision, now_s = self._chassis.forwarding.decision, time.monotonic()
        may_serve = decision.may_probe and decision.has_current_flows and self._catalog.is_current
        # A gateway that works keeps its routers until it has computed the change, and so do the senders.
        failed = {peer for peer, is_up in self._sessions.items() if is_up is False}
        failed |= {peer for peer, message in self._peers.messages.items() if message.has_failed}
        bfd, replies = self._chassis.cluster.bfd, []
        for port, bundle in self._bundles.items():
            if bundle.committed_s is not None:
                continue
            known = self._catalog.ports[port]
            if not self._is_active(known):
                bundle.due_s = None
                bundle.active = source_for(self._name, known.gateways, self._sessions) or bundle.active
            elif bundle.due_s is None:
                bundle.due_s = now_s + delay_s(self._name, known.gateways, bfd)
            elif now_s >= bundle.due_s and may_serve and bundle.active in failed:
                bundle.committed_s = now_s
                bridge.apply([bundle.content.expiry])
                replies.append(bridge.commit(bundle.number))
        if replies:
            errors = list(filter(None, await asyncio.gather(*replies)))
            took_ms = round(1000 * (time.monotonic() - now_s))
            _log.info(COMMITTED, extra={"ports": len(replies) - len(errors), "took_ms": took_ms, "errors": errors[:1]})

    async def _prepare(self, bridge: Bundles) -> None:
        asked_s: dict[str, float] = {}
        while True:
            await asyncio.sleep(POLL_S)
            if self._is_busy:
                continue  # a takeover needs the CPU
            wanted = {
                port: source
                for port, each in self._catalog.ports.items()
                if (source := source_for(self._name, each.gateways, self._sessions)) in self._connect
            }
            by_source = defaultdict[str, list[Takeover]](list)
            asked_s = {port: asked_s.get(port, -math.inf) for port in wanted}
            for port in sorted(filter(self._is_missing, wanted), key=asked_s.__getitem__):  # each gets its turn
                by_source[wanted[port]].append(self._catalog.ports[port])
            for source, ports in by_source.items():
                asked = ports[:PORTS_PER_REQUEST]
                asked_s |= dict.fromkeys((each.port for each in asked), time.monotonic())
                try:
                    await first_of(self._fetch(bridge, source, asked), self._failure_of(source))
                except (*BROKEN, *UNAVAILABLE) as error:
                    for each in asked:
                        self._refuse(each, f"no flows from {source}: {str(error) or 'timed out'}", 2 * POLL_S)
            self._report(wanted)

    async def _failure_of(self, gateway: str) -> None:
        await self._chassis.forwarding.until(lambda _: not self._sessions.get(gateway))

    def _is_missing(self, port: str) -> bool:
        known, now_s = self._catalog.ports[port], time.monotonic()
        digest, retry_s, _ = self._refused.get(port, ("", 0.0, ""))
        is_refused = known.problem or (digest == known.digest and now_s < retry_s)
        due_s = self._bundles[port].renew_s if port in self._bundles else self._catalog.settled_s(port)
        # A gateway that has just handed the port over does not have the flows of a standby yet.
        return not (now_s < due_s or is_refused or self._announcer.is_installed(known.ingress))

    def _refuse(self, port: Takeover, problem: str, for_s: float = RETRY_S) -> None:
        self._refused[port.port] = port.digest, time.monotonic() + for_s, problem

    async def _fetch(self, bridge: Bundles, source: str, ports: Sequence[Takeover]) -> None:
        spec, version = self._chassis.controller_spec, self._chassis.assumptions.internals.version
        if not self._chassis.assumptions.internals.has_copyable_flows:
            raise ValueError(f"takeovers are not prepared with OVN {version}")
        if (said := self._peers.messages.get(source)) is None or not said.gives_flows:
            raise ValueError("its agent does not offer them")
        asked_s = time.monotonic()
        origin = _Origin(controller=daemon.find(spec), asked_s=asked_s, lasts_s=await self._idle_timeout_s() / 2)
        if not await state.can_reinstall(spec):
            raise ValueError("this gateway's ovn-controller is paused, or has no SB")
        meters = {name: number for number, name in (await state.numbered(spec, "meter")).items()}
        async with asyncio.timeout(ANSWER_S), Connection(self._socket, OPENFLOW15) as own:
            with closing(await self._connect[source]()) as channel:
                await channel.send(FlowRequest(version=version, digests={each.port: each.digest for each in ports}))
                for port in ports:
                    copy = await channel.receive()
                    if not isinstance(copy, FlowCopy) or copy.port != port.port:
                        raise ValueError("invalid message")
                    if copy.flows:
                        local = Local(flows=await _physical_flows(own, port), meters=meters, free_groups=self._groups)
                        await self._load(bridge, port, copy, local, origin, source=source)
                    else:
                        self._note_no_flows(bridge, port, copy.problem)

    def _note_no_flows(self, bridge: Bundles, port: Takeover, problem: str) -> None:
        if problem:
            self._refuse(port, problem)
        first = self._bundles.get(port.port)
        if first is None or first.is_confirmed or first.due_s is not None:
            return
        if time.monotonic() > first.renew_s + SECOND_COPY_S:  # a gateway that is only busy gives the flows sooner
            self._drop(bridge, [port.port])

    async def _load(
        self, bridge: Bundles, port: Takeover, copy: FlowCopy, local: Local, origin: _Origin, *, source: str
    ) -> None:
        """Fill a bundle, and use it instead of the port's earlier one unless that is about to be committed."""
        number = next(self._numbers)
        try:
            messages, content = bundle_of(port, copy, local, number)
        except ValueError as error:
            self._refuse(port, str(error))
            return
        is_same = port.port in self._bundles and self._bundles[port.port].content.fingerprint == content.fingerprint
        bundle = _Bundle(
            number=number, digest=port.digest, content=content, origin=origin, active=source, is_confirmed=is_same
        )
        try:
            if problem := await bridge.load(bundle.number, messages):
                self._refuse(port, problem)
            elif (earlier := self._bundles.get(port.port)) is None or earlier.due_s is None:
                self._drop(bridge, [port.port] if earlier else [])
                self._bundles[port.port] = bundle
                if earlier is None:  # it may replace one that was dropped since the last report
                    self._reported = None
                self._catalog.changed.set()  # it may be outdated already
        finally:
            if self._bundles.get(port.port) is not bundle:
                bridge.discard(bundle.number)

    async def _idle_timeout_s(self) -> int:
        """Return the switch's setting, after making one if there is none."""
        replica = self._chassis.replica
        root = root_row(replica) if replica is not None else None
        if root is not None and (value := root["other_config"].get(IDLE_TIMEOUT_KEY, "")).isdecimal() and int(value):
            return int(value)
        if repair_pause.is_active:
            raise ValueError(f"{IDLE_TIMEOUT_KEY} is not set, and the cluster is paused")
        setting = f"other_config:{IDLE_TIMEOUT_KEY}={IDLE_TIMEOUT_S}"
        await run("ovs-vsctl", f"--db={self._conf_db}", "set", "Open_vSwitch", ".", setting)
        return IDLE_TIMEOUT_S

    def _report(self, wanted: Mapping[str, str]) -> None:
        self._refused = {port: each for port, each in self._refused.items() if port in wanted.keys() - self._bundles}
        problems = {port: each.problem for port, each in self._catalog.ports.items() if each.problem and port in wanted}
        problems |= {port: problem for port, (_, _, problem) in self._refused.items()}
        ready = wanted.keys() & self._bundles
        report = {
            "ports": len(ready),
            "pending": len(wanted.keys() - ready - problems.keys()),
            "left_to_ovn": len(problems),
            "reasons": dict(sorted(problems.items())[:MAX_REASONS]),
        }
        if report != self._reported:
            self._reported = report
            _log.info(PREPARED, extra=report)


async def _physical_flows(bridge: Connection, port: Takeover) -> list[flow_copies.Flow]:
    cookies = ((each, port.ingress.datapath_key) for each in (port.redirect_cookie, port.port_cookie))
    return list(map(flow_copies.parse_flow, await flow_copies.describe_flows(bridge, cookies)))


async def _delete_leftovers(bridge: Bundles) -> None:
    """Delete the flows and groups of an agent that has died during a takeover."""
    groups = [number for number in await group_ids(bridge) if number in GROUPS]
    bridge.apply((flow_copies.delete_flows(COOKIE, COOKIE_MASK), *map(flow_copies.delete_group, groups)))
