"""Gateways, compute hosts, routers and the active controller, on a virtual clock.

Every decision is made by the real functions: `plan.gateways.decision` for the controller, and
`plan.gateway_host.forwarding.decision` for each agent. The network, BFD, ovn-controller and the sequence of a planned
move are models, so the lab tests remain the proof with packets. The clock jumps ahead while nothing is happening.
"""

import heapq
import itertools
import math
import random
from collections import defaultdict
from dataclasses import dataclass, field, fields, replace
from functools import partial

from tests.core.gateways.control_room import (
    NEXT_HOP,
    PUBLIC,
    RUNNING,
    cluster_of,
    declared_router,
    foreign_port,
    gateway_list,
    with_edits,
)
from tests.core.gateways.simulated_agent import Agent

from ovenbird.controller.gateways import planned_move
from ovenbird.model.cluster import GatewaySettings
from ovenbird.model.reports.facts import CONNECTED, BfdReport, DaemonReport, HostFacts, SouthboundReport
from ovenbird.model.reports.heartbeat import HEARTBEAT_S, HEARTBEAT_STALE_S
from ovenbird.model.reports.sections import TunnelFault, TunnelsReport
from ovenbird.plan.chassis.southbound_path import Path
from ovenbird.plan.gateway_host.announcing.schedule import Announcement
from ovenbird.plan.gateway_host.forwarding.decision import Tunnels
from ovenbird.plan.gateway_host.forwarding.planned_move import Requests
from ovenbird.plan.gateways import decision
from ovenbird.plan.gateways.order import waiting_moves
from ovenbird.plan.gateways.ports import read_ports
from ovenbird.plan.gateways.requirements import OVN_CONTROLLER
from ovenbird.plan.gateways.snapshot import Report, Request, Snapshot
from ovenbird.plan.gateways.values import Cause
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.objects.rows import Placement

STEP_S = 0.05
IDLE_S = 1.0
"""The longest jump of the clock, and the longest time between two decisions of the controller."""
COMPUTES = ("n1", "n2")
FOREIGN = "foreign"


@dataclass(frozen=True)
class Router:
    workloads: tuple = COMPUTES
    """The hosts that send through it."""
    kind: str = "delayed"
    """The failback policy of a declared router, or `FOREIGN`."""


@dataclass(frozen=True)
class Faults:
    """The conditions of the site. Losses are probabilities, by host."""

    underlay: dict = field(default_factory=dict)
    uplink: dict = field(default_factory=dict)
    large_inbound: dict = field(default_factory=dict)
    ip_out: dict = field(default_factory=dict)
    ip_in: dict = field(default_factory=dict)
    """The loss of IP packets only, as behind a filter or with BGP. No probe but the IP probes notices it."""
    icmp_per_s: float = math.inf
    """The rate at which the target of the IP probes replies."""
    blocked_routers: tuple = ()
    """Those whose address the upstream blocks."""
    is_idle: bool = False
    """Whether no packets arrive but the replies to probes."""
    under_load: float = 0
    """The loss of whichever uplink carries a router."""
    no_carrier: tuple = ()
    dead_hops: tuple = ()
    """Pairs of a gateway and a next hop."""
    cuts: tuple = ()
    """Pairs of a sender and a receiver."""
    off: tuple = ()
    no_agent: tuple = ()
    no_ovn_controller: tuple = ()
    no_centrals: bool = False
    no_reports: bool = False
    """Whether the controller runs, but hears no host."""
    no_management: tuple = ()
    """The hosts that cannot reach the central hosts."""
    no_sb: tuple = ()
    """The hosts that cannot reach SB, but still send their heartbeats."""
    not_joined: tuple = ()
    """The hosts that have not joined again after the central hosts were restored."""
    majority_age_s: float = 0
    arp_per_s: float = math.inf
    arp_loss: float = 0
    arp_delay_s: float = 0
    report_delay_s: dict = field(default_factory=dict)

    @property
    def is_filtered(self):
        return bool(self.ip_out or self.ip_in)

    @property
    def affect_ip(self):
        return bool(self.ip_out or self.ip_in or self.icmp_per_s < math.inf or self.blocked_routers)

    @property
    def are_random(self):
        is_arp_random = self.arp_loss or self.arp_per_s < math.inf
        is_ip_random = any(0 < loss < 1 for loss in (*self.ip_out.values(), *self.ip_in.values()))
        is_probing_random = is_arp_random or is_ip_random or 0 < self.icmp_per_s < math.inf
        return bool(self.underlay or self.uplink or self.large_inbound or self.under_load or is_probing_random)


@dataclass(frozen=True)
class Southbound:
    """The HA chassis groups, as ovn-northd derives them from NB."""

    orders: dict = field(default_factory=dict)
    is_watched: bool = False
    """Whether a group keeps BFD running between all gateways."""
    nb_cfg: int = 0


@dataclass
class Session:
    """One end of a BFD session at 200 ms x 3."""

    state: str = "down"
    send_s: float = 0
    expires_s: float = 0
    flaps: int = 0

    def enter(self, state):
        self.flaps += (self.state == "up") != (state == "up")
        self.state = state

    def receive(self, remote, now_s):
        if self.state == "init" and remote != "down":
            self.enter("up")
        else:
            changes = {("down", "down"): "init", ("down", "init"): "up", ("up", "down"): "down"}
            self.enter(changes.get((self.state, remote), self.state))
        self.expires_s = now_s + (0.61 if self.state == remote == "up" else 3)
        if self.state == "up":
            self.send_s = min(self.send_s, now_s + 0.19)


@dataclass
class Chassis:
    """What a host's ovn-controller has installed. It stays in effect while ovn-controller is paused or down."""

    name: str
    sb: Southbound = field(default_factory=Southbound)
    sessions: dict = field(default_factory=dict)
    serving: frozenset = frozenset()

    @property
    def bfd(self):
        return {peer: session.state == "up" for peer, session in self.sessions.items()}

    def recompute(self, sb, routers, gateways):
        """Enable BFD and claim routers by ovn-controller's rules."""
        peers = set(gateways if sb.is_watched and self.name in gateways else ())
        for name, order in sb.orders.items():
            if self.name in order:
                peers.update(order, routers[name].workloads)
            elif self.name in routers[name].workloads:
                peers.update(order)
        self.sb = sb
        self.sessions = {peer: self.sessions.get(peer) or Session() for peer in sorted(peers - {self.name})}
        up = {peer for peer, is_up in self.bfd.items() if is_up}
        serving = set()
        for name, order in sb.orders.items():
            first = next((gateway for gateway in order if gateway in up or gateway == self.name), None)
            is_connected = len(order) == 1 or not up.isdisjoint((*order, *routers[name].workloads))
            if first == self.name and is_connected:
                serving.add(name)
        self.serving = frozenset(serving)

    def gateway_for(self, router):
        """Return the gateway to which this host sends a router's traffic."""
        if router in self.serving:
            return self.name
        bfd = self.bfd
        return next((gateway for gateway in self.sb.orders.get(router, ()) if bfd.get(gateway)), None)


class Handover:
    """The steps of `controller.gateways.planned_move`. `steps` yields whenever the controller has to wait."""

    def __init__(self, site, moves):
        self.site = site
        self.moves = moves
        self.number = next(site.numbers)
        self.taking = {move.after for move in moves}
        statuses = site.state.readiness.statuses
        self.losing = {move.before for move in moves if statuses[move.before].healthy} - self.taking
        self.senders = {host for move in moves for host in site.routers[move.router].workloads}
        self.senders = (self.senders - self.taking - self.losing - set(site.faults.off)) & site.reporting()
        self.is_written = self.asks_for_silence = self.is_cut_short = False
        self.sessions = {}
        """Those of each paused sender, when it was paused."""
        self.steps = self._run()

    def requests(self, host):
        if not self.site.reaches_centrals(host):
            return Requests()
        own = self.number if host in self.losing | self.senders else 0
        lost = [self.site.addresses[move.router].mac for move in self.moves if move.before == host]
        silence = frozenset(lost if own and self.asks_for_silence else ())
        senders = self.number if self.senders and not own else 0
        return Requests(own=own, silence=silence, senders=senders, renewals=int(self.site.now_s / planned_move.RENEW_S))

    def _run(self):
        site = self.site
        asked = self.losing | self.senders
        yield from self._wait(planned_move.PAUSE_TIMEOUT_S, lambda: all(map(site.is_paused, asked)))
        self.sessions = {host: site.chassis[host].bfd for host in self.senders}
        site.write_nb(raises_nb_cfg=False)
        self.is_written = True
        yield from self._wait(
            planned_move.CLAIM_TIMEOUT_S, lambda: all(site.claims[move.router] == move.after for move in self.moves)
        )
        released, self.senders = self.senders, set()
        site.note_change()
        yield from self._wait(planned_move.SWITCH_TIMEOUT_S, lambda: all(map(site.confirms, released)))
        self.asks_for_silence = True
        yield from self._wait(planned_move.IN_FLIGHT_S, lambda: False)

    def _wait(self, timeout_s, is_done):
        until_s = self.site.now_s + timeout_s
        while self.site.now_s < until_s and not (is_done() or self.is_cut_short):
            yield True


@dataclass(frozen=True)
class Sample:
    """What the workloads have experienced until a moment, by router."""

    at_s: float
    lasted_s: float
    delivered: dict
    answering: dict


class SimulatedGateways:
    def __init__(self, seed, *, gateways=2, hops=1, routers=None, move_on_loss=True):
        self.random = random.Random(seed)
        self.ip_random = random.Random(seed)
        self.numbers = itertools.count(1)
        self.now_s = 0.0
        self.faults = Faults()
        self.gateways = tuple(f"g{number + 1}" for number in range(gateways))
        self.routers = routers or {"r": Router()}
        self.hops = [*(f"next hop of other{number:02}" for number in range(hops - 1)), NEXT_HOP]
        self.addresses = {name: Announcement("ln", "ext", 0, f"mac of {name}", name) for name in self.routers}
        computes = [host for host in COMPUTES if self.has_workloads(host)]
        self.chassis = {name: Chassis(name) for name in (*self.gateways, *computes)}
        self.agents = {}
        self.booting = set(self.gateways)

        # The databases.
        self.cluster = replace(cluster_of(self.gateways, computes), gateways=GatewaySettings(move_on_loss=move_on_loss))
        declared = [name for name, router in self.routers.items() if router.kind != FOREIGN]
        self.inventory = Inventory(
            [PUBLIC, *(declared_router(name, failback=self.routers[name].kind) for name in declared)]
        )
        foreign = [name for name in self.routers if name not in declared]
        lists = {name: foreign_port(name, gateway_list(name, self.gateways)) for name in foreign}
        self.ports = read_ports(self.inventory, lists, manages_foreign=True)
        self.nb = Placement()
        self.sb = Southbound()
        self.last_seen = dict.fromkeys(self.gateways, self.sb)
        """Gateway -> what its relay and its agent have of SB."""
        self.claims = dict.fromkeys(self.routers)
        self.reports = {}
        """Host -> its last report, and when that arrived."""
        self.drained = frozenset()
        self.requests = {}
        self.overrides = {}

        # The active controller.
        self.state = None
        self.handover = None
        self.decide = decision.decide

        # What tests examine.
        self.promotions = []
        """The time, and each change of a router's first gateway."""
        self.arp_s = defaultdict(list)
        self.fields_set = None
        """If it is a set, the snapshot fields that have had a value are added to it."""

        self._queue = []
        self._sent = {}
        self._report_due_s = {}
        self._arp_tokens = self._icmp_tokens = 5.0
        self._changed_s = self._decided_s = self._outage_ended_s = 0.0
        self._is_stale = self._has_news = True
        self._experience = None
        self.run(12)
        assert all(self.answering(name) == {self.sb.orders[name][0]} for name in self.routers)
        assert self.promotions == []

    # What an operator does.

    def drain(self, *gateways):
        """Drain exactly these gateways."""
        self.drained = frozenset(gateways)
        self._has_news = True

    def move(self, router, gateway):
        self.requests = {**self.requests, router: Request(gateway=gateway, cause=Cause.MOVE, number=next(self.numbers))}
        self._has_news = True

    def force(self, *routers):
        self.overrides = self.overrides | dict.fromkeys(routers, self.sb.nb_cfg)
        self._has_news = True

    def change_controller(self):
        self.state = self.handover = None
        self.note_change()

    # The network.

    def draw(self, chance, count=1):
        if chance in (0, 1):
            return count if chance else 0
        return sum(self.random.random() < chance for _ in range(count))

    def later(self, delay_s, action):
        heapq.heappush(self._queue, (self.now_s + delay_s, next(self.numbers), action))

    def wire(self, sender, receiver):
        faults = self.faults
        if sender in faults.off or receiver in faults.off or (sender, receiver) in faults.cuts:
            return 0
        if sender == receiver or not faults.underlay:
            return 1
        return (1 - faults.underlay.get(sender, 0)) * (1 - faults.underlay.get(receiver, 0))

    def tunnels_of(self, host):
        if host in self.agents:
            return self.agents[host].decision.tunnels
        return Tunnels.CLOSED if host in self.booting else Tunnels.OPEN

    def tunnel(self, sender, receiver):
        """Return the chance that a packet arrives."""
        ends = self.tunnels_of(sender), self.tunnels_of(receiver)
        is_gated = Tunnels.GATEWAYS_ONLY in ends and (sender in COMPUTES or receiver in COMPUTES)
        if is_gated or Tunnels.CLOSED in ends or ends[0] is Tunnels.RECEIVE_ONLY:
            return 0
        return self.wire(sender, receiver)

    def uplink(self, gateway):
        """Return the chance that a frame passes a gateway's uplink."""
        faults = self.faults
        if gateway in faults.no_carrier or gateway in faults.off:
            return 0
        return 1 - max(faults.uplink.get(gateway, 0), faults.under_load if self.chassis[gateway].serving else 0)

    def reaches(self, gateway, hop):
        return self.uplink(gateway) > 0 and (gateway, hop) not in self.faults.dead_hops

    def answers_arp(self, gateway, hop):
        if not (self.reaches(gateway, hop) and self.draw(self.uplink(gateway) * (1 - self.faults.arp_loss))):
            return False
        if self.faults.arp_per_s == math.inf:
            return True
        if self._arp_tokens < 1:
            return False
        self._arp_tokens -= 1
        return True

    def ping(self, sender, router):
        """Send an IP probe from a router's address, and return whether its reply arrives."""
        faults = self.faults
        if router in faults.blocked_routers or not self.reaches(sender, NEXT_HOP):
            return False
        if self.ip_random.random() >= math.sqrt(self.uplink(sender)) * (1 - faults.ip_out.get(sender, 0)):
            return False
        if faults.icmp_per_s < math.inf:
            if self._icmp_tokens < 1 or not faults.icmp_per_s:
                return False
            self._icmp_tokens -= 1
        return self.ip_random.random() < math.sqrt(self.uplink(sender)) * (1 - faults.ip_in.get(sender, 0))

    # The hosts.

    def has_workloads(self, host):
        return any(host in router.workloads for router in self.routers.values())

    def reaches_centrals(self, host):
        is_cut = self.faults.no_centrals or self.faults.no_reports or host in self.faults.no_management
        return not (is_cut or host in self.faults.off or host in self.faults.not_joined)

    def reaches_sb(self, host):
        return self.reaches_centrals(host) and host not in self.faults.no_sb

    def reporting(self):
        return {host for host, (_, at_s) in self.reports.items() if self.now_s - at_s <= HEARTBEAT_STALE_S}

    def has_sb(self, host):
        """Whether a host's ovn-controller runs, and is connected to SB or to a copy."""
        uses_copy = host in self.agents and self.agents[host].path is Path.COPY
        return host not in self.faults.no_ovn_controller and (uses_copy or self.reaches_sb(host))

    def is_paused(self, host):
        if host in COMPUTES:
            if self.handover is None or host not in self.handover.senders or not self.reaches_centrals(host):
                return False
            now = self.chassis[host].bfd
            return all(now.get(peer) for peer, was_up in self.handover.sessions.get(host, {}).items() if was_up)
        return host in self.agents and bool(self.agents[host].decision.pause)

    def confirms(self, host):
        return self.chassis[host].sb.nb_cfg >= self.sb.nb_cfg

    # What the workloads experience.

    def forwarding(self, router):
        """Return the gateways whose flows and bridge rules pass a router's traffic."""
        gateways = set()
        for name in self.gateways:
            rules = self.agents[name].decision.rules if name in self.agents else None
            is_muted = rules is not None and (rules.is_blocked or self.addresses[router] in rules.muted)
            if router in self.chassis[name].serving and not is_muted:
                gateways.add(name)
        return gateways

    def answering(self, router):
        """Return the gateways that answer ARP for a router on the external network."""
        return {gateway for gateway in self.forwarding(router) if self.uplink(gateway)}

    def senders(self, router):
        return [host for host in self.routers[router].workloads if host not in self.faults.off]

    def quality(self, gateway, host):
        """Return the share of a host's full-size round trips that a gateway could deliver."""
        if not self.reaches(gateway, NEXT_HOP):
            return 0
        outside = self.uplink(gateway) * (1 - self.faults.large_inbound.get(gateway, 0))
        outside *= (1 - self.faults.ip_out.get(gateway, 0)) * (1 - self.faults.ip_in.get(gateway, 0))
        return outside * self.wire(host, gateway) * self.wire(gateway, host)

    def could_deliver(self, router, gateway):
        senders = self.senders(router)
        return sum(self.quality(gateway, host) for host in senders) / len(senders) if senders else 1

    def delivered(self, router, senders=None):
        """Return the share of a router's traffic that arrives, from all its hosts or from these."""
        senders, forwarding = self.senders(router) if senders is None else senders, self.forwarding(router)
        total = 0
        for host in senders:
            gateway = self.chassis[host].gateway_for(router)
            if gateway in forwarding and (gateway == host or self.tunnel(host, gateway) * self.tunnel(gateway, host)):
                total += self.quality(gateway, host)
        return total / len(senders) if senders else 1

    # The clock.

    def note_change(self):
        self._changed_s = self.now_s
        self._is_stale = True

    def note_snapshot(self, snapshot):
        if self.fields_set is None:
            return
        for entry in fields(snapshot):
            value = getattr(snapshot, entry.name)
            if isinstance(snapshot, Snapshot):
                is_set = bool(value() if callable(value) else value)
            else:
                is_set = value != getattr(type(snapshot)(), entry.name)
            if is_set:
                self.fields_set.add((type(snapshot), entry.name))

    def run(self, seconds, faults=None):
        """Run under these faults, or the same as before. Return a sample for each step."""
        self.faults = faults or self.faults
        self._start_and_stop_hosts()
        self.note_change()
        until_s = self.now_s + seconds - STEP_S / 2
        samples = []
        while self.now_s < until_s:
            step_s = max(STEP_S, min(self._next_step_s(), until_s - self.now_s))
            self._step(step_s)
            samples.append(Sample(self.now_s, step_s, *self._experience))
        return samples

    def _next_step_s(self):
        quiet_s = self.now_s - self._changed_s
        is_moving = self.handover is not None or self._has_news
        if quiet_s < 0.2 or is_moving or self.faults.are_random or not self._has_bfd_converged():
            return STEP_S
        if any(agent.is_busy for agent in self.agents.values()):
            return STEP_S
        if self.faults.affect_ip:
            return min(0.2, quiet_s)
        return min(IDLE_S, quiet_s)

    def _has_bfd_converged(self):
        for host, chassis in self.chassis.items():
            for peer, session in chassis.sessions.items():
                works = host in self.chassis[peer].sessions and self.tunnel(host, peer) and self.tunnel(peer, host)
                if bool(works) != (session.state == "up"):
                    return False
        return True

    def _step(self, step_s):
        self.now_s += step_s
        self._arp_tokens = min(5, self._arp_tokens + self.faults.arp_per_s * step_s)
        self._icmp_tokens = min(5, self._icmp_tokens + self.faults.icmp_per_s * step_s)
        while self._queue and self._queue[0][0] <= self.now_s:
            heapq.heappop(self._queue)[2]()
        self.last_seen |= {name: self.sb for name in self.gateways if self.reaches_sb(name)}
        self._run_bfd(skipped_s=step_s - STEP_S)
        for name in self.random.sample(list(self.agents), len(self.agents)):
            self.agents[name].step()
        assert any(self.tunnels_of(name) is not Tunnels.RECEIVE_ONLY for name in self.gateways), "all have yielded"
        self._send_reports()
        self._run_controller()
        if self._is_stale:
            self._is_stale = False
            self._run_ovn_controllers()
            delivered = {name: self.delivered(name) for name in self.routers}
            self._experience = delivered, {name: self.answering(name) for name in self.routers}

    def _start_and_stop_hosts(self):
        for name in self.faults.off:
            self.chassis[name] = Chassis(name, sb=Southbound(nb_cfg=self.chassis[name].sb.nb_cfg))
        for name in self.gateways:
            if name in self.faults.off:
                self.booting.add(name)
            if name in self.faults.off or name in self.faults.no_agent:
                self.agents.pop(name, None)
            elif name not in self.agents:
                self.agents[name] = Agent(self, name, is_booting=name in self.booting)
                self.booting.discard(name)

    def _run_bfd(self, skipped_s):
        now_s = self.now_s
        for chassis in self.chassis.values():
            for session in chassis.sessions.values():
                session.send_s += skipped_s
                session.expires_s += skipped_s
        for host, chassis in self.chassis.items():
            for peer, session in chassis.sessions.items():
                if now_s >= session.expires_s and session.state != "down":
                    session.enter("down")
                    self.note_change()
                if now_s < session.send_s:
                    continue
                session.send_s = now_s + (0.2 if session.state == "up" else 1) * self.random.uniform(0.6, 0.99)
                remote = self.chassis[peer].sessions.get(host)
                if remote is not None and self.draw(self.tunnel(host, peer)):
                    before = remote.state
                    remote.receive(session.state, now_s)
                    if remote.state != before:
                        self.note_change()

    def _run_ovn_controllers(self):
        claimants = defaultdict(list)
        for name, chassis in self.chassis.items():
            if not self.has_sb(name) or self.is_paused(name):
                continue
            agent = self.agents.get(name)
            uses_copy = agent is not None and agent.path is Path.COPY
            before = chassis.serving, chassis.sessions.keys()
            self._has_news |= not (uses_copy or self.confirms(name))
            chassis.recompute(self._copy_of_sb(agent) if uses_copy else self.sb, self.routers, self.gateways)
            if (chassis.serving, chassis.sessions.keys()) != before:
                self._changed_s = self.now_s
            if not uses_copy:
                for router in self.routers:
                    if router in chassis.serving:
                        claimants[router].append(name)
                    elif self.claims[router] == name:
                        self._claim(router, None)
        for router, names in claimants.items():
            self._claim(router, self.random.choice(names))

    def _claim(self, router, gateway):
        if self.claims[router] != gateway:
            self.claims = {**self.claims, router: gateway}
            self._has_news = True

    def _copy_of_sb(self, agent):
        """Return a gateway's local copy, which omits a peer that has failed."""
        orders, copied = {}, self.last_seen[agent.name]
        for router, order in copied.orders.items():
            orders[router] = tuple(gateway for gateway in order if gateway != agent.decision.failed_peer) or order
        return replace(copied, orders=orders, nb_cfg=self.chassis[agent.name].sb.nb_cfg)

    def _send_reports(self):
        for host, chassis in self.chassis.items():
            if not self.reaches_centrals(host) or host in self.faults.no_agent:
                continue
            agent = self.agents.get(host)
            content = [chassis.bfd, self.has_sb(host)]
            if agent is not None:
                content += [agent.checks, agent.loss, agent.state.seen.startup is None, agent.decision.failed_peer]
                content += [agent.ip_prober.results, agent.decision.is_isolated, agent.path]
            sent, sent_s = self._sent.get(host, (None, 0))
            if content != sent or self.now_s - sent_s >= HEARTBEAT_S:
                self._sent[host] = content, self.now_s
                # A report never overtakes an earlier one.
                due_s = max(
                    self.now_s + self.faults.report_delay_s.get(host, 0), self._report_due_s.get(host, 0) + 1e-6
                )
                self._report_due_s[host] = due_s
                self.later(due_s - self.now_s, partial(self._store, host, self._facts_of(host)))
                if content != sent:
                    self._changed_s = self.now_s

    def _facts_of(self, host):
        bfd = tuple(
            BfdReport(chassis=peer, state=end.state, flaps=end.flaps)
            for peer, end in self.chassis[host].sessions.items()
        )
        # Tunnel probes also cover the hosts with which there is no BFD session.
        unreached = tuple(peer for peer in self.chassis if not self.wire(host, peer) * self.wire(peer, host))
        faults = tuple(TunnelFault(peer=peer) for peer in unreached)
        tunnels = TunnelsReport(answers=True, faults=faults, silent=unreached)
        controller = CONNECTED if self.has_sb(host) else "not connected"
        facts = HostFacts(bfd=bfd, tunnels=tunnels, daemons=RUNNING, controller=controller, held=False)
        if host in self.faults.no_ovn_controller:
            daemons = {**RUNNING, OVN_CONTROLLER: DaemonReport(pid=0, alive=False)}
            facts = replace(facts, daemons=daemons, controller="unknown")
        if agent := self.agents.get(host):
            southbound = SouthboundReport(path=agent.path.value, failed_peer=agent.decision.failed_peer)
            facts = replace(
                facts, fitness=agent.report, held=agent.state.seen.startup is not None, southbound=southbound
            )
            facts = replace(facts, is_isolated=agent.decision.is_isolated)
        return facts

    def _store(self, host, facts):
        self._has_news |= host not in self.reports or self.reports[host][0] != facts
        self.reports[host] = facts, self.now_s

    # The controller's loop: it reads a snapshot, decides, and writes the result.

    def _run_controller(self):
        if self.faults.no_centrals:
            self.state = self.handover = None
            self._outage_ended_s = self.now_s
            self._has_news = False
            return
        if self.handover is not None:
            if not next(self.handover.steps, False):
                self.handover = None
                self.note_change()
            elif not self.handover.is_written:
                return
        if self.state is None:
            watched = frozenset(map(frozenset, itertools.combinations(self.nb.watched.get("ext", ()), 2)))
            self.state = decision.take_over(decision.State(), self.nb, watched, self.now_s)
        elif not self._has_news and self.now_s - self._decided_s < min(IDLE_S, 4 * self.state.recheck_s) - 0.01:
            return
        self._has_news = False
        self._decided_s = self.now_s
        snapshot = self._snapshot()
        self.note_snapshot(snapshot)
        self.state, decided = self.decide(self.state, snapshot, self.now_s)
        self.promotions += [(round(self.now_s, 2), promotion) for promotion in decided.promotions]
        waiting = self.state.orders.waiting
        if self.handover is not None:
            self.handover.is_cut_short |= waiting_moves.has_emergency(self.state.orders, decided.promotions)
        orders, moves = waiting_moves.begin_batch(self.state.orders, held=waiting if self.handover else ())
        self.state = replace(self.state, orders=orders)
        if moves:
            self.handover = Handover(self, moves)
        else:
            self.write_nb(raises_nb_cfg=decided.needs_confirmation)

    def _snapshot(self):
        reports = {}
        for host, (facts, at_s) in self.reports.items():
            age_s = self.now_s - at_s
            is_explained = at_s < self._outage_ended_s and self.now_s - self._outage_ended_s < HEARTBEAT_STALE_S
            heartbeat_age_s = None if is_explained else age_s
            reports[host] = Report(
                facts=facts, boot_id="boot", physnets=frozenset({"ext"}), age_s=age_s, heartbeat_age_s=heartbeat_age_s
            )
        registered = frozenset(self.chassis).difference(self.faults.not_joined)
        return Snapshot(
            cluster=self.cluster,
            ports=self.ports,
            drained=self.drained,
            requests=self.requests,
            reports=reports,
            majority_age_s=self.faults.majority_age_s,
            registered=registered,
            nb_cfg=self.sb.nb_cfg,
            overrides=self.overrides,
            confirms={host: self.confirms(host) for host in registered},
            confirmed={host: self.chassis[host].sb.nb_cfg for host in registered},
            not_rejoined=frozenset(self.faults.not_joined),
            active=self.claims,
            senders=lambda: {name: frozenset(router.workloads) for name, router in self.routers.items()},
            bound=lambda: {f"{name} on {host}": host for name in self.routers for host in self.routers[name].workloads},
        )

    def write_nb(self, *, raises_nb_cfg):
        orders = self.state.orders
        raises_nb_cfg |= orders.is_unwritten
        self.state = replace(self.state, orders=waiting_moves.after_write(orders, (), self.now_s))
        kept = {name: self.nb.routers[name] for name in waiting_moves.waiting_routers(orders)}
        self.nb = replace(orders.placement, routers={**orders.placement.routers, **kept})
        if edits := list(waiting_moves.due_edits(orders)):
            foreign = {name: with_edits(port, edits) for name, port in self.ports.foreign.items()}
            self.ports = replace(self.ports, foreign=foreign)
            self.state = replace(self.state, orders=waiting_moves.after_write(orders, edits, self.now_s))
            self._has_news = True
        groups = {name: tuple(gateway for gateway, _ in members) for name, members in self.nb.routers.items()}
        groups |= {name: port.gateways.order for name, port in self.ports.foreign.items()}
        sb = Southbound(orders=groups, is_watched=bool(self.nb.watched), nb_cfg=self.sb.nb_cfg + raises_nb_cfg)
        if sb != self.sb:
            self.sb = sb
            self.last_seen |= {name: sb for name in self.gateways if self.reaches_sb(name)}
            self.note_change()
