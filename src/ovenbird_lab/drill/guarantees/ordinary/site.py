"""The lab of the ordinary events: a cluster with default settings, and the physical network around it.

    g1, g2 - external switch - u1 (the upstream router), u2 (its backup) - core switch - server

Both upstream routers are also firewalls, which translate to their own addresses. With BGP, the upstream host is the
only router, and the tunnels have a network of their own.
"""

import contextlib
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from typing import Any

from ovenbird.model.errors import Unavailable
from ovenbird_lab.drill.connections.site import READY_S, LabCluster, wait_until
from ovenbird_lab.drill.guarantees.ordinary.table import ONE
from ovenbird_lab.drill.guarantees.table import BGP, GATEWAY_ROUTER
from ovenbird_lab.drill.load.load import Place, Stream
from ovenbird_lab.drill.load.testbed import attach, document, stream, wait_attached
from ovenbird_lab.lab import machines
from ovenbird_lab.lab.lab import Lab, remove
from ovenbird_lab.lab.node import Node, Workload
from ovenbird_lab.lab.readiness import wait_ready
from ovenbird_lab.lab.spec import sized
from ovenbird_lab.lab.topology import OUTSIDE, PHYSNET, ROUTED_PHYSNET, LabSpec, OutsideAddress

GATEWAYS, COMPUTE, OTHER_COMPUTE, CENTRAL = ("g1", "g2"), "n1", "n2", "c1"
NEXT_HOP, CORE_NEXT_HOP = "172.16.0.254", "198.18.0.254"
UPSTREAMS = {"u1": "172.16.0.251", "u2": "172.16.0.252"}
SERVER, SERVER_ADDRESS, BEHIND_FIREWALLS = "server", "198.18.0.100", "198.19.0.100"
ROUTERS = {"r1": "172.16.0.10", "r2": "172.16.0.20", "r3": "172.16.0.30", "r4": "172.16.0.40"}
"""r3 is a gateway router, and r4 has a route through each firewall."""
FLOATING_IP, FLOATING_PORT = "172.16.0.11", "web"
"""It belongs to r1, and its workload runs on the other compute host."""
ECMP_CONNECTIONS = 6
_UPSTREAM = """
ip link add core-{name} master core up type veth peer name eth1 netns {name}
ip netns exec {name} sh -ec '
    ethtool -K eth1 tx off
    ip address add 198.18.0.{number}/24 dev eth1
    ip link set eth1 up
    ip route add {behind} via {server}
    echo 1 > /proc/sys/net/ipv4/ip_forward
    nft "table ip firewall {{ chain out {{ type nat hook postrouting priority 100; ip daddr {behind} masquerade; }}; }}"
'
"""


def lab_spec(name: str, uplink: str) -> LabSpec:
    """Return the lab of an uplink."""
    spec = sized(name, central=1, gateways=2, computes=2)
    if uplink != BGP:
        return replace(spec, outside=(OutsideAddress(address="172.16.0.250/24"),))
    nodes = tuple(replace(node, uplink=False) for node in spec.nodes)
    outside = (OutsideAddress(address="192.0.2.1/24"),)
    return replace(spec, nodes=nodes, outside=outside, routed=True, tunnel_network="10.97.0.0/24")


def shell(place: Node | Workload, script: str) -> None:
    """Run shell commands, each of which must succeed."""
    place.run(["sh", "-ec", script]).checked(subject=place.name)


class Site(LabCluster):
    """One lab of the table."""

    def __init__(self, lab: Lab) -> None:
        super().__init__(lab)
        self.is_routed = lab.spec.routed
        self.upstream: Node | Workload = lab.outside if self.is_routed else lab.outside.workload("u1")
        self.backup = lab.outside.workload("u2")
        self.server = lab.outside.workload(SERVER)

    def prepare(self) -> None:
        """Create the physical network, the routers and the workloads in a new lab."""
        self._wait_healthy()
        self._build_surroundings()
        self.apply(*self._documents())
        hosts = {f"vm{router[1]}": COMPUTE for router in ROUTERS} | {FLOATING_PORT: OTHER_COMPUTE}
        for port, host in hosts.items():
            attach(self.api, port, host)
        wait_attached(self.api, list(hosts), READY_S)

    def _build_surroundings(self) -> None:
        machines.add_behind_upstream(self.lab, SERVER, f"{SERVER_ADDRESS}/24", f"{CORE_NEXT_HOP}/24")
        if self.is_routed:
            return
        # The upstream host only switches here, and keeps its own address for the checks of the lab.
        shell(self.lab.outside, f"ip address flush dev to-{SERVER}; ip link add core up type bridge")
        shell(self.lab.outside, f"ip link set to-{SERVER} master core")
        shell(self.server, f"ip address add {BEHIND_FIREWALLS}/32 dev lo")
        for number, (name, address) in enumerate(UPSTREAMS.items(), 1):
            machines.add_on_switch(self.lab, name, [f"{address}/24"])
            script = _UPSTREAM.format(name=name, number=number, behind=BEHIND_FIREWALLS, server=SERVER_ADDRESS)
            shell(self.lab.outside, script)
        make_master(self.upstream)

    def _documents(self) -> Iterator[dict[str, Any]]:
        physnet = ROUTED_PHYSNET if self.is_routed else PHYSNET
        public = {"physnet": physnet, "cidr": "172.16.0.0/24", "gateway": NEXT_HOP, "pool": ["172.16.0.2-172.16.0.49"]}
        yield document("ExternalNetwork", "public", public)
        for number, (router, address) in enumerate(ROUTERS.items(), 1):
            spec: dict[str, Any] = {"external": {"network": "public", "address": address}}
            if router == "r3":
                spec["gateways"] = {"mode": GATEWAY_ROUTER}
            if router == "r4" and not self.is_routed:
                spec["routes"] = [{"to": f"{BEHIND_FIREWALLS}/32", "via": via} for via in UPSTREAMS.values()]
            yield document("Router", router, spec)
            yield document("Network", f"net{number}", {"cidr": f"192.168.{number}.0/24", "router": router})
            yield document("Port", f"vm{number}", {"network": f"net{number}"})
        yield document("Port", FLOATING_PORT, {"network": "net1"})
        yield document("FloatingIP", "web", {"network": "public", "port": FLOATING_PORT, "address": FLOATING_IP})

    def streams(self) -> Iterator[Stream]:
        """Yield the pings, whose loss is measured, and the downloads, which must survive."""
        server = Place(OUTSIDE, SERVER)
        for router in ROUTERS:
            client = Place(COMPUTE, f"vm{router[1]}")
            yield stream(f"{router}/snat", client, server, SERVER_ADDRESS)
            yield stream(f"{router}/download", client, server, SERVER_ADDRESS, "pull")
        yield stream("r1/floating-ip", server, server, FLOATING_IP)
        for number in range(0 if self.is_routed else ECMP_CONNECTIONS):
            yield stream(f"r4/ecmp-{number}", Place(COMPUTE, "vm4"), server, BEHIND_FIREWALLS, "pull")

    def placement(self) -> dict[str, str]:
        """Return the active gateway of each router."""
        return {port["name"]: port["active"] or "" for port in self.api.get("/v1/gateways")["routers"]}

    def settle(self, placement: str) -> None:
        """Wait until the cluster is healthy, with the routers on g1, or on both gateways."""
        wanted = {router: GATEWAYS[placement != ONE and at % 2] for at, router in enumerate(ROUTERS)}
        self._wait_healthy()
        wait_until("the routers are in place", partial(self._are_placed, wanted, set()))
        self.wait_handed_over()

    def _are_placed(self, wanted: dict[str, str], requested: set[str]) -> bool:
        listed = self.api.get("/v1/gateways")
        for gateway in listed["gateways"]:
            if gateway["unfit"] or not gateway["good"]:
                raise Unavailable(f"{gateway['name']} is not healthy: {gateway['why']}")
        ports = {port["name"]: {port["active"], port["home"], port["order"][0]} for port in listed["routers"]}
        misplaced = {router for router, gateway in wanted.items() if ports.get(router) != {gateway}}
        for router in misplaced - requested:
            self.api.post("/v1/gateways/move", {"router": router, "to": wanted[router]})
            requested.add(router)
        return not misplaced

    def _wait_healthy(self) -> None:
        wait_ready(self.lab, timeout_s=READY_S, progress=lambda _line: None)


def make_master(router: Node | Workload) -> None:
    """Give an upstream router the shared addresses, and let it announce them."""
    for address, interface in ((NEXT_HOP, "eth0"), (CORE_NEXT_HOP, "eth1")):
        shell(router, f"ip address replace {address}/32 dev {interface}")
    announce = f"arping -U -c1 -I eth0 {NEXT_HOP} & arping -U -c1 -I eth1 {CORE_NEXT_HOP}; wait"
    shell(router, announce)


def resign(router: Node | Workload) -> None:
    """Take the shared addresses from an upstream router."""
    shell(router, f"ip address del {NEXT_HOP}/32 dev eth0; ip address del {CORE_NEXT_HOP}/32 dev eth1")


@contextlib.contextmanager
def running_site(name: str, uplink: str) -> Iterator[Site]:
    """Create the lab with its surroundings, routers and workloads, and remove it afterwards."""
    try:
        site = Site(Lab.create(lab_spec(name, uplink)))
        site.prepare()
        yield site
    finally:
        remove(name)
