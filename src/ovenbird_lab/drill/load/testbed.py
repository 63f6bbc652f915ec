"""The testbed of a drill: two small networks behind their own router, with workloads whose traffic is measured.

A drill must not depend on existing objects or leave anything behind. It declares objects whose names start with
`drill-`, attaches workloads, and removes all of them afterwards. Leftovers of a killed run are found by that prefix and
reused or removed. An existing external network is reused, because two cannot share a physical network. This module must
not modify an object that it did not declare.
"""

import contextlib
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from ipaddress import IPv6Network
from itertools import batched
from typing import Any, Protocol

from ovenbird.model.errors import OvenbirdError, Refused, Timeout
from ovenbird.model.ipv6 import PREFIX_LEN
from ovenbird.process.waiting import attempts
from ovenbird_lab.drill.load import writer
from ovenbird_lab.drill.load.load import Place, Stream

PREFIX = "drill-"
ROUTER, NETWORK, FAR_NETWORK = "drill-r", "drill-net", "drill-far"
SNAT_PORT, FIP_PORT, DISTRIBUTED_PORT = "drill-snat", "drill-fip", "drill-dfip"
"""`NETWORK` has a workload without a floating IP and one with; `FAR_NETWORK` has one with a distributed floating IP.

Each floating IP has the name of its port.
"""
CLOSED, SERVED = "drill-closed", "drill-served"
"""Security groups: one for the port without a floating IP, which denies all ingress, and one for the other ports."""
EXTERNAL = "drill-ext"
CIDR, FAR_CIDR = "10.213.0.0/24", "10.213.1.0/24"
CIDR6 = "fd00:d1:0:1::/64"
FLOATING_NUMBER = 0xD1
"""Offset of the floating IP's IPv6 address within the external network's prefix."""
OUTSIDE_NODE = "outside"
GATEWAYS = {"failback": "delayed", "failback_delay_s": 2}
"""The default failback policy with a shorter delay, because each run waits for the failback."""
ALLOW_ANY = [{"protocol": "icmp"}, {"protocol": "tcp"}]
POLL_S = 0.1
DELETE_BATCH_SIZE = 500


class Api(Protocol):
    """The subset of the HTTP API client that drills use."""

    def get(self, path: str, *, query: Mapping[str, str] | None = None, timeout_s: float = 15.0) -> dict[str, Any]:
        """Send a GET request."""

    def post(self, path: str, body: Any, *, timeout_s: float = 60.0) -> dict[str, Any]:
        """Send a POST request."""

    def delete(self, path: str, *, timeout_s: float = 60.0) -> dict[str, Any]:
        """Send a DELETE request."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Testbed:
    """The names and addresses of a prepared testbed."""

    router: str
    external: str
    outside: str
    """Address of the upstream router, which answers pings."""
    floating_address: str
    """Address of the centralized floating IP."""
    distributed_address: str
    router_address: str
    """The router's address in the external network, used for SNAT and in its ARP replies."""
    workloads: Mapping[str, str]
    """Port -> the node that it is attached on."""
    addresses: Mapping[str, str]
    """Port -> its address."""
    outside6: str = ""
    """IPv6 address of the upstream router. If it is empty, IPv6 is not measured."""
    floating_address6: str = ""
    has_groups: bool = False
    """Whether the workloads have security groups."""

    @property
    def gateway_addresses(self) -> tuple[str, ...]:
        """Addresses for which only the active gateway may answer ARP."""
        return tuple(address for address in (self.router_address, self.floating_address) if address)

    @property
    def gateway_port(self) -> str:
        """Logical port that the active gateway claims."""
        return f"cr-{self.router}_{self.external}"


def prepare(
    api: Api,
    computes: Sequence[str],
    *,
    outside: str,
    physnet: str,
    outside6: str = "",
    idle: bool = False,
    has_groups: bool = False,
    timeout_s: float = 60.0,
) -> Testbed:
    """Declare and attach the testbed, and return when it is ready for traffic.

    `outside6` is the upstream router's IPv6 address; an existing external network must have IPv6 for it to be used.
    With `idle`, the router has no networks or workloads. With `has_groups`, security groups allow only the traffic that
    `streams` returns. Raises `Refused` if there is no compute host, and `Timeout` with the chassis or port that is not
    ready.
    """
    if not computes and not idle:
        raise Refused("a drill needs a compute host for its workloads", code="no_compute")
    external, extra, prefix6 = _external_network(api, outside, physnet, outside6)
    floating6 = str(IPv6Network(prefix6)[FLOATING_NUMBER]) if prefix6 and not idle else ""
    delete_written_ports(api)
    documents = [*extra, *_documents(external, floating6, idle=idle, has_groups=has_groups)]
    text = "---\n".join(json.dumps(document) + "\n" for document in documents)
    response = api.post("/v1/apply", {"documents": [{"file": "drill", "text": text}], "dry_run": False})
    places = () if idle else ((SNAT_PORT, 0), (FIP_PORT, -1), (DISTRIBUTED_PORT, -1))
    workloads = {port: computes[at] for port, at in places}
    for port, node in workloads.items():
        attach(api, port, node)
    wait_attached(api, list(workloads), timeout_s)
    api.post("/v1/wait", {"revision": response.get("revision"), "timeout_s": timeout_s}, timeout_s=timeout_s + 5)
    return Testbed(
        router=ROUTER,
        external=external,
        outside=outside,
        floating_address="" if idle else assigned(api, "FloatingIP", FIP_PORT),
        distributed_address="" if idle else assigned(api, "FloatingIP", DISTRIBUTED_PORT),
        router_address=assigned(api, "Router", ROUTER),
        workloads=workloads,
        addresses={port: assigned(api, "Port", port) for port in workloads},
        outside6=outside6 if floating6 else "",
        floating_address6=floating6,
        has_groups=has_groups,
    )


def streams(testbed: Testbed) -> tuple[Stream, ...]:
    """Return all streams of the testbed. The names of streams between workloads start with "east-west"."""
    outside = Place(OUTSIDE_NODE)
    if not testbed.workloads:
        return (stream("from-outside", outside, outside, testbed.router_address),)
    snat, fip, far = (Place(testbed.workloads[port], port) for port in (SNAT_PORT, FIP_PORT, DISTRIBUTED_PORT))
    address = testbed.addresses
    by_ipv6 = (
        stream("snat-ipv6", snat, outside, testbed.outside6),
        stream("from-outside-ipv6", outside, fip, testbed.floating_address6),
    )
    return (
        stream("east-west", snat, fip, address[FIP_PORT]),
        stream("east-west-udp", snat, fip, address[FIP_PORT], "udp"),
        stream("east-west-tcp", snat, fip, address[FIP_PORT], "tcp"),
        stream("east-west-routed", snat, far, address[DISTRIBUTED_PORT]),
        stream("east-west-routed-tcp", snat, far, address[DISTRIBUTED_PORT], "tcp"),
        stream("snat", snat, outside, testbed.outside),
        stream("snat-udp", snat, outside, testbed.outside, "udp"),
        stream("snat-tcp", snat, outside, testbed.outside, "tcp"),
        stream("floating-ip", fip, outside, testbed.outside),
        stream("distributed", far, outside, testbed.outside),
        stream("from-outside", outside, fip, testbed.floating_address),
        stream("from-outside-tcp", outside, fip, testbed.floating_address, "tcp"),
        stream("distributed-from-outside", outside, far, testbed.distributed_address),
        *(by_ipv6 if testbed.outside6 else ()),
    )


def forbidden(testbed: Testbed) -> tuple[Stream, ...]:
    """Return the streams that the security groups must drop: east-west, inbound through the gateway, and outbound."""
    if not testbed.workloads or not testbed.has_groups:
        return ()
    outside = Place(OUTSIDE_NODE)
    snat, fip, far = (Place(testbed.workloads[port], port) for port in (SNAT_PORT, FIP_PORT, DISTRIBUTED_PORT))
    found = (
        stream("forbidden-east-west", fip, snat, testbed.addresses[SNAT_PORT]),
        stream("forbidden-from-outside", outside, fip, testbed.floating_address, "udp"),
        stream("forbidden-to-outside", far, outside, testbed.outside, "udp"),
    )
    return tuple(replace(one, is_forbidden=True) for one in found)


def delete_written_ports(api: Api) -> None:
    """Delete the ports that the writer declared, in batches that a small cluster can handle."""
    there = api.get("/v1/objects", query={"kind": "Port"})["objects"]
    names = sorted(str(item["name"]) for item in there if str(item["name"]).startswith(writer.PREFIX))
    for batch in batched(names, DELETE_BATCH_SIZE, strict=False):
        part = [{"kind": "Port", "name": name} for name in batch]
        api.post("/v1/delete", {"objects": part, "dry_run": False})


def tear_down(api: Api) -> None:
    """Remove the testbed. Idempotent, and also works after a killed run."""
    for attachment in api.get("/v1/attachments")["attachments"]:
        if str(attachment["port"]).startswith(PREFIX):
            api.delete(f"/v1/attachments/{attachment['port']}")
    delete_written_ports(api)
    ours = [
        {"kind": item["kind"], "name": item["name"]}
        for item in api.get("/v1/objects")["objects"]
        if str(item["name"]).startswith(PREFIX)
    ]
    if ours:
        api.post("/v1/delete", {"objects": ours, "dry_run": False})


def _external_network(api: Api, outside: str, physnet: str, outside6: str) -> tuple[str, list[dict[str, Any]], str]:
    """Return the external network's name, the documents to declare for it, and its IPv6 prefix if it has `outside6`."""
    for item in api.get("/v1/objects", query={"kind": "ExternalNetwork"})["objects"]:
        spec = item["spec"]
        if spec["physnet"] == physnet and spec.get("gateway") == outside and not spec.get("vlan"):
            borrowed = spec.get("gateway6") == outside6 if outside6 else False
            return str(item["name"]), [], str(spec["cidr6"]) if borrowed else ""
    first_three = outside.rsplit(".", 1)[0]
    spec = {
        "physnet": physnet,
        "cidr": f"{first_three}.0/24",
        "gateway": outside,
        "pool": [f"{first_three}.200-{first_three}.219"],
    }
    prefix6 = str(IPv6Network((outside6, PREFIX_LEN), strict=False)) if outside6 else ""
    if prefix6:
        spec |= {"cidr6": prefix6, "gateway6": outside6}
    return EXTERNAL, [document("ExternalNetwork", EXTERNAL, spec)], prefix6


def _documents(external: str, floating6: str, *, idle: bool, has_groups: bool) -> list[dict[str, Any]]:
    distributed = {"network": external, "port": DISTRIBUTED_PORT, "distributed": True}
    gateway_port = {"network": external, "snat": True, **({"snat6": True} if floating6 else {})}
    alone = [
        document("Router", ROUTER, {"external": gateway_port, "gateways": GATEWAYS}),
        document("Network", writer.NETWORK, {"cidr": writer.CIDR, "dhcp": False}),
    ]
    if idle:
        return alone
    floating = {"address6": floating6} if floating6 else {}
    served = {"in": [*ALLOW_ANY, {"protocol": "udp", "from": [CIDR]}], "out": ALLOW_ANY}
    groups = [document("SecurityGroup", CLOSED, {}), document("SecurityGroup", SERVED, served)]
    closes, serves = ({"security_groups": [name] if has_groups else "none"} for name in (CLOSED, SERVED))
    return [
        *alone,
        *(groups if has_groups else ()),
        document("Network", NETWORK, {"cidr": CIDR, "router": ROUTER, **({"cidr6": CIDR6} if floating6 else {})}),
        document("Network", FAR_NETWORK, {"cidr": FAR_CIDR, "router": ROUTER}),
        document("Port", SNAT_PORT, {"network": NETWORK, **closes}),
        document("Port", FIP_PORT, {"network": NETWORK, **serves}),
        document("Port", DISTRIBUTED_PORT, {"network": FAR_NETWORK, **serves}),
        document("FloatingIP", FIP_PORT, {"network": external, "port": FIP_PORT, **floating}),
        document("FloatingIP", DISTRIBUTED_PORT, distributed),
    ]


def stream(name: str, source: Place, target: Place, address: str, kind: str = "icmp") -> Stream:
    """Return a stream between two places. `address` is the address of the target."""
    peer = None if kind == "icmp" else target
    return Stream(name=name, node=source.node, workload=source.workload, target=address, kind=kind, peer=peer)


def assigned(api: Api, kind: str, name: str) -> str:
    """Return the address that was assigned to an object."""
    return str(api.get(f"/v1/objects/{kind}/{name}")["assigned"]["address"])


def document(kind: str, name: str, spec: dict[str, Any]) -> dict[str, Any]:
    """Return a manifest document for one object."""
    return {"kind": kind, "name": name, "spec": spec}


def attach(api: Api, port: str, node: str) -> None:
    """Attach a port on a node, detaching it from another node first if necessary."""
    present = {item["port"]: item["node"] for item in api.get("/v1/attachments")["attachments"]}
    if present.get(port) == node:
        return
    if port in present:
        api.delete(f"/v1/attachments/{port}")
    api.post("/v1/attachments", {"port": port, "node": node, "spec": {"type": "namespace", "address": "static"}})


def wait_attached(api: Api, ports: Sequence[str], timeout_s: float) -> None:
    """Wait until the ports are attached. Raises `Timeout` with the ports that are not."""
    for _ in attempts(timeout_s, POLL_S):
        states: dict[str, Any] = {}
        with contextlib.suppress(OvenbirdError):
            states = {item["port"]: item.get("status") or {} for item in api.get("/v1/attachments")["attachments"]}
        missing = [port for port in ports if states.get(port, {}).get("state") != "attached"]
        if not missing:
            return
    raise Timeout(
        f"workloads are not attached after {timeout_s:g} s: {', '.join(missing)}",
        code="not_attached",
        evidence=json.dumps({port: states.get(port, {}) for port in missing}),
        hint="see the agent's log on the compute host: ovenbird lab logs NODE agent",
    )
