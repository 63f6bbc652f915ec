"""Generates sites: manifests that `apply` accepts, and the state of their workloads."""

import json
from dataclasses import dataclass, replace
from typing import Any

from hypothesis import strategies as st

Spec = dict[str, Any]
Objects = dict[tuple[str, str], Spec]

LAB_FILE = """
outside: [{address: 172.16.0.254/24}, {address: "2001:db8::fe/64"}, {address: 10.101.0.1/24, vlan: 101}]
nodes:
  - {name: c1, roles: [central, compute]}
  - {name: n1, roles: [compute]}
  - {name: g1, roles: [gateway, compute]}
  - {name: g2, roles: [gateway]}
"""
PUBLIC = {"physnet": "ext", "cidr": "172.16.0.0/24", "gateway": "172.16.0.254", "pool": ["172.16.0.100-172.16.0.199"]}
PUBLIC6 = {"cidr6": "2001:db8::/64", "gateway6": "2001:db8::fe"}
PARTNER = {"physnet": "ext", "vlan": 101, "cidr": "10.101.0.0/24", "gateway": "10.101.0.1"}
EXTERNAL_PREFIXES = (PUBLIC["cidr"], PUBLIC6["cidr6"], PARTNER["cidr"])
FAR = ("198.51.100.7", "2001:db8:ffff::7")
"""Addresses behind the upstream router."""
CHOICES = 1024
SPOOFED = "203.0.113.9"
SERVICE_PORTS = (53, 80, 81, 8080)
SOURCE_PORTS = ((68, 67), (546, 547), (53, 8080))
"""The UDP source and destination ports of the protocols for which OVN makes exceptions."""
TWIN = "twin"
"""A network with the subnet of net1. Its ports have the addresses of p1 and p2, and of no other port."""
GROUPS = ("g1", "g2", "g3")
PEERS = ("192.168.1.0/24", "192.168.0.0/16", "172.16.0.0/24", "198.51.100.7/32", "0.0.0.0/0", "2001:db8:1::/64", "::/0")
PINNED = ("gateway-router", "active-active")
HEALTH_CHECK = {"interval_s": 1, "timeout_s": 1, "failures": 1, "successes": 1}


@dataclass(frozen=True, slots=True, kw_only=True)
class Guest:
    """The workload of a port."""

    host: str
    state: str
    """running, stopped or never started."""
    is_serving: bool
    """Whether it listens on `SERVICE_PORTS`."""
    extra: tuple[str, ...] = ()
    """The virtual IPs that it holds, and its addresses in routed prefixes."""


@dataclass(frozen=True, slots=True)
class DeclaredSite:
    """Declared objects by kind and name, and workloads by port."""

    objects: Objects
    guests: dict[str, Guest]

    def of_kind(self, kind: str) -> dict[str, Spec]:
        return {name: spec for (each, name), spec in self.objects.items() if each == kind}

    def without_internal_address6(self) -> DeclaredSite:
        """Return the site for an OVN whose internal load balancers support only IPv4."""
        objects = {key: dict(spec) for key, spec in self.objects.items()}
        for (kind, _), spec in objects.items():
            if kind == "LoadBalancer" and ("Network", spec["network"]) in objects:
                spec.pop("address6", None)
        return DeclaredSite(objects, self.guests)

    def without_balancers_in_vlans(self) -> DeclaredSite:
        """Return the site for an OVN on which they are refused."""
        vlans = {name for name, spec in self.of_kind("Network").items() if "vlan" in spec}
        refused = {
            ("LoadBalancer", name) for name, spec in self.of_kind("LoadBalancer").items() if spec["network"] in vlans
        }
        return DeclaredSite({key: spec for key, spec in self.objects.items() if key not in refused}, self.guests)

    def without_domains(self) -> DeclaredSite:
        """Return the site for an OVN on which they are refused beside security groups."""
        grouped = {spec["network"] for spec in self.of_kind("Port").values() if "security_groups" in spec}
        objects = {key: dict(spec) for key, spec in self.objects.items()}
        for name, spec in self.of_kind("Network").items():
            if (name in grouped or "security_groups" in spec) and spec.keys() & {"router", "vlan"}:
                objects["Network", name].pop("domain", None)
        return DeclaredSite(objects, self.guests)

    def __str__(self) -> str:
        return "\n".join((manifest(self.objects), *(f"# {name}: {guest}" for name, guest in self.guests.items())))


def manifest(objects: Objects) -> str:
    return "\n".join(json.dumps({"kind": kind, "name": name, "spec": spec}) for (kind, name), spec in objects.items())


class _Builder:
    """Draws the objects of one site, each kind after the kinds that it depends on."""

    def __init__(self, choices: bytes) -> None:
        self.choices = iter(choices)
        self.site = DeclaredSite({}, {})
        self.has_ipv6 = self.chance(70)

    def fraction(self) -> float:
        return next(self.choices) / 256

    def chance(self, percent: int) -> bool:
        return self.fraction() >= 1 - percent / 100

    def pick(self, *values: Any) -> Any:
        return values[int(self.fraction() * len(values))]

    def some(self, values: Any, most: int) -> list[Any]:
        picked = [self.pick(*values) for _ in range(self.pick(*range(1, most + 1), most))]
        return [each for at, each in enumerate(picked) if each not in picked[:at]]

    def maybe(self, percent: int, **fields: Any) -> Spec:
        return fields if self.chance(percent) else {}

    def build(self) -> DeclaredSite:
        objects = self.site.objects
        objects["ExternalNetwork", "public"] = PUBLIC | (PUBLIC6 if self.has_ipv6 else {})
        objects["ExternalNetwork", "partner"] = PARTNER
        for name in GROUPS:
            objects["SecurityGroup", name] = self.group()
        for number in (1, 2):
            objects["Router", f"r{number}"] = self.router(number)
        for number, routers in enumerate((("r1",), ("r1", "r1", "r2"), ("r2", "r2", None)), 1):
            objects["Network", f"net{number}"] = self.network(number, self.pick(*routers))
        for number, network in enumerate((1, 1, 1, 2, 2, 3), 1):
            self.workload(number, self.pick(network, network, 1, 2, 3) if number > 2 else network)
        if self.chance(60):
            self.virtual_ip()
        for name in self.site.of_kind("Router"):
            self.static_routes(name)
            self.egress_addresses(name)
        for number in (1, 2):
            self.load_balancer(number)
        for number, port in enumerate(self.some(self.site.of_kind("Port"), 4), 1):
            self.floating_ip(number, port)
        for number in (3, 4):
            self.internal_load_balancer(number)
        self.twin()
        return self.site

    def twin(self) -> None:
        if not self.chance(70):
            return
        objects = self.site.objects
        objects["Network", TWIN] = {"cidr": "192.168.1.0/24"}
        for name, host in (("t1", 11), ("t2", 12), ("t3", 30)):
            spec = {"network": TWIN, "address": f"192.168.1.{host}", "mac": f"52:54:00:00:01:{host}"}
            objects["Port", name] = spec | self.maybe(90 if name == "t3" else 30, security_groups=self.some(GROUPS, 2))
            self.site.guests[name] = Guest(host=self.pick("n1", "c1"), state="running", is_serving=True)

    def group(self) -> Spec:
        inward = [self.rule("from") for _ in range(self.pick(1, 2, 3))]
        spec: Spec = {"in": inward if self.chance(90) else "none"}
        if self.chance(30):
            spec["out"] = [self.rule("to") for _ in range(self.pick(1, 2, 3))] if self.chance(85) else "none"
        return spec | self.maybe(10, log_dropped=True)

    def rule(self, side: str) -> Spec:
        rule = {"protocol": self.pick("any", "tcp", "udp", "icmp")}
        if rule["protocol"] in ("tcp", "udp"):
            rule |= self.maybe(60, ports=self.some((80, 8080, "81-8000"), 2))
        elif rule["protocol"] == "icmp":
            rule |= self.maybe(30, types=self.some(("echo-request", "time-exceeded"), 1))
        rule |= self.maybe(35, **{side: self.some(PEERS, 2)})
        return rule | self.maybe(50, **{f"{side}_groups": self.some(GROUPS, 2)})

    def router(self, number: int) -> Spec:
        if self.chance(10 if number == 1 else 25):
            return {}
        mode = self.pick("active-standby", "shared", "active-standby", *PINNED)
        external = {"network": "public", "address": f"172.16.0.{number}", "snat": self.chance(75)}
        if self.has_ipv6:
            external |= {"address6": f"2001:db8::{number}", "snat6": self.chance(50)}
        spec = {"external": external | self.maybe(15, qos={"dscp": 10}), "gateways": {"mode": mode}}
        if mode not in PINNED and self.chance(30):
            spec["further"] = [{"network": "partner", "address": f"10.101.0.1{number}", "snat": self.chance(75)}]
        elif mode not in PINNED:
            spec["gateways"] |= self.maybe(20, redirect="bridged")
        return spec

    def is_bridged(self, router: str | None) -> bool:
        return "redirect" in self.site.objects.get(("Router", router), {}).get("gateways", ())

    def network(self, number: int, router: str | None) -> Spec:
        spec: Spec = {"cidr": f"192.168.{number}.0/24", **({"router": router} if router else {})}
        if self.has_ipv6:
            spec |= self.maybe(80, cidr6=f"2001:db8:{number}::/64")
        spec |= self.maybe(30, security_groups=self.some(GROUPS, 2))
        spec |= self.maybe(100 if self.is_bridged(router) else 20, physnet="ext", vlan=200 + number)
        return spec | self.maybe(35, dns=[FAR[0]], domain=f"net{number}.example")

    def workload(self, number: int, network: int) -> None:
        spec = {"network": f"net{network}", "address": f"192.168.{network}.1{number}"}
        spec |= {"mac": f"52:54:00:00:00:1{number}"} | self.maybe(45, security_groups=self.some(GROUPS, 2))
        self.site.objects["Port", f"p{number}"] = (
            spec | self.maybe(10, port_security=False) | self.maybe(10, qos={"dscp": 8})
        )
        state = self.pick("stopped", "never started") if self.chance(20) else "running"
        host = self.pick("n1", "c1", *(() if self.is_bridged(self.router_of(f"p{number}")) else ("g1",)))
        self.site.guests[f"p{number}"] = Guest(host=host, state=state, is_serving=self.chance(85))

    def give(self, port: str, address: str) -> None:
        guest = self.site.guests[port]
        self.site.guests[port] = replace(guest, extra=(*guest.extra, address))

    def virtual_ip(self) -> None:
        holders = self.some([name for name, port in self.site.of_kind("Port").items() if port["network"] == "net1"], 2)
        spec = {"network": "net1", "address": "192.168.1.50", "holders": holders}
        self.site.objects["Port", "vip"] = spec
        if self.chance(90):
            self.give(holders[0], spec["address"])

    def ports_behind(self, router: str) -> list[str]:
        return [name for name in self.site.of_kind("Port") if self.router_of(name) == router]

    def router_of(self, port: str) -> str | None:
        return self.network_of(port).get("router")

    def network_of(self, port: str) -> Spec:
        return self.site.objects["Network", self.site.objects["Port", port]["network"]]

    def static_routes(self, name: str) -> None:
        router, routes = self.site.objects["Router", name], []
        if (ports := self.ports_behind(name)) and self.chance(50):
            port = self.pick(*ports)
            hop, prefix = self.site.objects["Port", port], f"10.67.{name[1]}"
            is_translated = "external" in router and router["external"]["snat"] and self.chance(60)
            routes.append({"to": f"{prefix}.0/24", "via": hop["address"], **({"snat": True} if is_translated else {})})
            workload = hop.get("holders", [port])[0]
            if workload == port or hop["address"] in self.site.guests[workload].extra:
                self.give(workload, f"{prefix}.1")
        if "further" in router and self.chance(30):
            routes.append({"to": "198.51.100.0/24", "via": PARTNER["gateway"]})
        if routes:
            router["routes"] = routes

    def egress_addresses(self, name: str) -> None:
        router, ports = self.site.objects["Router", name], self.ports_behind(name)
        if "external" not in router or not ports or router["gateways"]["mode"] in PINNED or not self.chance(35):
            return
        network = self.site.objects["Port", self.pick(*ports)]["network"]
        both = [
            {"address": f"172.16.0.{name[1]}1", "networks": [network]},
            {"address": f"172.16.0.{name[1]}2", "ports": [self.pick(*ports)]},
        ]
        router["external"]["outgoing"] = self.some(both, 2)

    def load_balancer(self, number: int) -> None:
        name = self.pick("r1", "r1", "r2")
        router, ports = self.site.objects["Router", name], self.ports_behind(name)
        if "external" not in router or not ports or "further" in router or not self.chance(90):
            return
        targets = self.some(ports, 3)
        listener = {
            "port": 79 + number,
            "targets": [{"port": each, **self.maybe(50, target_port=8080)} for each in targets],
        }
        address = router["external"]["address"] if self.chance(20) else f"172.16.0.19{number}"
        spec = {"network": "public", "address": address, "protocol": self.pick("tcp", "udp"), "ports": [listener]}
        if all(map(self.has_address6, targets)) and self.chance(60):
            spec["address6"] = f"2001:db8::19{number}"
        else:
            spec |= self.maybe(25, affinity="client")
        self.site.objects["LoadBalancer", f"lb{number}"] = spec | self.maybe(50, health_check=HEALTH_CHECK)

    def internal_load_balancer(self, number: int) -> None:
        name = self.pick(*self.site.of_kind("Network"))
        network = self.site.objects["Network", name]
        ports = self.ports_behind(network["router"]) if "router" in network else []
        if not ports or not self.chance(80):
            return
        targets = self.some(ports, 3)
        listener = {
            "port": 77 + number,
            "targets": [{"port": each, **self.maybe(50, target_port=8080)} for each in targets],
        }
        address = network["cidr"].replace("0/24", self.pick("80", f"8{number}"))
        spec = {"network": name, "address": address, "protocol": self.pick("tcp", "udp"), "ports": [listener]}
        if "cidr6" in network and all(map(self.has_address6, targets)) and self.chance(60):
            spec["address6"] = network["cidr6"].replace("/64", f"8{number}")
        else:
            spec |= self.maybe(25, affinity="client")
        self.site.objects["LoadBalancer", f"lb{number}"] = spec | self.maybe(50, health_check=HEALTH_CHECK)

    def has_address6(self, port: str) -> bool:
        return "cidr6" in self.network_of(port) and port != "vip"

    def floating_ip(self, number: int, port: str) -> None:
        router = self.site.objects.get(("Router", self.router_of(port) or ""), {})
        balancers = self.site.of_kind("LoadBalancer").values()
        is_target = any(each["port"] == port for spec in balancers for each in spec["ports"][0]["targets"])
        if "external" not in router or (is_target and router["gateways"]["mode"] == "active-active"):
            return
        spec = {"network": "public", "port": port, "address": f"172.16.0.18{number}"}
        if "further" in router and self.chance(50):
            spec |= {"network": "partner", "address": f"10.101.0.18{number}"}
        elif self.has_address6(port):
            spec |= self.maybe(50, address6=f"2001:db8::18{number}")
        if not is_target and router["gateways"]["mode"] not in PINNED:
            spec |= self.maybe(40, distributed=True)
        self.site.objects["FloatingIP", f"fip{number}"] = spec | self.maybe(25, stateless=True)


def site_of(choices: bytes) -> DeclaredSite:
    return _Builder(choices).build()


def sites() -> st.SearchStrategy[DeclaredSite]:
    """One byte for each choice. Hypothesis mixes the source's constants into integers, so seeds would not last."""
    return st.binary(min_size=CHOICES, max_size=CHOICES).map(site_of)
