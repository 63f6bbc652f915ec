"""Benchmark: how the logical flows grow with each kind of object, in each gateway mode.

    .venv/bin/python -m bench.flow_growth [--count N] [CASE...]

It compiles N and then 10 N objects for a real ovn-northd, and compares the flows that they add to an empty site.
"""

import argparse
import asyncio
import json
import tempfile
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

from bench.line import Goal, print_line
from tests.daemons.ovn_central import OvnCentral

from ovenbird.model.manifests.documents import parse_documents
from ovenbird.plan.admission.admit import AdmissionContext, admit
from ovenbird.plan.capabilities import Capabilities
from ovenbird.plan.northbound.diff import audit
from ovenbird.plan.objects.gateway_ports import gateway_ports_of
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.objects.mtu import CompileContext
from ovenbird.plan.objects.rows import Placement

FACTOR, MOST = 10, 12
MODES = ("active-standby", "shared", "gateway-router", "active-active")
Objects = Iterator[tuple[str, str, dict[str, Any]]]


def _site(mode: str) -> Objects:
    outside = {"cidr": "172.16.0.0/16", "gateway": "172.16.0.1", "cidr6": "2001:db8::/64", "gateway6": "2001:db8::1"}
    yield "ExternalNetwork", "public", {"physnet": "ext", **outside}
    yield from _router(mode, 0)
    yield "SecurityGroup", "group", {"in": [{"from_groups": ["group"]}]}


def _router(mode: str, number: int) -> Objects:
    external = {"network": "public", "snat6": True}
    yield "Router", f"r{number}", {"external": external, "gateways": {"mode": mode}}
    yield from _network(number, f"r{number}")


def _network(number: int, router: str | None = "r0", **fields: object) -> Objects:
    prefixes = {"cidr": f"10.{number // 16}.{number % 16 * 16}.0/20", "cidr6": f"fd00:{number + 1:x}::/64"}
    yield "Network", f"net{number}", {"router": router, **prefixes, **fields}
    yield "Port", f"first{number}", {"network": f"net{number}"}


def _port(number: int, **fields: object) -> Objects:
    yield "Port", f"vm{number}", {"network": "net0", **fields}


def _floating_ip(number: int, port: str = "", **fields: object) -> Objects:
    yield from () if port else _port(number)
    yield "FloatingIP", f"ip{number}", {"network": "public", "port": port or f"vm{number}", **fields}


def _balancer(number: int, network: str = "public", port: str = "") -> Objects:
    yield from () if port else _port(number)
    listener = {"port": 80, "targets": [{"port": port or f"vm{number}"}]}
    yield "LoadBalancer", f"lb{number}", {"network": network, "ports": [listener], "health_check": {}}


def _group(number: int) -> Objects:
    yield "SecurityGroup", f"group{number}", {"in": [{"from_groups": [f"group{number}"]}]}
    yield from _port(number, security_groups=[f"group{number}"])


def _external_network(number: int) -> Objects:
    spec = {"physnet": "ext", "vlan": number, "cidr": f"172.{17 + number // 256}.{number % 256}.0/24"}
    yield "ExternalNetwork", f"outside{number}", spec
    yield "Router", f"r{number}", {"external": {"network": f"outside{number}"}}


def _with_balancer(objects: Objects, number: int) -> Objects:
    """Give the network with this number a load balancer."""
    yield from objects
    yield "Port", f"target{number}", {"network": f"net{number}"}
    yield from _balancer(number, port=f"target{number}")


def _with_floating_ip(objects: Objects, number: int) -> Objects:
    yield from objects
    yield from _floating_ip(number, f"first{number}")


def _whole_router(mode: str, number: int) -> Objects:
    return _with_floating_ip(_with_balancer(_router(mode, number), number), number)


def _cases() -> Iterator[tuple[str, str, Callable[[int], Objects]]]:
    """Yield each name with its gateway mode and the function that makes its object with a given number."""
    usual = MODES[0]
    yield "ports", usual, _port
    yield "ports-in-one-group", usual, partial(_port, security_groups=["group"])
    yield "security-groups", usual, _group
    yield "isolated-networks", usual, partial(_network, router=None)
    yield "networks-with-dns", usual, partial(_network, domain="example.test", dns=["192.0.2.1"])
    yield "vlan-networks", usual, lambda number: _network(number, physnet="ext", vlan=number)
    yield "external-networks", usual, _external_network
    yield "distributed-floating-ips", usual, partial(_floating_ip, distributed=True)
    yield "internal-load-balancers", usual, partial(_balancer, network="net0")
    for mode in MODES:
        yield f"{mode}/routers", mode, partial(_whole_router, mode)
        yield f"{mode}/networks", mode, lambda number: _with_balancer(_network(number), number)
        yield f"{mode}/networks-with-floating-ips", mode, lambda number: _with_floating_ip(_network(number), number)
        yield f"{mode}/floating-ips", mode, _floating_ip
        yield f"{mode}/load-balancers", mode, _balancer


CASES = {name: (mode, make) for name, mode, make in _cases()}


async def count_flows(case: str, counts: tuple[int, ...]) -> list[int]:
    """Return the number of logical flows with each of these numbers of a case's objects."""
    mode, make = CASES[case]
    found = []
    with tempfile.TemporaryDirectory() as directory:
        async with OvnCentral(Path(directory)) as ovn:
            capabilities = Capabilities(ovn.client.schema.version)
            for count in counts:
                objects = [*_site(mode), *(one for number in range(1, count + 1) for one in make(number))]
                inventory = _admitted(objects, capabilities)
                ports = (port for router in inventory.of_kind("Router").values() for port in gateway_ports_of(router))
                placement = Placement(routers={port.name: (("g1", 100), ("g2", 90)) for port in ports})
                context = CompileContext(placement=placement, capabilities=capabilities)
                await ovn.execute(audit(inventory, context, ovn.index()))
                ovn.realise()
                found.append(len(ovn.sbctl("--bare", "--columns=priority", "list", "Logical_Flow").split()))
    return found


def _admitted(objects: list[tuple[str, str, dict[str, Any]]], capabilities: Capabilities) -> Inventory:
    text = "\n".join(json.dumps({"kind": kind, "name": name, "spec": spec}) for kind, name, spec in objects)
    admission = admit(
        Inventory(),
        parse_documents(text, "bench"),
        physnets=frozenset({"ext"}),
        underlay_mtu=1500,
        revision=1,
        around=AdmissionContext(capabilities=capabilities),
    )
    return Inventory(change.new for change in admission.changes if change.new)


def main() -> None:
    """Print one line for each case."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("cases", nargs="*", metavar="CASE", help=f"of {', '.join(CASES)}; by default all")
    parser.add_argument("--count", type=int, default=10)
    arguments = parser.parse_args()
    if unknown := set(arguments.cases) - CASES.keys():
        parser.error(f"there is no case {', '.join(sorted(unknown))}")
    for case in arguments.cases or CASES:
        base, few, many = asyncio.run(count_flows(case, (0, arguments.count, FACTOR * arguments.count)))
        ratio = round((many - base) / (few - base), 1)
        name = f"logical flows of {FACTOR * arguments.count} beside {arguments.count}: {case}"
        print_line({"name": name, "ours": many - base, "peer": few - base, "ratio": ratio}, Goal("ratio", "<=", MOST))


if __name__ == "__main__":
    main()
