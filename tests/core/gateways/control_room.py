"""The placement decision with hand-made reports, and an OVN that follows NB at once. For tests of single rules."""

from dataclasses import replace

from tests.core.samples import declared

from ovenbird.model.cluster import Cluster, Host, Role
from ovenbird.model.objects.kinds import ExternalNetwork, Router, RouterExternal, RouterGateways
from ovenbird.model.reports.facts import (
    CONNECTED,
    BfdReport,
    CheckResult,
    DaemonReport,
    GatewayHealthReport,
    HostFacts,
    State,
)
from ovenbird.plan.gateways import decision
from ovenbird.plan.gateways.foreign.lists import ForeignPort, GatewayList, Member, applied
from ovenbird.plan.gateways.order import waiting_moves
from ovenbird.plan.gateways.ports import read_ports
from ovenbird.plan.gateways.requirements import NEXT_HOP, OVN_CONTROLLER, OVS_VSWITCHD, UPLINK
from ovenbird.plan.gateways.snapshot import Report, Request, Snapshot
from ovenbird.plan.gateways.values import Cause
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.objects.rows import Placement

NEXT_HOP = f"{NEXT_HOP}public"
PUBLIC = declared("public", ExternalNetwork(physnet="ext", cidr="192.0.2.0/24", gateway="192.0.2.254"))
RUNNING = {name: DaemonReport(pid=1, alive=True) for name in (OVS_VSWITCHD, OVN_CONTROLLER)}


def cluster_of(gateways, computes, **settings):
    hosts = [Host(name=name, address="", roles=frozenset({Role.GATEWAY}), uplinks={"ext": "eth1"}) for name in gateways]
    hosts += [Host(name=name, address="", roles=frozenset({Role.COMPUTE})) for name in computes]
    return Cluster(name="test", hosts=tuple(hosts), **{"manage_foreign_routers": True, "tls": "/keys", **settings})


def declared_router(name, routes=(), **gateways):
    spec = Router(external=RouterExternal(network="public"), gateways=RouterGateways(**gateways), routes=routes)
    return declared(name, spec, mac=f"mac of {name}")


def gateway_list(uuid, order):
    members = tuple(
        Member(table="HA_Chassis", uuid=f"{uuid}-{host}", host=host, chassis_name=host, priority=30 - 10 * position)
        for position, host in enumerate(order)
    )
    return GatewayList(uuid=uuid, table="HA_Chassis_Group", column="ha_chassis", sb_name=uuid, members=members)


def foreign_port(name, gateways, **fields):
    addressing = {"mac": f"mac of {name}", "networks": ("192.0.2.9/24",), "physnet": "ext"}
    return ForeignPort(name=name, router=name, port=f"lrp-{name}", gateways=gateways, **{**addressing, **fields})


def with_edits(port, edits):
    """Return a foreign port as it is read from NB after these edits."""
    groups = tuple(applied(group, edits) for group in port.network_groups)
    return replace(port, gateways=applied(port.gateways, edits), network_groups=groups)


class ControlRoom:
    """Tests change the public attributes, and call `run`. Every router has workloads on n1."""

    def __init__(self, *routers, foreign=(), gateways=("g1", "g2"), **settings):
        self.gateways = gateways
        self.cluster = cluster_of(gateways, ["n1"], **settings)
        self.inventory = Inventory([PUBLIC, *routers])
        self.foreign = {port.name: port for port in foreign}
        self.drained = set()
        self.failing = {name: set() for name in gateways}
        """The checks that each gateway fails."""
        self.facts = {name: {} for name in (*gateways, "n1")}
        """Fields that replace those of a host's report."""
        self.off = set()
        self.silent = set()
        """The hosts whose agent has stopped."""
        self.without_sb = set()
        self.held = set()
        """The ports whose planned move waits for a copy of the connections."""
        self.requests = {}
        self.now_s = 1000.0
        self.nb = Placement()
        self.state = decision.State()
        self.promotions, self.events, self.moves = [], [], []
        self.writes = self.nb_cfg = 0
        self._reported = {}
        self.change_controller()

    def change_controller(self, watched=frozenset()):
        self.state = decision.take_over(decision.State(), self.nb, watched, self.now_s)

    def move_on_loss(self):
        self.cluster = replace(self.cluster, gateways=replace(self.cluster.gateways, move_on_loss=True))

    def request(self, port, gateway, cause=Cause.MOVE):
        number = self.requests[port].number + 1 if port in self.requests else 1
        self.requests[port] = Request(gateway=gateway, cause=cause, number=number)

    def order(self, port):
        """Return a port's gateways in NB."""
        if port in self.foreign:
            return self.foreign[port].gateways.order
        return tuple(gateway for gateway, _ in self.nb.routers.get(port, ()))

    def active(self, port):
        return next((gateway for gateway in self.order(port) if gateway not in self.off), None)

    def run(self, seconds):
        for _ in range(seconds):
            self.decide()
            self.write()

    def run_past_doubt(self):
        """Run for half a second after sessions have failed, which shows that the others do not fail with them."""
        self.run(1)
        assert self.state.recheck_s <= 0.2
        self.now_s -= 0.5
        self.run(1)

    def seconds_until_on(self, port, gateway, limit_s=200):
        began_s = self.now_s
        while self.active(port) != gateway and self.now_s - began_s < limit_s:
            self.run(1)
        return self.now_s - began_s

    def decide(self):
        self.now_s += 1
        decided = self._decide_once()
        self.nb_cfg += decided.needs_confirmation
        return self._decide_once() if decided.needs_confirmation and self.state.orders.awaited else decided

    def _decide_once(self):
        self.state, decided = decision.decide(self.state, self.snapshot(), self.now_s)
        self.promotions += [(change.port, change.gateway, change.cause) for change in decided.promotions]
        self.events += decided.events
        return decided

    def write(self):
        orders, moves = waiting_moves.begin_batch(self.state.orders, self.held)
        self.moves += moves
        self.nb_cfg += orders.is_unwritten
        if not waiting_moves.waiting_routers(orders):
            self.nb = orders.placement
        edits = list(waiting_moves.due_edits(orders))
        self.writes += bool(edits)
        self.foreign = {name: with_edits(port, edits) for name, port in self.foreign.items()}
        self.state = replace(self.state, orders=waiting_moves.after_write(orders, edits, self.now_s))

    def snapshot(self):
        hosts = self.facts.keys()
        for name in hosts - self.off - self.silent:
            self._reported[name] = (self.now_s, self._facts_of(name))
        reports = {}
        for name, (at_s, facts) in self._reported.items():
            age_s = self.now_s - at_s
            reports[name] = Report(facts=facts, boot_id="", physnets=frozenset(), age_s=age_s, heartbeat_age_s=age_s)
        ports = read_ports(self.inventory, self.foreign, manages_foreign=self.cluster.manage_foreign_routers)
        return Snapshot(
            cluster=self.cluster,
            ports=ports,
            drained=frozenset(self.drained),
            requests=dict(self.requests),
            reports=reports,
            majority_age_s=0.0,
            registered=frozenset(hosts),
            nb_cfg=self.nb_cfg,
            overrides={},
            confirms={name: name not in self.off | self.without_sb for name in hosts},
            confirmed={name: 0 if name in self.off | self.without_sb else self.nb_cfg for name in hosts},
            not_rejoined=frozenset(),
            active={port: self.active(port) for port in ports.rows},
            senders=lambda: dict.fromkeys(ports.rows, frozenset({"n1"})),
            bound=dict,
        )

    def _facts_of(self, name):
        peers = (peer for peer in self.facts if peer != name)
        bfd = tuple(BfdReport(chassis=peer, state="down" if peer in self.off else "up") for peer in peers)
        facts = HostFacts(daemons=RUNNING, controller=CONNECTED, bfd=bfd)
        if name in self.gateways:
            checks = dict.fromkeys((UPLINK, NEXT_HOP, OVN_CONTROLLER), CheckResult(State.OK))
            checks |= dict.fromkeys(self.failing[name], CheckResult(State.BAD, "it fails"))
            facts = replace(facts, fitness=GatewayHealthReport(physnets={"ext": checks}))
        return replace(facts, **self.facts[name])
