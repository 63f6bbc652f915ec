"""A gateway's agent in the simulation. Its watchers are models; its probers and its decision are the real ones."""

import math
from collections import defaultdict
from dataclasses import replace

from tests.core.gateways.control_room import NEXT_HOP

from ovenbird.host.wire.arp_probe import Target
from ovenbird.host.wire.arp_prober import finding_of
from ovenbird.model.reports.facts import CheckResult, GatewayHealthReport, State
from ovenbird.model.reports.loss import LossReport
from ovenbird.plan.chassis import southbound_path as sb
from ovenbird.plan.gateway_host.forwarding import decision, pair, returning
from ovenbird.plan.gateway_host.forwarding.decision import Tunnels
from ovenbird.plan.gateway_host.forwarding.gate import Startup
from ovenbird.plan.gateway_host.forwarding.planned_move import Requests
from ovenbird.plan.gateway_host.forwarding.yielding import Duty, Uplinks, first_among
from ovenbird.plan.gateway_host.probes import ip, messages
from ovenbird.plan.gateway_host.probes.arp import DOUBT_MISSES, Prober
from ovenbird.plan.gateway_host.probes.loss import BURST, InboundLoss, TunnelSampler
from ovenbird.plan.gateway_host.probes.probed_hop import Subject
from ovenbird.plan.gateways.health import checks
from ovenbird.plan.gateways.requirements import OVN_CONTROLLER, UPLINK

FLOWS_S = 2.0
"""How long ovn-controller needs to install its flows after a boot."""
RETRANSMIT_S = 3.2
"""How long packets keep arriving after the outbound direction has failed."""
PATH_AFTER = {sb.Step.TAKE_COPY: sb.Path.COPY, sb.Step.LEAVE_COPY: sb.Path.MEMBERS}
OK, BAD = CheckResult(State.OK), CheckResult(State.BAD)


class Agent:
    def __init__(self, site, name, *, is_booting):
        self.site = site
        self.name = name
        self.started_s = site.now_s
        self.others = frozenset(site.gateways) - {name}
        startup = None
        if is_booting:
            startup = Startup(
                process="new", has_links=True, is_spare=not site.has_workloads(name), gateways=self.others
            )
        known = frozenset(site.addresses.values())
        self.state = decision.State(seen=decision.Snapshot(gateways=self.others, known=known, startup=startup))
        self.decision = decision.Decision(tunnels=Tunnels.CLOSED if is_booting else Tunnels.OPEN)
        self.path = sb.Path.MEMBERS
        self.prober = Prober(10)
        self.prober.set_subjects({hop: Subject(target=hop) for hop in site.hops})
        self.sampler = TunnelSampler()
        self.inbound = InboundLoss()
        self.replies = []
        self.ip_prober = ip.IpProber("ext")
        self.ip_replies, self.sources, self.reached_s = set(), (), site.now_s
        self.ping_s = self.extra_ping_s = 0
        self.heard = {}
        """Gateway -> its last message, and when that arrived."""
        self.grants = defaultdict(returning.Heard)
        self.told = None
        self.checks = {}
        self.loss = LossReport()
        self.probe_s = site.now_s + site.random.random() / 2
        self.sample_s = self.peer_probe_s = 0

    @property
    def messages(self):
        return {
            peer: message for peer, (message, at_s) in self.heard.items() if self.site.now_s - at_s < messages.VALID_S
        }

    @property
    def report(self):
        controller = BAD if self.name in self.site.faults.no_ovn_controller else OK
        return GatewayHealthReport(
            host={OVN_CONTROLLER: controller},
            physnets={"ext": self.checks},
            loss=self.loss,
            ip_paths=self.ip_prober.results,
        )

    @property
    def is_busy(self):
        """Whether it counts probes or has a short timer running, so that the clock must not jump."""
        is_probing = self.prober.has_suspect or any(hop.checks for hop in self.prober.hops.values())
        is_waiting = self.state.pair.phase is pair.Phase.SUSPECT or self.decision.has_timers
        awaits_reply = self.ip_prober.awaits_replies and self.site.faults.affect_ip
        is_dead = {hop: not self.site.reaches(self.name, hop) for hop in self.prober.hops}
        has_noticed = all(is_dead[hop] != (self.checks.get(hop, BAD).state is State.OK) for hop in is_dead)
        return is_probing or is_waiting or not has_noticed or awaits_reply

    def step(self):
        now_s = self.site.now_s
        if now_s >= self.sample_s:
            self.sample_s = now_s + messages.ROUND_S - 0.01
            self.told = None
            self._sample_loss()
        if now_s >= self.ping_s:
            self.ping_s = now_s + ip.ROUND_S + self.site.ip_random.uniform(-1, 1) * ip.JITTER_S
            self._probe_ip_paths()
            self.extra_ping_s = now_s + ip.EXTRA_ROUND_S
        elif now_s >= self.extra_ping_s and self.ip_prober.awaits_replies:
            self.extra_ping_s = now_s + ip.EXTRA_ROUND_S
            if self.ip_prober.needs_extra_round(self.ip_replies, now_s):
                self._probe_ip_paths(is_extra=True)
        if now_s >= self.probe_s:
            self._probe_next_hops()
            self._tell_peers()
            jitter_s = 0.05 if self.site.random.random() < 0.05 else 0
            self.probe_s = now_s + self.prober.pause_s - 0.01 + jitter_s
            self.decide()

    def _probe_next_hops(self):
        site, prober = self.site, self.prober
        prober.hear([message.probes["ext"] for message in self.messages.values()])
        # A policer drops only ARP, so the routers' packets keep arriving. Other faults meet an idle gateway.
        is_policed = site.faults.arp_per_s < math.inf and site.reaches(self.name, NEXT_HOP)
        if is_policed and site.chassis[self.name].serving and not site.faults.is_idle:
            prober.hops[NEXT_HOP].forwarded_s = site.now_s
        replies, self.replies = self.replies, []
        for probe in prober.tick(replies, site.now_s, site.now_s):
            site.arp_s[self.name].append(site.now_s)
            if site.answers_arp(self.name, probe.name):
                site.later(site.faults.arp_delay_s, lambda hop=probe.name: self.replies.extend([(hop, "mac")] * 2))
        self.checks = {UPLINK: BAD if self.name in site.faults.no_carrier else OK}
        for name, hop in prober.hops.items():
            result = finding_of(Target(name), prober.state_of(hop), hop.missed)
            if result.state is State.OK and prober.is_doubtful(hop):
                result = replace(result, missed_probes=DOUBT_MISSES)
            self.checks[name] = result

    def _probe_ip_paths(self, *, is_extra=False):
        site, prober = self.site, self.ip_prober
        served = [router for router, address in site.addresses.items() if address in self.decision.answering]
        self.sources = ip.latest_sources(self.sources, served, has_yielded=self.decision.has_yielded)
        arrives = site.faults.ip_in.get(self.name, 0) < 1 and site.faults.ip_out.get(self.name, 0) < 1
        has_clients = not site.faults.is_idle and set(served).difference(site.faults.blocked_routers)
        self.reached_s = site.now_s if arrives else self.reached_s
        is_retransmitting = site.faults.ip_in.get(self.name, 0) < 1 and site.now_s - self.reached_s < RETRANSMIT_S
        next_hop = self.checks.get(NEXT_HOP, BAD)
        subject = ip.Subject(
            targets=("192.0.2.254",),
            sources=self.sources,
            can_probe=self.decision.may_probe and next_hop.state is State.OK and not next_hop.missed_probes,
            has_traffic=bool(prober.watched and has_clients and is_retransmitting),
        )
        prober.set_subjects({NEXT_HOP: subject})

        news = [site.agents[peer].ip_prober.news(site.now_s) for peer in self.messages if peer in site.agents]
        prober.judge(self.ip_replies, news, site.now_s)
        probes = prober.due(site.now_s, is_extra=is_extra)
        self.ip_replies = {probe.number for probe in probes if site.ping(self.name, probe.source)}
        if len(self.ip_replies) == len(probes):  # the clock may jump before the next step
            prober.needs_extra_round(self.ip_replies, site.now_s)

    def _sample_loss(self):
        site, name, now_s = self.site, self.name, self.site.now_s
        asked = {host for message in self.messages.values() for host in message.lossy_hosts}
        for peer, count in self.sampler.due([host for host in site.chassis if host != name], asked, now_s).items():
            chance = site.tunnel(name, peer) * site.tunnel(peer, name)
            if site.draw(chance):
                self.sampler.add(peer, count, site.draw(chance, count), now_s)
        for peer in self.messages:
            chance = site.uplink(peer) * site.uplink(name)
            if site.draw(chance):
                chance *= 1 - site.faults.large_inbound.get(name, 0)
                self.inbound.add(peer, BURST, BURST - site.draw(chance, BURST), now_s)
        inbound = self.inbound.report(now_s)
        self.prober.loses_frames = any(loss.least for loss in inbound.values())
        tunnels, hosts = self.sampler.report(now_s)
        uplinks = {"ext": replace(self.prober.loss(now_s), inbound=inbound)} if self.prober.sentinel else {}
        self.loss = LossReport(tunnels=tunnels, hosts=hosts, uplinks=uplinks)

    def _tell_peers(self):
        site, seen = self.site, self.state.seen
        can_serve = checks.is_connected(self.checks) and decision.can_take_over(seen, self.decision)
        message = messages.Message(
            probes={"ext": self.prober.experience},
            ip_paths={"ext": messages.IpNews(is_blocked=self.ip_prober.news(site.now_s).is_blocked)},
            lossy_hosts=self.sampler.lossy,
            request=seen.uplinks.request,
            can_serve=("ext",) if can_serve else (),
            unreached=tuple(peer for peer, is_up in (seen.sessions or {}).items() if not is_up),
            outdated_at=site.last_seen[self.name].nb_cfg if self.decision.is_outdated else None,
        )
        is_due, self.told = message != self.told, message
        for peer, agent in site.agents.items():
            if peer != self.name and (is_due or peer in message.unreached) and site.draw(site.tunnel(self.name, peer)):
                heard = self.heard[peer][0] if peer in self.heard else messages.Message()
                grants = returning.grants_of(self.name, peer, site.last_seen[self.name].orders)
                sent = message.addressed(heard, grants, site.now_s)
                agent.grants[self.name] = agent.grants[self.name].after(sent.grants, sent.grants_page)
                if self.name not in agent.heard or agent.heard[self.name][0] != sent:
                    agent.probe_s = 0
                before = agent.heard[self.name][0] if self.name in agent.heard else sent
                if (before.request, before.outdated_at) != (sent.request, sent.outdated_at):
                    agent.told = None  # it confirms a new request at once
                agent.heard[self.name] = sent, site.now_s

    def decide(self):
        site, name = self.site, self.name
        served = site.chassis[name].serving
        has_failed = name in site.faults.no_ovn_controller
        is_paused = bool(self.decision.pause) and not has_failed
        self.path = PATH_AFTER.get(self.decision.southbound, self.path)
        reads_claims = has_failed or self.decision.rules.suppressed
        claimed_elsewhere = (router for router in served if reads_claims and site.claims[router] not in (name, None))
        seen = decision.Snapshot(
            gateways=self.others,
            sessions=site.chassis[name].bfd,
            startup=self._startup(),
            paused_for=self.decision.pause,
            is_paused=is_paused,
            requests=site.handover.requests(name) if site.handover else Requests(),
            southbound=sb.SouthboundState(path=self.path, members=site.reaches_sb(name), relay_filled=True),
            known=self.state.seen.known,
            served=frozenset(site.addresses[router] for router in served),
            is_controller_bad=has_failed,
            claimed_elsewhere=frozenset(site.addresses[router] for router in claimed_elsewhere),
            follows_sb=site.has_sb(name) if self.decision.is_isolated else None,
            isolated_peers_s=self._beacons(),
            ranks=self._ranks(),
            peer_round=self._peer_round(),
            shares_routers=len(self.others) == 1 and any(len(order) == 2 for order in site.sb.orders.values()),
            uplinks=self._uplinks(),
        )
        if seen != self.state.seen or self._has_timers(seen):
            site.note_snapshot(seen)
            before = self.decision
            self.state, self.decision = decision.decide(self.state, seen, site.now_s)
            if self.decision != before:
                site.note_change()

    def _has_timers(self, seen):
        """Whether a watcher would decide again although nothing has changed."""
        has_new_round = seen.peer_round is not self.state.seen.peer_round
        is_restricted = self.decision.reason or self.decision.is_isolated or self.decision.has_timers
        has_sb_trouble = not seen.southbound.members or self.path is sb.Path.COPY
        return has_new_round or is_restricted or has_sb_trouble or seen.uplinks.failed or seen.is_controller_bad

    def _startup(self):
        startup = self.state.seen.startup
        if startup is None or self.decision.tunnels is Tunnels.OPEN:
            return None
        has_computed = self.site.has_sb(self.name) and bool(self.site.chassis[self.name].sb.orders)
        return replace(startup, has_flows=self.site.now_s - self.started_s > FLOWS_S and has_computed)

    def _ranks(self):
        if not self.decision.needs_ranks:
            return returning.Ranks()
        ports = {address: router for router, address in self.site.addresses.items()}
        grants = {peer: self.grants[peer] for peer in self.messages}
        return returning.ranks_of(self.name, self.site.last_seen[self.name].orders, ports, grants)

    def _beacons(self):
        site = self.site
        heard_s = self.state.seen.isolated_peers_s
        if not (self.decision.is_isolated and site.uplink(self.name)):
            return heard_s
        isolated = (peer for peer, agent in site.agents.items() if agent.decision.is_isolated and site.uplink(peer))
        return {**heard_s, **{peer: site.now_s for peer in isolated if peer != self.name}}

    def _peer_round(self):
        site, last = self.site, self.state.seen.peer_round
        if len(self.others) != 1 or site.now_s < self.peer_probe_s:
            return last
        if last and not self.decision.probes_peer and len(site.chassis[self.name].sessions) > 1:
            return last
        self.peer_probe_s = site.now_s + pair.PROBE_INTERVAL_MS / 1000 - 0.01
        (peer,) = self.others
        has_answer = self.decision.probes_peer and site.draw(site.uplink(self.name) * site.uplink(peer))
        has_uplinks = bool(checks.is_connected(self.checks))
        return pair.Round(peer=peer, answered={"ext": bool(has_answer)}, has_uplinks=has_uplinks, detect_ms=600)

    def _uplinks(self):
        site, before = self.site, self.state.seen.uplinks
        chassis = site.chassis[self.name]
        dead = frozenset({"ext"} if checks.is_connected(self.checks) is False else ())
        blocked = frozenset({"ext"} if self.ip_prober.is_blocked else ())
        is_new = dead - before.dead or blocked - before.blocked
        uplinks = Uplinks(dead=dead, blocked=blocked, request=next(site.numbers) if is_new else before.request)
        if not (uplinks.failed and chassis.serving) and self.decision.tunnels is not Tunnels.RECEIVE_ONLY:
            return uplinks
        orders = site.last_seen[self.name].orders
        heard = frozenset(peer for peer, session in chassis.sessions.items() if session.state != "down")
        return replace(
            uplinks,
            duties=frozenset(
                Duty(port=port, physnet="ext", standbys=frozenset(orders[port])) for port in chassis.serving
            ),
            is_needed=site.has_workloads(self.name),
            offers={peer: message.offer for peer, message in self.messages.items()},
            heard=heard,
            first_for=first_among(self.name, heard, orders) if site.reaches_sb(self.name) else None,
        )
