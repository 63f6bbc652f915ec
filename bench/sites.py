"""Generates the sites at which the benchmarks measure. `reference` is the one that the published figures mean.

    .venv/bin/python -m bench.sites reference > site.yaml

Each router has its own networks, ports and addresses. The upstream router must have the addresses of `Site.outside`.
"""

import argparse
import json
from collections.abc import Iterator
from dataclasses import dataclass
from ipaddress import IPv4Address
from typing import Any

from ovenbird_lab.drill.load.testbed import document

PER_NETWORK = 100
"""Routers on one external network. With many more, a broadcast exceeds Open vSwitch's limit of resubmits."""
ALLOWLIST = "allowlist"
TARGETS = 5

type Document = dict[str, Any]


@dataclass(frozen=True, slots=True, kw_only=True)
class Site:
    """The number of routers, and what each of them has."""

    routers: int
    networks: int = 1
    ports: int = 5
    floating_ips: int = 1
    load_balancers: int = 0
    rules: int = 0
    """The size of each of its two security groups; 0 for none."""
    allowlisted: int = 0
    """The addresses that it adds to one large group, which a single port of the site has."""
    is_bare: bool = False
    """Whether only the `sampled` routers have all this."""

    @property
    def sampled(self) -> list[int]:
        """The routers that carry measured traffic. Without a workload, an external network does not fail over."""
        return sorted({*range(0, self.routers, PER_NETWORK), self.routers // 2, self.routers - 1})

    @property
    def outside(self) -> list[Document]:
        """The upstream router's addresses, as in a lab file."""
        firsts = range(0, self.routers, PER_NETWORK)
        return [{"address": f"{upstream_of(router)}/22", "vlan": _vlan_of(router)} for router in firsts]

    def documents(self) -> Iterator[Document]:
        """Yield all objects."""
        for router in range(0, self.routers, PER_NETWORK):
            vlan, upstream = _vlan_of(router), upstream_of(router)
            spec = {"physnet": "ext", "vlan": vlan, "cidr": f"{upstream - 1}/22", "gateway": str(upstream)}
            yield document("ExternalNetwork", f"v{vlan}", spec)
        if self.allowlisted:
            first = IPv4Address("198.18.0.1")
            # They are not adjacent, so that nothing can merge them.
            peers = [f"{first + 2 * number}/32" for number in range(self.allowlisted * self.routers)]
            rules = [{"protocol": "icmp"}, {"protocol": "tcp", "ports": [443], "from": peers}]
            yield document("SecurityGroup", ALLOWLIST, {"in": rules})
        for router in range(self.routers):
            # Without automatic failback, no router moves between two measurements.
            spec = {"external": {"network": f"v{_vlan_of(router)}"}, "gateways": {"failback": "manual"}}
            yield document("Router", f"r{router}", spec)
            if not self.is_bare or router in self.sampled:
                yield from self._behind(router)

    def manifest(self) -> str:
        """Return all objects as the text of a file."""
        return "".join(f"---\n{json.dumps(each)}\n" for each in self.documents())

    def _behind(self, router: int) -> Iterator[Document]:
        external, web, back = f"v{_vlan_of(router)}", f"r{router}-web", f"r{router}-back"
        if self.rules:
            yield self._group(web, {"protocol": "tcp", "ports": [80, 443]}, router)
            yield self._group(back, {"from_groups": [web]}, router)
        for number in range(self.networks):
            cidr = f"{IPv4Address('10.0.0.0') + 256 * (router * self.networks + number)}/24"
            groups = {"security_groups": [back if number else web]} if self.rules else {}
            yield document("Network", f"r{router}-n{number}", {"cidr": cidr, "router": f"r{router}", **groups})
        for number in range(self.ports):
            is_listed = self.allowlisted and (router, number) == (0, self.ports - 1)
            groups = {"security_groups": [ALLOWLIST]} if is_listed else {}
            spec = {"network": f"r{router}-n{number % self.networks}", **groups}
            yield document("Port", port_name(router, number), spec)
        in_web = [port_name(router, number) for number in range(0, self.ports, self.networks)]
        for port in in_web[: self.floating_ips]:
            yield document("FloatingIP", port, {"network": external, "port": port})
        for number in range(self.load_balancers):
            ports = [{"port": 80, "targets": [{"port": port} for port in in_web[-TARGETS:]]}]
            yield document("LoadBalancer", f"r{router}-lb{number}", {"network": external, "ports": ports})

    def _group(self, name: str, first: Document, router: int) -> Document:
        others = (
            {"protocol": "tcp", "ports": [7000 + number], "from": [f"100.{64 + number}.{router % 256}.0/24"]}
            for number in range(self.rules - 2)
        )
        return document("SecurityGroup", name, {"in": [first, {"protocol": "icmp"}, *others]})


def _tenants(count: int) -> Site:
    return Site(routers=count, networks=3, ports=50, floating_ips=5, load_balancers=1, rules=20, allowlisted=50)


SITES = {
    "one": _tenants(1),
    "reference": _tenants(100),
    "many": Site(routers=500),
    "wide": Site(routers=15, networks=10, ports=300, floating_ips=25, load_balancers=10, rules=40),
    "bare-100": Site(routers=100, is_bare=True),
    "bare-500": Site(routers=500, is_bare=True),
}


def port_name(router: int, number: int) -> str:
    """Return the name of a router's port. Its floating IP has the same name; port 0 has one, and port 1 has none."""
    return f"r{router}-p{number}"


def upstream_of(router: int) -> IPv4Address:
    """Return the address of a router's next hop."""
    return IPv4Address(f"172.{20 + router // PER_NETWORK}.0.1")


def _vlan_of(router: int) -> int:
    return 101 + router // PER_NETWORK


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("site", choices=SITES)
    print(SITES[parser.parse_args().site].manifest(), end="")
