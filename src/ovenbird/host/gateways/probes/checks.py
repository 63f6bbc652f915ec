"""Runs a gateway's health checks for failures that tunnel BFD cannot detect: uplinks, flows, loss, hung daemons.

Results go into the host report immediately, and the active controller decides whether to move routers
(`plan.gateways.health.checks`).
"""

import asyncio
import logging
import random
import secrets
import time
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.gateways.probes.declared_networks import DeclaredNetworks, Spec
from ovenbird.host.gateways.probes.peers import Peers
from ovenbird.host.gateways.probes.uplink_probes import UplinkProbes
from ovenbird.host.switch.uplinks import bridge_port
from ovenbird.model.cluster import Host
from ovenbird.model.layout import Layout
from ovenbird.model.reports.facts import CheckResult, GatewayHealthReport, State
from ovenbird.model.reports.ip_paths import IpPath
from ovenbird.model.reports.loss import LossReport
from ovenbird.ovsdb import Client
from ovenbird.plan.gateway_host.announcing.confirmation import Upstream
from ovenbird.plan.gateway_host.forwarding.decision import can_take_over
from ovenbird.plan.gateway_host.probes.arp import TICK_S
from ovenbird.plan.gateway_host.probes.ip_targets import IpTargets, ip_targets
from ovenbird.plan.gateway_host.probes.messages import IpNews, Message
from ovenbird.plan.gateways.health.checks import is_connected
from ovenbird.plan.gateways.requirements import BRIDGE, FLOWS, NEXT_HOP, OVN_CONTROLLER, OVS_VSWITCHD, ROUTE, UPLINK
from ovenbird.plan.gateways.routes.next_hops import hops_to_probe, shared_vias
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.hang_detector import detector_of
from ovenbird.process.daemons.repairs import repairs
from ovenbird.process.task_health import task_health
from ovenbird.process.waiting import async_attempts, wait_event

if TYPE_CHECKING:
    from ovenbird.host.bgp.bird import Bird

HEALTH_CHANGED = "fitness.changed"
DAEMON_POLL_S = 0.5
LATE_S = 0.3
MAX_UNREACHED = 16
REPEATED_S = 30.0
"""An ovn-controller that hung twice within this time is reported as failed."""
SETTLE_S = 5.0
"""Checks start after this time even if the switch is not set up, because that is when they matter most."""
START_S = 20.0
"""How long the first ovn-controller may take to start. Meanwhile, the startup gate keeps routers off this gateway."""
STARTING = CheckResult(State.UNKNOWN, "it has not been started yet")

_log = logging.getLogger(__name__)


class GatewayHealthChecks:
    """The health checks of one gateway host. `report` returns the results."""

    def __init__(self, host: Host, chassis: Chassis, layout: Layout, client: Client, bird: Bird | None = None) -> None:
        """`bird` provides the state of routed physical networks."""
        self._host = host
        self._bird = bird
        self._chassis = chassis
        self._networks = DeclaredNetworks(client, layout.next_hops, self._set_networks)
        self._daemons = {
            OVS_VSWITCHD: detector_of(chassis.vswitchd_spec),
            OVN_CONTROLLER: detector_of(chassis.controller_spec),
        }
        self.token = secrets.randbits(32)
        frames_per_s = chassis.cluster.gateways.arp_frames_per_s
        self.uplinks = {
            name: UplinkProbes(name, host.bridge(name), partial(chassis.bonds.link, name), frames_per_s, self.token)
            for name in host.uplinks
        }
        self._woken = asyncio.Event()
        self.peers = Peers(chassis, layout, self._woken.set)
        self.connected: dict[str, bool | None] = {}
        """Physical network -> whether this gateway reaches it."""
        self.blocked: dict[str, bool] = {}
        """Physical network -> `IpProber.is_blocked`."""
        self.link_addresses: tuple[str, ...] = ()
        self.ip_targets: Mapping[str, Mapping[str, IpTargets]] = {}
        """Physical network -> the paths to probe with IP packets."""
        self._ip_paths: dict[str, Mapping[str, IpPath]] = {}
        self._ip_news: dict[str, IpNews] = {}
        self._loss = LossReport()
        self._found: dict[tuple[str, str], CheckResult] = {}
        """(physical network, or "" for the host; measurement) -> result."""
        self._macs: dict[str, str] = {}
        """Measurement -> the next hop's MAC address, as last reported."""
        self._vswitchd_alive_s = 0.0
        """When the last request that ovs-vswitchd answered was sent (monotonic)."""
        self._probe_missed = asyncio.Event()

    def report(self) -> GatewayHealthReport:
        """Return the results for the host report."""
        physnets: dict[str, dict[str, CheckResult]] = {physnet: {} for physnet in sorted(self._host.physnets)}
        host: dict[str, CheckResult] = {}
        for (physnet, what), finding in sorted(self._found.items()):
            results = physnets.setdefault(physnet, {}) if physnet else host
            results[what] = finding
        upstream = {
            hop.network: mac
            for uplink in self.uplinks.values()
            for name, hop in uplink.hops.items()
            if (mac := self._macs.get(name)) and hop.is_upstream and ":" not in hop.address
        }
        hops = (hop for uplink in self.uplinks.values() for hop in uplink.prober.hops.values())
        shared = {hop.name: f"{hop.mac} and {hop.rival_mac}" for hop in hops if hop.is_shared}
        ip_paths = {name: result for results in self._ip_paths.values() for name, result in results.items()}
        return GatewayHealthReport(
            host=host,
            physnets=physnets,
            next_hops=upstream,
            shared_next_hops=shared,
            loss=self._loss,
            ip_paths=ip_paths,
        )

    def note_ip_paths(self, physnet: str, results: Mapping[str, IpPath], news: IpNews) -> None:
        """Store the results of the IP probes, for the report and for the other gateways."""
        self._ip_paths[physnet] = results
        self._ip_news[physnet] = news

    def note_mapped_bridge(self, physnet: str, result: CheckResult | None) -> None:
        """Store the check of another system's bridge; None if no router needs it."""
        if result is not None:
            self._note(physnet, BRIDGE, result)
        elif self._found.pop((physnet, BRIDGE), None) is not None:
            self._chassis.news.set()

    def mac_of(self, physnet: str, next_hop: str) -> str:
        """Return the MAC address of a next hop, or "" while it does not respond, even if it is not down yet."""
        is_doubtful = self._found.get((physnet, next_hop), CheckResult()).missed_probes
        return "" if is_doubtful else self._macs.get(next_hop, "")

    def upstreams(self) -> list[Upstream]:
        """Return the current IPv4 upstream routers of the external networks."""
        return [
            Upstream(
                physnet=physnet,
                vlan=hop.vlan,
                address=hop.address,
                cidr=hop.cidr,
                mac=self._macs.get(name, ""),
            )
            for physnet, uplink in self.uplinks.items()
            for name, hop in uplink.hops.items()
            if hop.is_upstream and ":" not in hop.address
        ]

    def conflict_budget(self) -> dict[str, float]:
        """Return the frames per second that are left for address conflict probes on each physical network."""
        return {name: each.spare_frames_per_s for name, each in self.uplinks.items()}

    async def run(self) -> None:
        """Run the checks until cancelled."""
        await wait_event(self._chassis.settled, SETTLE_S)
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._watch_uplinks())
                group.create_task(self.peers.run())
                group.create_task(self._networks.run())
                group.create_task(self._watch_vswitchd_loop())
                for name in self._daemons:
                    group.create_task(self._watch_daemon(name))
        finally:
            for probes in self.uplinks.values():
                probes.close()

    def _note(self, physnet: str, what: str, finding: CheckResult) -> None:
        """Store a result, and report it immediately if its state or evidence changed."""
        before = self._found.get((physnet, what), CheckResult())
        if (physnet, what) in self._found and replace(before, since_s=0.0) == finding:
            return
        since_s = before.since_s if before.state is finding.state and before.since_s else time.time()
        self._found[physnet, what] = replace(finding, since_s=since_s)
        fields = {"physnet": physnet, "what": what, "state": finding.state.value, "evidence": finding.evidence}
        if (before.state, before.evidence) != (finding.state, finding.evidence):
            _log.info(HEALTH_CHANGED, extra=fields)
        if what == OVN_CONTROLLER:
            self._chassis.forwarding.observe(is_controller_bad=finding.state is State.BAD or finding == STARTING)
        self._chassis.news.set()

    # Uplinks and next hops.

    async def _watch_uplinks(self) -> None:
        last_s = rated_s = time.monotonic()
        while True:
            self._woken.clear()
            is_late, last_s = time.monotonic() - last_s > LATE_S, time.monotonic()
            self._check_uplinks(is_late=is_late)
            self._note("", FLOWS, self._chassis.flows.for_placement())
            self._note_macs()
            if last_s - rated_s >= 1:
                rated_s = last_s
                self._note_loss(last_s)
            self._tell_peers()
            pause_s = min((each.prober.pause_s for each in self.uplinks.values()), default=TICK_S)
            # Without jitter, one gateway could always be just ahead of another at a policer.
            await wait_event(self._woken, pause_s * random.uniform(1, 1.05))

    def _check_uplinks(self, *, is_late: bool) -> None:
        messages = self.peers.messages
        for physnet, interface in self._host.uplinks.items():
            uplink = self.uplinks[physnet]
            # If this process was delayed, a missing reply proves nothing. The same holds while the startup gate
            # holds a new ovs-vswitchd, which forwards nothing.
            is_void = is_late or (uplink.prober.has_suspect and self._chassis.held is not False)
            is_void |= uplink.prober.has_suspect and self._chassis.bonds.is_switching(physnet)
            hops = uplink.tick(messages, None if is_void else self._vswitchd_alive_s)
            self._note_physnet(physnet, interface, {UPLINK: self._chassis.bonds.carrier(physnet), **hops})
            if uplink.prober.has_suspect:
                self._probe_missed.set()
        if self._bird is not None:
            for physnet in self._host.routed:
                self._note_physnet(physnet, self._host.bridge(physnet), {UPLINK: self._bird.finding})

    def _note_physnet(self, physnet: str, port: str, found: dict[str, CheckResult]) -> None:
        found[BRIDGE] = bridge_port(self._chassis.replica, self._host, physnet, port)
        probes = self.uplinks.get(physnet)
        has_unanswered = any(result.unanswered_probes for result in found.values())
        elsewhere = probes.prober.answering_others() if probes and has_unanswered else ()
        self.connected[physnet] = is_connected(found, elsewhere)
        for name, finding in found.items():
            self._note(physnet, name, finding)

    def _note_loss(self, now_s: float) -> None:
        tunnels, hosts = self.peers.sampler.report(now_s)
        uplinks = {physnet: each.loss(now_s) for physnet, each in self.uplinks.items() if each.prober.sentinel}
        self._loss = LossReport(tunnels=tunnels, hosts=hosts, uplinks=uplinks)

    def _tell_peers(self) -> None:
        forwarding = self._chassis.forwarding
        has_flows = self._found["", FLOWS].state is not State.BAD
        is_ready = has_flows and can_take_over(forwarding.seen, forwarding.decision)
        down = (peer for peer, is_up in (forwarding.seen.sessions or {}).items() if not is_up)
        message = Message(
            token=self.token,
            macs={physnet: each.own_mac for physnet, each in self.uplinks.items()},
            link_addresses=self.link_addresses,
            probes={physnet: each.prober.experience for physnet, each in self.uplinks.items() if each.own_mac},
            ip_paths=dict(self._ip_news),
            lossy_hosts=self.peers.sampler.lossy,
            request=forwarding.seen.uplinks.request,
            can_serve=tuple(physnet for physnet, is_up in self.connected.items() if is_up and is_ready),
            unreached=tuple(islice(down, MAX_UNREACHED)),
            has_failed=not has_flows or False in self.connected.values() or any(self.blocked.values()),
        )
        self.peers.tell(message)

    def _note_macs(self) -> None:
        """Store the next hops' MAC addresses, and report a change immediately."""
        macs = {name: mac for probes in self.uplinks.values() for name, mac in probes.macs().items()}
        if macs != self._macs:
            self._macs = macs
            self._chassis.news.set()

    async def _watch_vswitchd_loop(self) -> None:
        """While a next hop misses probes, check that ovs-vswitchd's main loop runs; if not, no probe can pass."""
        while True:
            await self._probe_missed.wait()
            self._probe_missed.clear()
            sent_s = time.monotonic()
            if await daemon.is_responsive(self._chassis.vswitchd_spec):
                self._vswitchd_alive_s = sent_s

    def _set_networks(self, networks: Mapping[str, Spec], routers: Sequence[Spec]) -> None:
        self._set_ip_targets(networks)
        for physnet, probes in self.uplinks.items():
            attached = {name: spec for name, spec in networks.items() if spec.get("physnet") == physnet}
            hops = hops_to_probe(attached, routers)
            probes.set_hops(hops, shared_vias(routers))
            probed = {name for where, name in self._found if where == physnet and name.startswith((NEXT_HOP, ROUTE))}
            for name in probed - hops.keys():
                del self._found[physnet, name]
                self._chassis.news.set()

    def _set_ip_targets(self, networks: Mapping[str, Spec]) -> None:
        neighbors = [neighbor.address for neighbor in self._host.bgp.neighbors] if self._host.bgp else []
        by_physnet: dict[str, dict[str, IpTargets]] = {}
        for name, path in ip_targets(networks, dict.fromkeys(self._host.routed, neighbors)).items():
            by_physnet.setdefault(path.physnet, {})[name] = path
        self.ip_targets = by_physnet

    # Daemons.

    async def _watch_daemon(self, name: str) -> None:
        working = self._daemons[name]
        if name == OVN_CONTROLLER:
            await self._wait_for_controller()
        while True:
            with task_health.step(f"the check of {name}"):
                finding = await working.check()
            if name == OVN_CONTROLLER:
                finding = self._fail_if_repeated(finding)
            self._note("", name, finding)
            await asyncio.sleep(DAEMON_POLL_S)

    async def _wait_for_controller(self) -> None:
        """Keep a slow boot from counting as a failure, which would start a hold-down."""
        async for _ in async_attempts(START_S, DAEMON_POLL_S):
            if self._chassis.held is False or daemon.find(self._chassis.controller_spec) is not None:
                return
            self._note("", OVN_CONTROLLER, STARTING)

    def _fail_if_repeated(self, finding: CheckResult) -> CheckResult:
        spec = self._chassis.controller_spec
        kills = repairs.attempts_since(spec.if_hung, spec, time.monotonic() - REPEATED_S)
        if finding.state is State.OK and kills > 1:
            return CheckResult(State.BAD, f"hung {kills} times within {REPEATED_S:.0f} s")
        return finding
