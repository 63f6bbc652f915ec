"""Gateways, two compute hosts and a controller with one router, on a virtual clock.

Every decision is made by the real functions. The network, BFD, OVN's choice of the active gateway and the agents'
watchers are models, so tests/lab/cluster/test_gateway_forwarding.py remains the proof with packets.
"""

import heapq
import itertools
import random
from collections import defaultdict
from dataclasses import dataclass, field, replace

from ovenbird.host.wire.arp_probe import Target
from ovenbird.host.wire.next_hops import finding_of
from ovenbird.model.reports.facts import BfdReport, CheckResult, GatewayHealthReport, HostFacts, State
from ovenbird.model.reports.loss import LossReport
from ovenbird.plan.chassis import southbound_path as sb
from ovenbird.plan.gateway_host import forwarding, peers
from ovenbird.plan.gateway_host.announcing import Announcement
from ovenbird.plan.gateway_host.forwarding import Tunnels
from ovenbird.plan.gateway_host.gate import Startup
from ovenbird.plan.gateway_host.loss import BURST, LossWindow, TunnelSampler
from ovenbird.plan.gateway_host.probing import DOUBT_MISSES, Prober, Subject
from ovenbird.plan.gateway_host.yielding import Duty, Uplinks
from ovenbird.plan.gateways import failback, health, partition
from ovenbird.plan.gateways.bfd import BfdEndpoint, dead_peers
from ovenbird.plan.gateways.path_loss import Path
from ovenbird.plan.gateways.ranking import Ranking
from ovenbird.plan.gateways.readiness import GatewayFacts, ReadinessWatch

STEP_S = 0.05
COMPUTES = ("n1", "n2")
ADDRESSES = frozenset({Announcement("ln", "ext", 0, "0a:00:00:00:00:01", "192.0.2.1")})
POLICY = health.HealthPolicy()


@dataclass
class Faults:
    """The conditions of the site. Losses are probabilities, by host."""

    underlay: dict = field(default_factory=dict)
    uplink: dict = field(default_factory=dict)
    large_inbound: dict = field(default_factory=dict)
    under_load: float = 0
    """The loss of whichever uplink carries the router."""
    no_carrier: tuple = ()
    dead_hops: tuple = ()
    """Pairs of a gateway and a next hop."""
    cuts: tuple = ()
    """Pairs of a sender and a receiver."""
    off: tuple = ()
    no_agent: tuple = ()
    no_centrals: bool = False
    arp_per_s: float = 1000
    arp_loss: float = 0
    arp_delay_s: float = 0
    report_delay_s: dict = field(default_factory=dict)


@dataclass
class Session:
    """One end of a BFD session at 200 ms x 3."""

    state: str = "down"
    send_s: float = 0
    expires_s: float = 0


class Agent:
    def __init__(self, site, name, *, is_booting):
        self.site, self.name, self.started_s = site, name, site.now_s
        others = frozenset(site.gateways) - {name}
        startup = Startup(process="new", has_links=True, is_spare=True, gateways=others) if is_booting else None
        self.state = forwarding.State(seen=forwarding.Snapshot(gateways=others, known=ADDRESSES, startup=startup))
        self.decision = forwarding.Decision(tunnels=Tunnels.CLOSED if is_booting else Tunnels.OPEN)
        self.prober, self.sampler, self.inbound = Prober(10), TunnelSampler(), defaultdict(LossWindow)
        self.prober.set_subjects({hop: Subject(target=hop) for hop in site.hops})
        self.replies, self.heard, self.found = [], {}, {}
        self.loss, self.uplinks, self.path = LossReport(), Uplinks(), sb.Path.MEMBERS
        self.probe_s, self.round_s, self.told = site.now_s + site.random.random() / 2, 0, None

    @property
    def messages(self):
        return {peer: one for peer, (at_s, one) in self.heard.items() if self.site.now_s - at_s < peers.VALID_S}

    def step(self):
        now_s = self.site.now_s
        if now_s >= self.round_s:
            self.round_s, self.told = now_s + peers.ROUND_S - 0.01, None
            self.sample()
        if now_s >= self.probe_s:
            self.probe()
            self.tell()
            self.probe_s = now_s + self.prober.pause_s - 0.01 + STEP_S * (self.site.random.random() < 0.05)
            self.decide()

    def probe(self):
        site, prober = self.site, self.prober
        prober.hear([one.probes["ext"] for one in self.messages.values()])
        replies, self.replies = self.replies, []
        for probe in prober.tick(replies, site.now_s, site.now_s):
            site.arp_s[self.name].append(site.now_s)
            if site.answers_arp(self.name, probe.name):
                site.later(site.faults.arp_delay_s, lambda name=probe.name: self.replies.extend([(name, "mac")] * 2))
        self.found = {health.UPLINK: CheckResult(State.BAD if self.name in site.faults.no_carrier else State.OK)}
        for name, hop in prober.hops.items():
            one = finding_of(Target(name), prober.state_of(hop), hop.missed)
            is_doubtful = one.state is State.OK and prober.is_doubtful(hop)
            self.found[name] = replace(one, missed_probes=DOUBT_MISSES) if is_doubtful else one

    def sample(self):
        site, name, now_s = self.site, self.name, self.site.now_s
        asked = {host for one in self.messages.values() for host in one.lossy_hosts}
        for peer, count in self.sampler.due(list(site.sessions[name]), asked, now_s).items():
            chance = site.tunnel(name, peer) * site.tunnel(peer, name)
            if site.draw(chance):
                self.sampler.add(peer, count, site.draw(chance, count), now_s)
        for peer in self.messages:
            chance = site.uplink(peer) * (name not in site.faults.no_carrier)
            if site.draw(chance):
                chance *= 1 - site.faults.large_inbound.get(name, 0)
                self.inbound[peer].add(BURST, BURST - site.draw(chance, BURST), now_s)
        inbound = {peer: loss for peer, window in self.inbound.items() if (loss := window.loss(now_s))}
        self.prober.loses_frames = any(one.least for one in inbound.values())
        tunnels, hosts = self.sampler.report(now_s)
        uplinks = {"ext": replace(self.prober.loss(now_s), inbound=inbound)} if self.prober.sentinel else {}
        self.loss = LossReport(tunnels=tunnels, hosts=hosts, uplinks=uplinks)

    def tell(self):
        site, seen = self.site, self.state.seen
        can_serve = health.is_connected(self.found) and forwarding.can_take_over(seen, self.decision)
        message = peers.Message(
            probes={"ext": self.prober.experience},
            lossy_hosts=self.sampler.lossy,
            request=self.uplinks.request,
            can_serve=("ext",) if can_serve else (),
            unreached=tuple(peer for peer, is_up in (seen.sessions or {}).items() if not is_up),
        )
        for peer, agent in site.agents.items() if message != self.told else ():
            if peer != self.name and site.draw(site.tunnel(self.name, peer)):
                sent = replace(message, heard_request=self.heard[peer][1].request if peer in self.heard else 0)
                if sent != agent.heard.get(self.name, (0, None))[1]:
                    agent.probe_s = 0
                agent.heard[self.name] = site.now_s, sent
        self.told = message

    def decide(self):
        site, name, startup = self.site, self.name, self.state.seen.startup
        dead = frozenset({"ext"} if health.is_connected(self.found) is False else ())
        duty = Duty(port="r", physnet="ext", standbys=frozenset(site.order))
        self.uplinks = Uplinks(
            dead=dead,
            request=next(site.numbers) if dead - self.uplinks.dead else self.uplinks.request,
            duties=frozenset({duty} if name in site.serving else ()),
            offers={peer: one.offer for peer, one in self.messages.items()},
            heard=frozenset(peer for peer, one in site.sessions[name].items() if one.state != "down"),
            first_for=None if site.faults.no_centrals else frozenset({"r"} if site.order[0] == name else ()),
        )
        if startup:
            is_open = self.decision.tunnels is Tunnels.OPEN
            startup = None if is_open else replace(startup, has_flows=site.now_s - self.started_s > 2)
        steps = {sb.Step.TAKE_COPY: sb.Path.COPY, sb.Step.LEAVE_COPY: sb.Path.MEMBERS}
        self.path = steps.get(self.decision.southbound, self.path)
        seen = replace(
            self.state.seen,
            startup=startup,
            sessions=site.bfd(name),
            served=ADDRESSES if name in site.serving else frozenset(),
            paused_for=self.decision.pause,
            is_paused=bool(self.decision.pause),
            southbound=sb.SouthboundState(path=self.path, members=not site.faults.no_centrals, relay_filled=True),
            follows_sb=site.has_sb(name),
            uplinks=self.uplinks,
        )
        self.state, self.decision = forwarding.decide(self.state, seen, site.now_s)


class Controller:
    def __init__(self, site):
        self.site, self.statuses, self.memory = site, {}, None
        self.ranking, self.readiness = Ranking(POLICY.hold_down), ReadinessWatch(300)
        self.partitions = partition.PartitionState(partitions=site.partitions)

    def step(self):
        site, now_s = self.site, self.site.now_s
        ages_s = {name: now_s - at_s for name, (at_s, _) in site.reports.items()}
        facts = {name: one for name, (_, one) in site.reports.items()}
        fresh = {name: one for name, one in facts.items() if ages_s[name] < 12}
        hosts = [
            partition.Host(
                name=name,
                is_gateway=name in site.gateways,
                heartbeat_age_s=ages_s[name],
                confirms=name not in site.faults.off,
                bfd=one.bfd_up,
                matters=site.order == (name,),
            )
            for name, one in facts.items()
        ]
        dead = dead_peers(
            BfdEndpoint(host=one.name, peer=peer, up=up, has_heartbeat=one.has_heartbeat)
            for one in hosts
            for peer, up in one.bfd.items()
        )
        measured = health.corroborated(
            [
                health.Measurements(name=name, is_fresh=name in fresh, physnets=facts[name].fitness.physnets)
                for name in site.gateways
            ]
        )
        self.statuses = health.evaluate(measured, [site.path.need], self.statuses, now_s, POLICY)
        self.ranking.update(lambda: {"r": site.path}, measured, fresh, dead, now_s)
        failing = health.unhealthy_gateways(self.statuses).get(site.path.need, frozenset())
        unhealthy = self.ranking.unhealthy({"r": failing}).get("r", frozenset())
        unstable = self.ranking.unstable_pairs
        self.partitions = partition.evaluate(hosts, self.partitions, now_s, POLICY.hold_down, unstable=unstable)
        site.partitions = self.partitions.partitions
        working = {"registered": True, "behind": False, "daemons_run": True, "connected": True}
        ready = [
            GatewayFacts(name=name, heartbeat_age_s=ages_s[name], held=facts[name].held, dead=name in dead, **working)
            for name in site.gateways
        ]
        since_s = self.readiness.update(ready, now_s)
        gateways = failback.Gateways(healthy_since_s=since_s, dead=dead, seen_by=partition.seen_by(hosts))
        candidates = tuple(dict.fromkeys((*site.order, *site.gateways)))
        order = partition.allowed_members(candidates, site.order, site.claimed, site.partitions, unhealthy)
        router = failback.RouterState(
            name="r", order=order, eligible=frozenset(order), preferred="g1", unhealthy=unhealthy, active=site.claimed
        )
        decision = failback.decide(router, self.memory, gateways, now_s)
        if decision.order[0] != site.order[0]:
            site.moves.append((round(now_s, 2), decision.order[0]))
        self.memory, site.order = decision.memory, decision.order


class Site:
    def __init__(self, seed, *, gateways=2, hops=1):
        self.random, self.numbers, self.now_s = random.Random(seed), itertools.count(1), 0.0
        self.order = self.gateways = tuple(f"g{number + 1}" for number in range(gateways))
        self.hops = [f"{health.NEXT_HOP}v{number:02}" for number in range(hops)]
        need = health.Requirements(physnets=frozenset({"ext"}), next_hops=frozenset(self.hops[-1:]))
        self.path = Path(need=need, gateways=frozenset(self.gateways), senders=frozenset(COMPUTES))
        hosts = (*self.gateways, *COMPUTES)
        self.sessions = {
            one: {other: Session() for other in hosts if one != other and {one, other} != set(COMPUTES)}
            for one in hosts
        }
        self.faults, self.partitions, self.serving, self.claimed = Faults(), {}, set(), None
        self.reports = dict.fromkeys(hosts, (0, HostFacts()))
        self.agents, self.controller, self.booting = {}, None, set(self.gateways)
        self.moves, self.arp_s, self._queue, self._tokens = [], defaultdict(list), [], 5.0
        self.run(12)
        assert (self.answering, self.moves) == ({"g1"}, [])

    def draw(self, chance, count=1):
        return count if chance == 1 else sum(self.random.random() < chance for _ in range(count))

    def later(self, delay_s, action):
        heapq.heappush(self._queue, (self.now_s + delay_s, next(self.numbers), action))

    def tunnels_of(self, host):
        return self.agents[host].decision.tunnels if host in self.agents else Tunnels.OPEN

    def wire(self, sender, receiver):
        faults = self.faults
        if (sender, receiver) in faults.cuts or sender in faults.off or receiver in faults.off:
            return 0
        return (1 - faults.underlay.get(sender, 0)) * (1 - faults.underlay.get(receiver, 0))

    def tunnel(self, sender, receiver):
        """Return the chance that a packet arrives."""
        ends = self.tunnels_of(sender), self.tunnels_of(receiver)
        is_gated = Tunnels.GATEWAYS_ONLY in ends and (sender in COMPUTES or receiver in COMPUTES)
        return (
            0 if is_gated or Tunnels.CLOSED in ends or ends[0] is Tunnels.RECEIVE_ONLY else self.wire(sender, receiver)
        )

    def uplink(self, gateway):
        loss = max(self.faults.uplink.get(gateway, 0), self.faults.under_load * (gateway in self.serving))
        return (1 - loss) * (gateway not in self.faults.no_carrier)

    def answers_arp(self, gateway, hop):
        chance = self.uplink(gateway) * (1 - self.faults.arp_loss) * ((gateway, hop) not in self.faults.dead_hops)
        is_answered = self.draw(chance) and self._tokens >= 1
        self._tokens -= bool(is_answered)
        return is_answered

    def bfd(self, host):
        return {peer: one.state == "up" for peer, one in self.sessions[host].items()}

    def has_sb(self, gateway):
        return not self.faults.no_centrals or gateway not in self.agents or self.agents[gateway].path is sb.Path.COPY

    def choice_of(self, host):
        """Return the gateway that a host considers active, as ovn-controller does."""
        up = self.bfd(host)
        if len(self.order) == 1:
            return self.order[0]
        return next((one for one in self.order if up.get(one, any(up.values()))), None)

    @property
    def answering(self):
        rules = {name: agent.decision.rules for name, agent in self.agents.items()}
        return {one for one in self.serving if one not in rules or not (rules[one].muted or rules[one].is_blocked)}

    def quality(self, gateway, hosts=COMPUTES):
        """Return the share of the router's full-size round trips that a gateway could deliver."""
        outside = self.uplink(gateway) * (1 - self.faults.large_inbound.get(gateway, 0))
        outside *= (gateway, self.hops[-1]) not in self.faults.dead_hops
        return outside * sum(self.wire(host, gateway) * self.wire(gateway, host) for host in hosts) / len(COMPUTES)

    @property
    def delivered(self):
        return sum(self.quality(one, [host]) for host in COMPUTES if (one := self.choice_of(host)) in self.answering)

    def run(self, seconds, faults=None):
        """Return, for each step, the share of the traffic that was delivered and the gateways that answered."""
        self.faults, found = faults or self.faults, []
        for step in range(round(seconds / STEP_S)):
            self.now_s += STEP_S
            self._tokens = min(5, self._tokens + self.faults.arp_per_s * STEP_S) + 50 * (self.faults.arp_per_s > 99)
            while self._queue and self._queue[0][0] <= self.now_s:
                heapq.heappop(self._queue)[2]()
            self._run_bfd()
            for name in self.random.sample(self.gateways, len(self.gateways)):
                self._run_gateway(name)
            if step % 4 == 0:
                self._run_centrals()
            assert any(self.tunnels_of(name) is not Tunnels.RECEIVE_ONLY for name in self.gateways), "all have yielded"
            found.append((self.delivered, self.answering))
        return found

    def _run_bfd(self):
        for host, sessions in self.sessions.items():
            for peer, own in sessions.items():
                if self.now_s >= own.expires_s:
                    own.state = "down"
                if self.now_s >= own.send_s:
                    own.send_s = self.now_s + (0.2 if own.state == "up" else 1) * self.random.uniform(0.6, 0.99)
                    if self.draw(self.tunnel(host, peer)):
                        self._receive(self.sessions[peer][host], own.state)

    def _receive(self, own, remote):
        changes = {("down", "down"): "init", ("down", "init"): "up", ("up", "down"): "down"}
        own.state = "up" if own.state == "init" and remote != "down" else changes.get((own.state, remote), own.state)
        own.expires_s = self.now_s + (0.61 if own.state == remote == "up" else 3)
        if own.state == "up":
            own.send_s = min(own.send_s, self.now_s + 0.19)

    def _run_gateway(self, name):
        if name in (*self.faults.off, *self.faults.no_agent):
            self.agents.pop(name, None)
        elif name not in self.agents:
            self.agents[name] = Agent(self, name, is_booting=name in self.booting)
        (self.booting.add if name in self.faults.off else self.booting.discard)(name)
        if agent := self.agents.get(name):
            agent.step()
        if name in self.faults.off:
            self.serving.discard(name)
        elif self.has_sb(name) and not (agent and agent.decision.pause):
            (self.serving.add if self.choice_of(name) == name else self.serving.discard)(name)
        self.claimed = name if name in self.serving else self.claimed

    def _run_centrals(self):
        if self.faults.no_centrals:
            self.controller = None
            return
        if self.controller is None:
            self.controller = Controller(self)
        else:
            self.controller.step()
        for host in (*self.agents, *(one for one in COMPUTES if one not in self.faults.off)):
            facts = HostFacts(
                bfd=tuple(BfdReport(chassis=to, state=one.state) for to, one in self.sessions[host].items())
            )
            if agent := self.agents.get(host):
                fitness = GatewayHealthReport(physnets={"ext": agent.found}, loss=agent.loss)
                facts = replace(facts, fitness=fitness, held=agent.state.seen.startup is not None)
            report = {host: (self.now_s, facts)}
            self.later(self.faults.report_delay_s.get(host, 0), lambda report=report: self.reports.update(report))
