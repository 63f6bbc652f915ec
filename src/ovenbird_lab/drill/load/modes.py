"""A second testbed router whose gateway ports are on edge routers, with many flows through them.

All objects are named `drill-mode...` and are removed with the testbed (`testbed.tear_down`). Each flow goes to a
different address on the upstream host, because flows are spread over the gateway ports by address.
`drill.record.streams` evaluates the result.
"""

import json

from ovenbird.model.errors import Timeout
from ovenbird.process.waiting import attempts
from ovenbird_lab.drill.load.load import Place, Stream
from ovenbird_lab.drill.load.testbed import (
    FIP_PORT,
    OUTSIDE_NODE,
    SNAT_PORT,
    Api,
    Testbed,
    assigned,
    attach,
    document,
    stream,
    wait_attached,
)
from ovenbird_lab.drill.record.streams import SPREAD
from ovenbird_lab.lab.lab import Lab

ROUTER, NETWORK, CIDR = "drill-mode", "drill-mode-net", "10.213.3.0/24"
PORT, SERVED_PORT = "drill-mode", "drill-mode-fip"
KEYS = (("FloatingIP", SERVED_PORT), ("Port", PORT), ("Port", SERVED_PORT), ("Network", NETWORK), ("Router", ROUTER))
GATEWAYS = {"failback": "delayed", "failback_delay_s": 5}
POLL_S = 0.2
REMOTE_ADDRESSES = tuple(f"203.0.113.{number}" for number in range(1, 17))
"""Addresses on the upstream host, one per flow, from the RFC 5737 documentation range."""


def prepare(lab: Lab, api: Api, testbed: Testbed, mode: str, *, timeout_s: float = 60.0) -> tuple[Stream, ...]:
    """Declare and attach the additional objects for a gateway mode, and return the streams. Raises `Timeout`."""
    text = "---\n".join(json.dumps(one) + "\n" for one in _documents(testbed.external, mode))
    response = api.post("/v1/apply", {"documents": [{"file": "drill", "text": text}], "dry_run": False})
    nodes_by_port = {PORT: testbed.workloads[SNAT_PORT], SERVED_PORT: testbed.workloads[FIP_PORT]}
    for port, node in nodes_by_port.items():
        attach(api, port, node)
    wait_attached(api, list(nodes_by_port), timeout_s)
    api.post("/v1/wait", {"revision": response.get("revision"), "timeout_s": timeout_s}, timeout_s=timeout_s + 5)
    if mode == "active-active":
        _wait_for_distinct_gateways(api, timeout_s)
    for address in REMOTE_ADDRESSES:
        lab.outside.run(["ip", "address", "replace", f"{address}/32", "dev", "lo"]).checked(subject=OUTSIDE_NODE)
    outside, source = Place(OUTSIDE_NODE), Place(nodes_by_port[PORT], PORT)
    flows = [
        stream(f"{SPREAD}{number:02}", source, outside, address) for number, address in enumerate(REMOTE_ADDRESSES, 1)
    ]
    served = stream(
        "mode-from-outside",
        outside,
        Place(nodes_by_port[SERVED_PORT], SERVED_PORT),
        assigned(api, "FloatingIP", SERVED_PORT),
    )
    return (*flows, served)


def tear_down(lab: Lab, api: Api) -> None:
    """Remove everything that `prepare` declared, attached and configured. Idempotent."""
    for address in REMOTE_ADDRESSES:
        lab.outside.run(["ip", "address", "delete", f"{address}/32", "dev", "lo"])
    there = {(str(one["kind"]), str(one["name"])) for one in api.get("/v1/objects")["objects"]}
    attached = {str(one["port"]) for one in api.get("/v1/attachments")["attachments"]}
    for port in sorted(attached & {PORT, SERVED_PORT}):
        api.delete(f"/v1/attachments/{port}")
    ours = [{"kind": kind, "name": name} for kind, name in KEYS if (kind, name) in there]
    if ours:
        api.post("/v1/delete", {"objects": ours, "dry_run": False})


def _wait_for_distinct_gateways(api: Api, timeout_s: float) -> None:
    """Wait until each gateway port is active on a different gateway; one may still be in hold-down from earlier."""
    for _ in attempts(timeout_s, POLL_S):
        gateway_ports = api.get(f"/v1/objects/Router/{ROUTER}")["legs"]
        active = [str(gateway_port["active"] or "") for gateway_port in gateway_ports]
        if all(active) and len(set(active)) == len(active) > 1:
            return
    raise Timeout(
        "the router's gateway ports are not active on different gateways",
        subject=ROUTER,
        evidence=", ".join(active),
    )


def _documents(external: str, mode: str) -> list[dict[str, object]]:
    return [
        document("Router", ROUTER, {"external": {"network": external}, "gateways": {"mode": mode, **GATEWAYS}}),
        document("Network", NETWORK, {"cidr": CIDR, "router": ROUTER}),
        document("Port", PORT, {"network": NETWORK}),
        document("Port", SERVED_PORT, {"network": NETWORK}),
        document("FloatingIP", SERVED_PORT, {"network": external, "port": SERVED_PORT}),
    ]
