"""The lab of the connections drill: two gateways, and one dual-stack router with SNAT and load balancers."""

import contextlib
import json
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from ovenbird.model.cluster import Timers
from ovenbird.model.errors import OvenbirdError, Timeout
from ovenbird.plan.objects.gateway_ports import router_of
from ovenbird.process.waiting import attempts
from ovenbird_lab.drill.connections.traffic import PORT, Endpoint
from ovenbird_lab.drill.load.testbed import attach, document, wait_attached
from ovenbird_lab.drill.run.cluster_settings import configure
from ovenbird_lab.drill.run.lab_api import LabApi
from ovenbird_lab.lab.database import ovenbird_rows
from ovenbird_lab.lab.lab import Lab, remove
from ovenbird_lab.lab.node import Node, Workload
from ovenbird_lab.lab.readiness import wait_ready
from ovenbird_lab.lab.spec import from_yaml

LAB_FILE = """
gateways: {hold_down_s: 3, longest_hold_down_s: 3}
outside: [{address: 172.16.0.254/24}, {address: "2001:db8::fe/64"}]
nodes:
  - {name: c1, roles: [central]}
  - {name: g1, roles: [gateway]}
  - {name: g2, roles: [gateway]}
  - {name: n1, roles: [compute]}
"""
GATEWAYS, COMPUTE, ROUTER, WORKLOADS, OUTSIDE = ("g1", "g2"), "n1", "r1", ("vm1", "vm2"), "outside"
UPSTREAM, UPSTREAM6, ROUTER_ADDRESS = "172.16.0.254", "2001:db8::fe", "172.16.0.1"
BALANCER, BALANCER6, FORWARDED_PORT = "172.16.0.100", "2001:db8::2", 2222
READY_S, POLL_S = 120.0, 0.2
ACTIVE_STANDBY = "active-standby"
SEPARATE_TARGETS = ("web1", "web2")
"""With an active-active router, vm1 and web1 reach the upstream through the first gateway port, and vm2 the second."""


@dataclass(frozen=True, slots=True)
class Case:
    """One kind of connection."""

    name: str
    client: str
    address: str
    protocol: str = "tcp"
    port: int = PORT
    ports_of: str = ""
    """The earlier case whose source ports it uses too, so that SNAT must rewrite them."""


CASES = (
    Case("snat-idle", "vm1", UPSTREAM),
    Case("snat-rewritten", "vm2", UPSTREAM, ports_of="snat-idle"),
    Case("snat-receiving", "vm2", UPSTREAM),
    Case("snat-udp", "vm1", UPSTREAM, "udp"),
    Case("snat-ipv6", "vm1", UPSTREAM6),
    Case("snat-udp-ipv6", "vm2", UPSTREAM6, "udp"),
    Case("port-forward", OUTSIDE, ROUTER_ADDRESS, port=FORWARDED_PORT),
    Case("load-balancer", OUTSIDE, BALANCER),
    Case("load-balancer-udp", OUTSIDE, BALANCER, "udp"),
    Case("load-balancer-ipv6", OUTSIDE, BALANCER6),
)
FIRST_PORT = 10_000


def _documents(site: Site) -> list[dict[str, Any]]:
    public = {"physnet": "ext", "cidr": "172.16.0.0/24", "gateway": UPSTREAM, "pool": ["172.16.0.100-172.16.0.199"]}
    external = {"network": "public", "address": ROUTER_ADDRESS, "snat6": True}
    listeners = [{"port": PORT, "targets": [{"port": name} for name in site.targets]}]
    balancer = {"network": "public", "address": BALANCER, "ports": listeners}
    forward = [{"port": FORWARDED_PORT, "targets": [{"port": site.targets[0], "target_port": PORT}]}]
    return [
        document("ExternalNetwork", "public", public | {"cidr6": "2001:db8::/64", "gateway6": UPSTREAM6}),
        document("Router", ROUTER, {"external": external, "gateways": {"mode": site.mode, "failback": "manual"}}),
        document("Network", "blue", {"cidr": "192.168.1.0/24", "cidr6": "fd00:1::/64", "router": ROUTER}),
        *(document("Port", name, {"network": "blue"}) for name in site.workloads),
        document("LoadBalancer", "tcp", balancer | {"address6": BALANCER6}),
        document("LoadBalancer", "udp", balancer | {"protocol": "udp"}),
        document("LoadBalancer", "forward", {"network": "public", "address": ROUTER_ADDRESS, "ports": forward}),
    ]


def wait_until(what: str, condition: Callable[[], object]) -> None:
    """Poll a condition, ignoring the errors of a cluster that is changing. Raises Timeout."""
    evidence = ""
    for _ in attempts(READY_S, POLL_S, strict=True):
        try:
            if condition():
                return
        except OvenbirdError as error:
            evidence = str(error)
    raise Timeout(f"timed out after {READY_S:g} s waiting until {what}", evidence=evidence)


class LabCluster:
    """The cluster of a lab that a drill has created for itself."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.api = LabApi(lab)

    def apply(self, *documents: dict[str, Any]) -> None:
        """Declare objects."""
        text = "---\n".join(json.dumps(each) + "\n" for each in documents)
        self.api.post("/v1/apply", {"documents": [{"file": "drill", "text": text}]})

    def wait_handed_over(self) -> None:
        """Wait until the old gateway of a move has stopped forwarding."""
        central = self.lab.running_centrals()[0]
        wait_until("the handover is over", lambda: not ovenbird_rows(central, "Handover", "held"))


class Site(LabCluster):
    """The running lab. In the mode active-active, "the router" is its first gateway port, with the load balancers."""

    def __init__(self, lab: Lab, mode: str = ACTIVE_STANDBY) -> None:
        super().__init__(lab)
        self.mode = mode
        self.targets = WORKLOADS if mode == ACTIVE_STANDBY else SEPARATE_TARGETS
        self.workloads = sorted({*WORKLOADS, *self.targets})

    def set_replication(self, mode: str) -> None:
        """Change the cluster's `connection_replication`, and wait until it is in effect."""
        configure(self.lab, connection_replication=mode)
        self.wait_healthy()

    def wait_healthy(self) -> None:
        """Wait until the cluster is healthy, and the router could move to either gateway."""
        wait_ready(self.lab, timeout_s=READY_S, progress=lambda _line: None)

        def are_healthy() -> bool:
            return all(each["good"] and not each["unfit"] for each in self.api.get("/v1/gateways")["gateways"])

        wait_until("both gateways are healthy", lambda: are_healthy() and self.active())

    def datapath(self) -> str:
        """Return "system" or "netdev"."""
        argv = ["ovs-vsctl", "get", "Bridge", "br-int", "datapath_type"]
        return self.lab.node(COMPUTE).run(argv).checked(subject=COMPUTE).stdout.strip('"\n') or "system"

    def placement(self) -> dict[str, str]:
        """Return the active gateway of each of the router's gateway ports, or "" if it has none."""
        ports = self.api.get("/v1/gateways")["routers"]
        return {port["name"]: str(port["active"] or "") for port in ports if router_of(port["name"]) == ROUTER}

    def first_port(self) -> str:
        """Return the name of the router's first gateway port."""
        return min(self.placement())

    def active(self) -> str:
        """Return the router's active gateway, or ""."""
        placement = self.placement()
        return placement[min(placement)] if placement else ""

    def spread(self) -> None:
        """Move the second gateway port of an active-active router away from the first, after an earlier change."""
        placement, other = self.placement(), self.standby()
        last_port = max(placement)
        if len(placement) > 1 and placement[last_port] != other:
            self.api.post("/v1/gateways/move", {"router": last_port, "to": other})
            wait_until(f"{last_port} is active on {other}", lambda: self.placement()[last_port] == other)
            self.wait_handed_over()

    def standby(self) -> str:
        """Return the other gateway."""
        return GATEWAYS[self.active() == GATEWAYS[0]]

    def move(self, verb: str, **body: str) -> None:
        """Drain the active gateway or move the router, and wait until it is active on the other gateway."""
        target = self.standby()
        self.api.post(f"/v1/gateways/{verb}", body)
        wait_until(f"{ROUTER} is active on {target}", lambda: self.active() == target)

    def replication(self) -> dict[str, Any]:
        """Return what `describe router` says about the replication."""
        return self.replication_by_port()[0]

    def replication_by_port(self) -> list[dict[str, Any]]:
        """Return the same for each gateway port."""
        return [port["connection_replication"] for port in self.api.get(f"/v1/objects/Router/{ROUTER}")["legs"]]

    @contextlib.contextmanager
    def endpoints(self) -> Iterator[dict[str, Endpoint]]:
        """Run an endpoint in each workload and on the upstream host, starting from empty conntrack tables."""
        # A standby follows its active gateway, and would notice only later that its replicas were flushed.
        gateways = set(self.placement().values()) if self.replication()["mode"] == "continuous" else GATEWAYS
        for name in (COMPUTE, *gateways):
            self.lab.node(name).run(["ovs-appctl", "dpctl/flush-conntrack"]).checked(subject=name)
        wait_until(
            "earlier connections are forgotten",
            lambda: not any(port.get("connections") for port in self.replication_by_port()),
        )
        places: list[Node | Workload] = [self.lab.outside, *map(self.lab.node(COMPUTE).workload, self.workloads)]
        with contextlib.ExitStack() as stack:
            yield {place.name: stack.enter_context(contextlib.closing(Endpoint(place))) for place in places}


def open_cases(endpoints: dict[str, Endpoint], connections: int) -> None:
    """Open the same number of connections for each case, together at least `connections`."""
    count = -(-connections // len(CASES))
    first_ports = {case.name: FIRST_PORT + at * count for at, case in enumerate(CASES)}
    for case in CASES:
        how = {"first_port": first_ports[case.ports_of or case.name], "port": case.port}
        is_spread = case.ports_of and SEPARATE_TARGETS[0] in endpoints
        client = SEPARATE_TARGETS[0] if is_spread else case.client  # ports collide only on the same gateway port
        endpoints[client].open(case.name, case.address, count, protocol=case.protocol, **how)


def _succeeds(workload: Workload, argv: list[str]) -> bool:
    return workload.run(argv).ok


def prepared_site(lab: Lab, mode: str = ACTIVE_STANDBY) -> Site:
    """Declare the networks and attach the workloads in a healthy lab of `LAB_FILE`."""
    site = Site(lab, mode)
    site.apply(*_documents(site))
    for port in site.workloads:
        attach(site.api, port, COMPUTE)
    wait_attached(site.api, site.workloads, READY_S)
    site.wait_healthy()
    ping = ["ping", "-c1", "-W1", UPSTREAM6]
    for workload in map(lab.node(COMPUTE).workload, site.workloads):
        wait_until(f"{workload.name} has its IPv6 address", partial(_succeeds, workload, ping))
    return site


@contextlib.contextmanager
def running_site(name: str, timers: Timers = Timers.NORMAL, mode: str = ACTIVE_STANDBY) -> Iterator[Site]:
    """Create the lab with its networks and workloads, and remove it afterwards."""
    try:
        lab = Lab.create(replace(from_yaml(LAB_FILE, name=name), timers=timers))
        wait_ready(lab, timeout_s=READY_S, progress=lambda _line: None)
        yield prepared_site(lab, mode)
    finally:
        remove(name)
