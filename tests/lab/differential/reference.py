"""The reference model: what the manual says happens to a packet. It must not import Ovenbird."""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import cache
from ipaddress import ip_address, ip_network

from tests.lab.differential.sites import FAR, PARTNER, PUBLIC, PUBLIC6, TWIN, DeclaredSite, Spec

OUTSIDE = "outside"


@dataclass(frozen=True, slots=True, order=True)
class Packet:
    """The first packet of a connection."""

    sender: str
    """A port, or `OUTSIDE`."""
    source: str
    target: str
    protocol: str
    port: int = 0
    query: str = ""
    """The name in a DNS query."""
    source_port: int = 0
    """0 for any."""

    @property
    def suffix(self) -> str:
        """The suffix of the fields for its address family, as in `cidr6`."""
        return "6" if ":" in self.target else ""

    def __str__(self) -> str:
        source = f"{self.source} port {self.source_port}" if self.source_port else self.source
        return f"{self.sender}: {source} > {self.target} {self.protocol} {self.port or ''} {self.query}".strip()


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    """Where a packet arrives and with which addresses, or why it does not."""

    receiver: str = ""
    """A port, `OUTSIDE`, "router", "DNS", or "" if the packet is dropped."""
    source: str = ""
    target: str = ""
    port: int = 0
    reason: str = ""
    """`why.rule` of `ovenbird trace`."""
    is_unattached: bool = False
    """Whether the receiver also has no workload, which is as good a reason."""
    is_answered: bool | None = False
    """Whether the reply reaches the sender, from the address that it sent to. None if the manual does not say."""
    path: tuple[str, ...] = ()
    """The features that the packet passes, to tell different situations apart."""


@cache
def within(address: str, prefix: str | None) -> bool:
    return bool(prefix) and ip_address(address) in ip_network(prefix or "")


@cache
def _nth(prefix: str, number: int) -> str:
    return str(ip_network(prefix)[number])


class Reference:
    """One site. `routers` has the external addresses of the routers, some of which Ovenbird allocates."""

    def __init__(self, site: DeclaredSite, routers: dict[str, list[str]], *, is_twin: bool = False) -> None:
        self.site, self.router_addresses = site, routers
        self.ports, self.networks = site.of_kind("Port"), site.of_kind("Network")
        self.routers, self.externals = site.of_kind("Router"), site.of_kind("ExternalNetwork")
        self.floating_ips = list(site.of_kind("FloatingIP").values())
        self.balancers = list(site.of_kind("LoadBalancer").values())
        self._own = [name for name, spec in self.ports.items() if (spec["network"] == TWIN) == is_twin]
        self._owners = {address: name for name in self._own for address in self.addresses(name)}
        self._twin = self if is_twin else Reference(site, routers, is_twin=True)

    def seen_by(self, port: str) -> Reference:
        """Return the model in which addresses have the owners that they have for a port."""
        return self._twin if port in self._twin._own else self

    # The declared objects.

    def network(self, port: str) -> Spec:
        return self.networks[self.ports[port]["network"]]

    def router(self, port: str) -> str:
        return self.network(port).get("router", "")

    def addresses(self, port: str) -> list[str]:
        """Return a port's IPv4 address and, with dual stack, its EUI-64 address."""
        spec, prefix = self.ports[port], self.network(port).get("cidr6")
        if not prefix or "holders" in spec:
            return [spec["address"]]
        mac = bytes.fromhex(spec["mac"].replace(":", ""))
        identifier = bytes((mac[0] ^ 2,)) + mac[1:3] + b"\xff\xfe" + mac[3:]
        return [spec["address"], _nth(prefix, int.from_bytes(identifier))]

    def address(self, port: str, suffix: str) -> str:
        return self.addresses(port)[-1 if suffix else 0]

    def owner(self, address: str) -> str:
        return self._owners.get(address, "")

    def gateway_addresses(self, network: Spec) -> list[str]:
        if network.get("untagged"):
            return [network["gateway"]]
        return [_nth(network[key], 1) for key in ("cidr", "cidr6") if key in network and "router" in network]

    def gateway_ports(self, router: str) -> dict[str, Spec]:
        spec = self.routers[router]
        return {each["network"]: each for each in (spec.get("external"), *spec.get("further", ())) if each}

    def groups(self, port: str) -> set[str]:
        spec = self.ports[port]
        if "holders" in spec:
            return set.intersection(*map(self.groups, spec["holders"]))
        return set(spec.get("security_groups", self.network(port).get("security_groups", ())))

    def holder(self, port: str) -> str:
        """Return the port whose workload has a port's address when it runs, or ""."""
        spec = self.ports[port]
        holders = (each for each in spec.get("holders", ()) if spec["address"] in self.site.guests[each].extra)
        return next(holders, "") if "holders" in spec else port

    def workload(self, port: str) -> str:
        """Return the running workload that has a port's address, or ""."""
        holder = self.holder(port)
        return holder if holder and self.site.guests[holder].state == "running" else ""

    def route_behind_workload(self, router: str, address: str) -> Spec | None:
        routes = self.routers.get(router, {}).get("routes", ())
        return next((each for each in routes if within(address, each["to"]) and self.owner(each["via"])), None)

    # Filters.

    def may_use(self, port: str, address: str) -> bool:
        """Whether port security lets a workload use an address."""
        held = [each["address"] for each in self.ports.values() if port in each.get("holders", ())]
        own, route = self.addresses(port) + held, self.route_behind_workload(self.router(port), address)
        return not self.ports[port].get("port_security", True) or address in own or bool(route and route["via"] in own)

    def allows(self, port: str, direction: str, packet: Packet, *, by_groups: bool = True) -> bool:
        written = [self.site.objects["SecurityGroup", name].get(direction) for name in self.groups(port)]
        if not written or (direction == "out" and not any(written)):
            return True
        side, peer = ("from", packet.source) if direction == "in" else ("to", packet.target)
        rules = [rule for each in written if isinstance(each, list) for rule in each]
        rules = [rule for rule in rules if by_groups or f"{side}_groups" not in rule]
        return any(_matches_service(rule, packet) and self._matches_peer(rule, side, peer, port) for rule in rules)

    def _matches_peer(self, rule: Spec, side: str, peer: str, port: str) -> bool:
        prefixes, groups = rule.get(side, ()), set(rule.get(f"{side}_groups", ()))
        if not prefixes and not groups:
            return True
        owner = self.owner(peer)
        is_member = bool(owner and groups & self.groups(owner)) and self._identifies(peer, port)
        return any(within(peer, each) for each in prefixes) or is_member

    def _identifies(self, address: str, port: str) -> bool:
        """Whether an address stands for its owner in the rules of a port."""
        owner, suffix = self.owner(address), "6" if ":" in address else ""
        router = self.router(owner)
        if self.network(owner) is self.network(port) or (router and router == self.router(port)):
            return True
        if sum(within(address, each.get(f"cidr{suffix}")) for each in self.networks.values()) > 1:
            return False
        exits = self.gateway_ports(router).values() if router else ()
        has_bypass = not suffix and any(
            self.owner(each["via"]) for each in self.routers.get(router, {}).get("routes", ())
        )
        is_on_vlan = not router and "physnet" in self.network(owner)
        return has_bypass or is_on_vlan or not all(each.get(f"snat{suffix}") for each in exits)

    def _is_forged(self, packet: Packet, router: str) -> bool:
        """Whether a packet from outside has the address of a port behind a router that is a rule's peer."""
        owner, groups = self.owner(packet.source), self.site.of_kind("SecurityGroup").values()
        rules = [
            rule for spec in groups for key in ("in", "out") if spec.get(key) != "none" for rule in spec.get(key, ())
        ]
        peers = {name for rule in rules for key in ("from_groups", "to_groups") for name in rule.get(key, ())}
        is_inside = owner and self.router(owner) == router and "redirect" not in self.routers[router]["gateways"]
        if is_inside and packet.sender == owner and self.routers[router]["gateways"]["mode"] == "gateway-router":
            return False  # that translates its own addresses before the packet leaves
        return bool(is_inside and peers & self.groups(owner))

    def _reserves_port_53(self, port: str) -> bool:
        network = self.network(port)
        return "domain" in network and any(self.groups(each) for each in self.ports if self.network(each) is network)

    # Forwarding.

    def outcomes(self, packet: Packet) -> set[Outcome]:
        """Return what may happen to a packet: one outcome for each load balancer target and ECMP route."""
        if (own := self.seen_by(packet.sender)) is not self:
            return own.outcomes(packet)
        if packet.sender == OUTSIDE:
            found = set(self._from_upstream(packet))
        elif self.network(packet.sender).get("untagged") and not self.owner(packet.target):
            found = {self._to_physical_network(packet)}
        else:
            found = set(self._from_workload(packet))
        if packet.source_port:  # only the arrival counts, because OVN does not track all of these
            found = {replace(each, is_answered=None, path=(f"port {packet.source_port}", *each.path)) for each in found}
        if packet.query:  # only OVN knows the names, and it may intercept a query that it must not answer
            found = {each if each.receiver == "DNS" else replace(each, is_answered=False) for each in found}
            found |= {
                Outcome(reason="foreign name", path=each.path) for each in found if each.receiver not in ("", "DNS")
            }
        return found

    def names(self, network: str) -> list[str]:
        domain = self.networks[network].get("domain")
        named = self.site.of_kind("LoadBalancer") | self.ports
        return [f"{name}.{domain}" for name, spec in named.items() if domain and spec["network"] == network]

    def resolved_in(self, network: str) -> list[str]:
        """Return the names that a network's workloads can resolve."""
        spec = self.networks[network]
        is_shared = {"domain", "router"} <= spec.keys() and "physnet" not in spec
        others = [name for name, each in self.networks.items() if is_shared and each.get("router") == spec["router"]]
        return [name for each in {network, *others} for name in self.names(each)]

    def internal_balancers(self, address: str) -> list[Spec]:
        internal = (spec for spec in self.balancers if spec["network"] in self.networks)
        return [spec for spec in internal if address in (spec["address"], spec.get("address6"))]

    def _from_workload(self, packet: Packet) -> Iterator[Outcome]:
        sender = packet.sender
        network, router = self.network(sender), self.router(sender)
        is_local = within(packet.target, network.get(f"cidr{packet.suffix}"))
        bridged, is_distributed = self._bridged_floating_ips(packet)
        is_internal_name = packet.query in self.resolved_in(self.ports[sender]["network"])
        if bridged and bridged.get("distributed") and not is_distributed and not is_internal_name:
            # The connection fails. Whether its first packet arrives depends on the hosts of the two workloads.
            yield Outcome(reason="no_way_in", path=("bridged",))
        is_used = self.owner(packet.target) or self.internal_balancers(packet.target)
        if is_local and not is_used and packet.target not in self.gateway_addresses(network):
            yield Outcome(reason="unknown_address")
        elif not is_local and not router:
            yield Outcome(reason="no_router")
        elif not self.may_use(sender, packet.source):
            yield Outcome(reason="port_security")
        elif not self.allows(sender, "out", packet):
            yield Outcome(reason="security_group", path=("out rules",))
        elif packet.source_port == 53 and self._reserves_port_53(sender):
            yield Outcome(reason="reserved_port")
        elif is_internal_name:
            yield Outcome(receiver="DNS", is_answered=True, path=("internal DNS",))
        elif is_local and self.owner(packet.target):
            yield self._deliver(self.owner(packet.target), packet)
        elif balancer := self._balancer(packet, router):
            yield from self._balance(balancer, packet)
        else:
            yield from self._route(router, packet)

    def _to_physical_network(self, packet: Packet) -> Outcome:
        if not self.may_use(packet.sender, packet.source):
            return Outcome(reason="port_security")
        return _to_upstream(packet) if self.allows(packet.sender, "out", packet) else Outcome(reason="security_group")

    def _from_upstream(self, packet: Packet) -> Iterator[Outcome]:
        if (owner := self.owner(packet.target)) and self.network(owner).get("untagged"):
            yield self._deliver(owner, packet)
            return
        if self.internal_balancers(packet.target):
            is_routed = any(within(packet.target, prefix) for prefix in self.upstream_routes())
            yield Outcome(reason="no_way_in", path=("internal address", *["no NAT"] * is_routed))
            return
        for name, external in self.externals.items():
            if within(packet.target, external.get(f"cidr{packet.suffix}")):
                yield from self._in_external_network(name, packet)
                return
        for prefix, (router, port) in self.upstream_routes().items():
            if within(packet.target, prefix):
                owner = self.owner(packet.target)
                has_other_address = self._translated(router, port["network"], packet.target) != [packet.target] or any(
                    each["port"] == owner for each in self.floating_ips
                )
                takes_other_path = self._egress(router, replace(packet, target=packet.source)) != port["network"]
                for outcome in _via("no NAT", self._route(router, packet)):
                    yield replace(outcome, is_answered=None) if has_other_address or takes_other_path else outcome
                return
        yield Outcome(reason="no_way_in")

    def upstream_routes(self) -> dict[str, tuple[str, Spec]]:
        """Return the prefixes that upstream can route, with their router and a gateway port without SNAT."""
        prefixes = [
            (network[f"cidr{suffix}"], network["router"], suffix, True)
            for network in self.networks.values()
            for suffix in ("", "6")
            if "router" in network and f"cidr{suffix}" in network
        ]
        for name, router in self.routers.items():
            routes = (each for each in router.get("routes", ()) if self.owner(each["via"]))
            prefixes += [(each["to"], name, "", each.get("snat", False)) for each in routes]
        return {
            prefix: (router, port)
            for prefix, router, suffix, follows_snat in prefixes
            for port in reversed(self.gateway_ports(router).values())
            if f"address{suffix}" in port and not (follows_snat and port.get(f"snat{suffix}"))
        }

    def _route(self, router: str, packet: Packet) -> Iterator[Outcome]:
        networks = [each for each in self.networks.values() if each.get("router") == router]
        own = [address for each in networks for address in self.gateway_addresses(each)]
        if packet.target in own + self.router_addresses.get(router, []):
            yield _to_router(packet)
        elif any(within(packet.target, each.get(f"cidr{packet.suffix}")) for each in networks):
            owner = self.owner(packet.target)
            reason = "no_listener" if self.internal_balancers(packet.target) else "unknown_address"
            yield from _via("router", [self._deliver(owner, packet) if owner else Outcome(reason=reason)])
        elif route := self.route_behind_workload(router, packet.target):
            yield from _via("static route", [self._deliver(self.owner(route["via"]), packet)])
        elif external := self._egress(router, packet):
            yield from _via(self.routers[router]["gateways"]["mode"], self._leave(router, external, packet))
        else:
            yield Outcome(reason="no_route")

    def _egress(self, router: str, packet: Packet) -> str:
        """Return the external network to which the routing table sends a packet, or ""."""
        key = f"cidr{packet.suffix}"
        prefixes = {name: self.externals[name].get(key) for name in self.gateway_ports(router)}
        hops = [each["via"] for each in self.routers[router].get("routes", ()) if within(packet.target, each["to"])]
        found = [name for address in (packet.target, *hops) for name in prefixes if within(address, prefixes[name])]
        return (*found, *filter(prefixes.get, prefixes), "")[0]

    def _rerouted(self, external: str, packet: Packet) -> str:
        """A floating IP's network takes the place of the network that has the default route."""
        owner = self.owner(packet.source)
        floating = next((each for each in self.floating_ips if each["port"] == owner), None)
        return floating["network"] if floating and not packet.suffix and external == "public" else external

    def _leave(self, router: str, external: str, packet: Packet) -> Iterator[Outcome]:
        external = self._rerouted(external, packet)
        is_connected = within(packet.target, self.externals[external].get(f"cidr{packet.suffix}"))
        bridged, is_distributed = self._bridged_floating_ips(packet)
        skips_snat = bridged and not is_distributed
        for source in [packet.source] if skips_snat else self._translated(router, external, packet.source):
            sent = replace(packet, source=source)
            onward = self._in_external_network(external, sent) if is_connected else [_to_upstream(sent)]
            for outcome in _via(self._nat_label(packet.source, source), onward):
                # Only the upstream router can have a route back to an address that is not translated.
                back = [port["network"] for each, (_, port) in self.upstream_routes().items() if within(source, each)]
                is_sure = source != packet.source or (outcome.receiver == OUTSIDE and back == [external])
                is_sure &= not bridged or bridged.get("distributed", False)
                yield outcome if is_sure else replace(outcome, is_answered=None)

    def _bridged_floating_ips(self, packet: Packet) -> tuple[Spec | None, bool]:
        """Return the target if it is a floating IP of the sender's bridged router, and if its own is distributed."""
        key, router = f"address{packet.suffix}", self.router(packet.sender)
        is_bridged = "redirect" in self.routers.get(router, {}).get("gateways", ())
        own = [each for each in self.floating_ips if is_bridged and key in each and self.router(each["port"]) == router]
        is_distributed = any(each["port"] == self.owner(packet.source) and each.get("distributed") for each in own)
        return next((each for each in own if each[key] == packet.target), None), is_distributed

    def _nat_label(self, before: str, after: str) -> str:
        floating = next((each for each in self.floating_ips if after in each.values()), None)
        return _floating_label(floating) if floating else "no NAT" if before == after else "SNAT"

    def _translated(self, router: str, external: str, source: str) -> list[str]:
        """Return the source addresses that a packet can have after it has left through a gateway port."""
        suffix, port = "6" if ":" in source else "", self.owner(source)
        gateway_port = self.gateway_ports(router)[external]
        for floating in self.floating_ips:
            if (floating["port"], floating["network"]) == (port, external) and f"address{suffix}" in floating:
                return [floating[f"address{suffix}"]]
        route = self.route_behind_workload(router, source)
        if not port and not (route and route.get("snat")):
            return [source]
        network = self.ports[port or self.owner(route["via"])]["network"]
        for key, name in () if suffix else (("ports", port), ("networks", network)):
            for outgoing in gateway_port.get("outgoing", ()):
                if name in outgoing.get(key, ()):
                    return [outgoing["address"]]
        prefix = self.externals[external][f"cidr{suffix}"]
        own = [each for each in self.router_addresses[router] if within(each, prefix)]
        return own if gateway_port.get(f"snat{suffix}") else [source]

    def _in_external_network(self, name: str, packet: Packet) -> Iterator[Outcome]:
        key = f"address{packet.suffix}"
        floating = next((each for each in self.floating_ips if each.get(key) == packet.target), None)
        if packet.target == self.externals[name][f"gateway{packet.suffix}"]:
            yield _to_upstream(packet)
        elif floating and self._is_forged(packet, self.router(floating["port"])):
            yield Outcome(reason="forged_source")
        elif floating:
            inside = replace(packet, target=self.address(floating["port"], packet.suffix))
            outcome = self._deliver(floating["port"], inside)
            reply = replace(packet, source=inside.target, target=packet.source)
            if self._rerouted(self._egress(self.router(floating["port"]), reply), reply) != name:
                outcome = replace(outcome, is_answered=None)  # a route sends the reply to another external network
            yield from _via(f"to {_floating_label(floating)}", [outcome])
        elif balancer := self._balancer(packet):
            yield from self._balance(balancer, packet)
        elif any(packet.target in each for each in self.router_addresses.values()):
            yield _to_router(packet)
        else:
            yield Outcome(reason="no_listener")
            if any(self._is_forged(packet, router) for router in self.routers):  # a router may answer for the address
                yield Outcome(reason="forged_source")

    def _balancer(self, packet: Packet, router: str = "") -> Spec | None:
        for spec in self.balancers:
            (listener,) = spec["ports"]
            socket = (spec.get(f"address{packet.suffix}"), spec["protocol"], listener["port"])
            is_local = not router or router == self.router(listener["targets"][0]["port"])
            if socket == (packet.target, packet.protocol, packet.port) and is_local:
                return spec
        return None

    def _balance(self, spec: Spec, packet: Packet) -> Iterator[Outcome]:
        targets, label = spec["ports"][0]["targets"], "load balancer"
        if "health_check" in spec:
            label = "checked load balancer"
            targets = [each for each in targets if self._passes_health_check(each["port"], spec["protocol"])]
        if network := self.networks.get(spec["network"]):
            label = f"{label} in {'the same' if network is self.network(packet.sender) else 'another'} network"
        if not targets:
            yield Outcome(reason="no_target")
        for each in targets:
            address = self.address(each["port"], packet.suffix)
            inside = replace(packet, target=address, port=each.get("target_port", packet.port))
            outcome = self._deliver(each["port"], inside)
            if address == packet.source:  # rules may allow either address, and the target sees the load balancer's
                if outcome.reason:
                    outcome = self._deliver(each["port"], replace(inside, source=packet.target))
                outcome = replace(outcome, source=outcome.source and packet.target, path=("hairpin", *outcome.path))
            elif self.workload(each["port"]) == packet.sender:  # it receives a packet from one of its own addresses
                outcome = replace(outcome, is_answered=None)
            yield from _via(label, [outcome])

    def _passes_health_check(self, port: str, protocol: str) -> bool:
        """A running workload that lacks its secondary address ignores the probes, which for UDP counts as healthy."""
        if workload := self.workload(port):
            return self.site.guests[workload].is_serving
        holders = self.ports[port].get("holders", ())
        return protocol == "udp" and len(holders) == 1 and self.site.guests[holders[0]].state == "running"

    def _deliver(self, port: str, packet: Packet) -> Outcome:
        path = ("virtual IP",) if "holders" in self.ports[port] else ()
        workload, filtering = self.workload(port), self.holder(port)
        if filtering and self.groups(filtering):
            path += ("in rules",)
        if filtering and not self.allows(filtering, "in", packet):
            return Outcome(reason="security_group", is_unattached=not workload, path=path)
        if not workload:
            return Outcome(reason="not_attached", path=path)
        if not self.allows(workload, "in", packet, by_groups=False):
            path += ("group as peer",)
        is_answered = packet.protocol != "udp" or self.site.guests[workload].is_serving
        outcome = replace(_to_upstream(packet), receiver=workload, is_answered=is_answered, path=path)
        return replace(outcome, is_answered=None) if self._looks_like_hairpin(port, packet) else outcome

    def _looks_like_hairpin(self, port: str, packet: Packet) -> bool:
        """Whether SNAT gave a packet the address of a load balancer with the same target: a documented limit."""
        return any(
            (packet.source, packet.protocol) == (spec["address"], spec["protocol"])
            and (port, packet.port) == (each["port"], each.get("target_port", spec["ports"][0]["port"]))
            for spec in self.balancers
            for each in spec["ports"][0]["targets"]
        )


def _matches_service(rule: Spec, packet: Packet) -> bool:
    ranges = [[int(end) for end in str(each).split("-")] for each in rule.get("ports", ())]
    return (
        rule["protocol"] in ("any", packet.protocol)
        and "echo-request" in rule.get("types", ["echo-request"])
        and (not ranges or any(ends[0] <= packet.port <= ends[-1] for ends in ranges))
    )


def _to_upstream(packet: Packet) -> Outcome:
    is_answered = packet.target in (*FAR, PUBLIC["gateway"], PUBLIC6["gateway6"], PARTNER["gateway"])
    return Outcome(
        receiver=OUTSIDE, source=packet.source, target=packet.target, port=packet.port, is_answered=is_answered
    )


def _to_router(packet: Packet) -> Outcome:
    if packet.protocol == "icmp":
        return Outcome(receiver="router", is_answered=True)
    return Outcome(reason="routers_own", is_answered=None)


def _floating_label(spec: Spec) -> str:
    return " ".join((*(each for each in ("distributed", "stateless") if spec.get(each)), "floating IP"))


def _via(feature: str, outcomes: Iterator[Outcome] | list[Outcome]) -> Iterator[Outcome]:
    return (replace(each, path=(feature, *each.path)) for each in outcomes)
