"""Selects the streams of a live drill: those given by the operator, or pings from this host's workloads.

Only ICMP echo requests are used, so no listener is needed and the workloads' applications are not affected. This module
does not send packets itself.
"""

from collections.abc import Iterator, Mapping, Sequence
from ipaddress import AddressValueError, IPv4Address
from typing import Any

from ovenbird.model.errors import Refused, UserError
from ovenbird_lab.drill.load.load import Stream
from ovenbird_lab.drill.load.testbed import Api

HOST = "host"
"""The workload name that stands for the host itself."""
MAX_WORKLOADS = 4


def parse(text: str, node: str) -> Stream:
    """Parse `WORKLOAD=ADDRESS` into a stream. Raises `UserError`."""
    workload, _, target = text.partition("=")
    try:
        address = str(IPv4Address(target))
    except AddressValueError:
        workload = ""
    if not workload:
        raise UserError(
            f'stream "{text}" is not of the form WORKLOAD=ADDRESS', hint="for example: --stream vm1=172.16.0.254"
        )
    return _stream(f"{workload}-{address}", node, workload, address)


def discover(api: Api, node: str) -> list[Stream]:
    """Return ping streams between workloads and to their external next hop. Raises `Refused` if there are none."""
    attached = [one for one in api.get("/v1/attachments")["attachments"] if _is_attached(one)]
    ports = {one["name"]: one for one in _objects(api, "Port")}
    addresses = {
        one["port"]: str(ports[one["port"]]["assigned"]["address"]) for one in attached if one["port"] in ports
    }
    here = [
        one["port"]
        for one in attached
        if one["node"] == node and one["spec"].get("type") == "namespace" and one["port"] in ports
    ]
    next_hops = _next_hops(api, ports)
    streams = [
        stream
        for workload in here[:MAX_WORKLOADS]
        for stream in _workload_streams(
            workload, node, next_hops.get(workload), _peer(workload, attached, ports), addresses
        )
    ]
    if not streams:
        raise Refused(
            f"there is nothing to measure: no workload with its own network namespace is attached on {node}",
            code="no_streams",
            subject=node,
            hint=(
                "specify a target with --stream WORKLOAD=ADDRESS, or --stream host=ADDRESS to ping from the host itself"
            ),
        )
    return streams


def _workload_streams(
    workload: str, node: str, next_hop: str | None, peer: str | None, addresses: Mapping[str, str]
) -> Iterator[Stream]:
    if next_hop:
        yield _stream(f"{workload}-outside", node, workload, next_hop)
    if peer:
        yield _stream(f"{workload}-{peer}", node, workload, addresses[peer])


def _peer(workload: str, attached: Sequence[Mapping[str, Any]], ports: Mapping[str, Any]) -> str | None:
    """Return another attached workload on the same network, preferably on another host."""
    node_of_port = {one["port"]: one["node"] for one in attached}
    network = ports[workload]["spec"]["network"]
    others = [
        name
        for name in node_of_port
        if name != workload and name in ports and ports[name]["spec"]["network"] == network
    ]
    return min(others, key=lambda name: (node_of_port[name] == node_of_port[workload], name), default=None)


def _next_hops(api: Api, ports: Mapping[str, Any]) -> dict[str, str]:
    """Return the next hop of each port's router, for the ports that have one."""
    networks = {one["name"]: one["spec"] for one in _objects(api, "Network")}
    routers = {one["name"]: one["spec"] for one in _objects(api, "Router")}
    external = {one["name"]: one["spec"] for one in _objects(api, "ExternalNetwork")}
    hops = {}
    for name, port in ports.items():
        router = routers.get(str(networks.get(port["spec"]["network"], {}).get("router")), {})
        network = external.get(str((router.get("external") or {}).get("network")), {})
        if network.get("gateway"):
            hops[name] = str(network["gateway"])
    return hops


def _objects(api: Api, kind: str) -> list[dict[str, Any]]:
    return list(api.get("/v1/objects", query={"kind": kind})["objects"])


def _is_attached(one: Mapping[str, Any]) -> bool:
    return (one.get("status") or {}).get("state") == "attached"


def _stream(name: str, node: str, workload: str, target: str) -> Stream:
    return Stream(name=name, node=node, workload="" if workload == HOST else workload, target=target)
