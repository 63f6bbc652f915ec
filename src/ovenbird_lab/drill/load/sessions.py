"""One long-lived TCP connection on each path through a gateway, to test which connections survive a failover.

In addition to the usual testbed, this declares a workload with a stateless floating IP, one behind a load balancer, and
one behind a router without NAT, for which the upstream host gets a route. All objects are named `drill-...` and are
removed by `tear_down`. After a killed run they are removed with the testbed, except for the harmless route.
"""

import contextlib
import json
import time

from ovenbird.model.errors import Refused, Timeout
from ovenbird.process.waiting import attempts
from ovenbird_lab.drill.load.load import Place, Stream
from ovenbird_lab.drill.load.probe import PULL_PORT, TCP_PORT
from ovenbird_lab.drill.load.testbed import (
    DISTRIBUTED_PORT,
    FIP_PORT,
    GATEWAYS,
    NETWORK,
    OUTSIDE_NODE,
    POLL_S,
    SNAT_PORT,
    Api,
    Testbed,
    assigned,
    attach,
    document,
    stream,
    wait_attached,
)
from ovenbird_lab.lab.lab import Lab

ROUTER, PLAIN_NETWORK, PLAIN_CIDR = "drill-plain-r", "drill-plain-net", "10.213.2.0/24"
STATELESS_PORT, BALANCED_PORT, PLAIN_PORT = "drill-stateless", "drill-balanced", "drill-plain"
PORTS = frozenset({STATELESS_PORT, BALANCED_PORT, PLAIN_PORT})
OBJECTS = frozenset(
    {
        ("Router", ROUTER),
        ("Network", PLAIN_NETWORK),
        *(("Port", port) for port in PORTS),
        ("FloatingIP", STATELESS_PORT),
        ("LoadBalancer", BALANCED_PORT),
    }
)
BREAKING = frozenset({"snat-download", "load-balancer-tcp", "load-balancer-download"})
"""Connections whose state a new gateway does not have and cannot infer from their packets."""
UNAFFECTED = frozenset({"distributed-tcp", "distributed-download"})
"""Connections that do not pass through a gateway."""
STEADY_S = 3.0
"""How long both routers must stay on the same gateway. Gateways may briefly alternate in claiming a new router."""


def prepare(lab: Lab, api: Api, testbed: Testbed, *, timeout_s: float = 60.0) -> tuple[Stream, ...]:
    """Declare and attach the additional objects for the connections, and return the streams.

    Afterwards both routers are active on the same gateway. Raises `Timeout` with the part that is not ready.
    """
    text = "---\n".join(json.dumps(one) + "\n" for one in _documents(testbed.external))
    response = api.post("/v1/apply", {"documents": [{"file": "drill", "text": text}], "dry_run": False})
    nodes_by_port = {
        STATELESS_PORT: testbed.workloads[SNAT_PORT],
        BALANCED_PORT: testbed.workloads[FIP_PORT],
        PLAIN_PORT: testbed.workloads[SNAT_PORT],
    }
    for port, node in nodes_by_port.items():
        attach(api, port, node)
    wait_attached(api, list(nodes_by_port), timeout_s)
    api.post("/v1/wait", {"revision": response.get("revision"), "timeout_s": timeout_s}, timeout_s=timeout_s + 5)
    _colocate_routers(api, testbed.router, timeout_s)
    lab.outside.run(["ip", "route", "replace", PLAIN_CIDR, "via", assigned(api, "Router", ROUTER)]).checked(
        subject=OUTSIDE_NODE
    )
    return _streams(
        api, testbed, {port: Place(node, port) for port, node in {**testbed.workloads, **nodes_by_port}.items()}
    )


def tear_down(lab: Lab, api: Api) -> None:
    """Remove everything that `prepare` created. Idempotent."""
    lab.outside.run(["ip", "route", "flush", "exact", PLAIN_CIDR])
    attached = {str(one["port"]) for one in api.get("/v1/attachments")["attachments"]}
    for port in PORTS & attached:
        api.delete(f"/v1/attachments/{port}")
    there = {(str(one["kind"]), str(one["name"])) for one in api.get("/v1/objects")["objects"]}
    ours = [{"kind": kind, "name": name} for kind, name in sorted(OBJECTS & there)]
    if ours:
        api.post("/v1/delete", {"objects": ours, "dry_run": False})


def _streams(api: Api, testbed: Testbed, places: dict[str, Place]) -> tuple[Stream, ...]:
    outside = Place(OUTSIDE_NODE)
    inward = {
        "load-balancer": (BALANCED_PORT, assigned(api, "LoadBalancer", BALANCED_PORT)),
        "floating-ip-in": (FIP_PORT, testbed.floating_address),
        "stateless-in": (STATELESS_PORT, assigned(api, "FloatingIP", STATELESS_PORT)),
        "plain-in": (PLAIN_PORT, assigned(api, "Port", PLAIN_PORT)),
    }
    outward = {
        "snat": SNAT_PORT,
        "floating-ip": FIP_PORT,
        "stateless": STATELESS_PORT,
        "distributed": DISTRIBUTED_PORT,
        "plain": PLAIN_PORT,
    }
    found = []
    for kind, suffix in (("tcp", "tcp"), ("pull", "download")):
        found += [stream(f"{name}-{suffix}", places[p], outside, testbed.outside, kind) for name, p in outward.items()]
        found += [stream(f"{name}-{suffix}", outside, places[p], to, kind) for name, (p, to) in inward.items()]
    return tuple(found)


def _documents(external: str) -> list[dict[str, object]]:
    listeners = [{"port": port, "targets": [{"port": BALANCED_PORT}]} for port in (TCP_PORT, PULL_PORT)]
    floating = {"network": external, "port": STATELESS_PORT, "stateless": True}
    return [
        document("Router", ROUTER, {"external": {"network": external, "snat": False}, "gateways": GATEWAYS}),
        document("Network", PLAIN_NETWORK, {"cidr": PLAIN_CIDR, "router": ROUTER}),
        document("Port", PLAIN_PORT, {"network": PLAIN_NETWORK}),
        document("Port", STATELESS_PORT, {"network": NETWORK}),
        document("Port", BALANCED_PORT, {"network": NETWORK}),
        document("FloatingIP", STATELESS_PORT, floating),
        document("LoadBalancer", BALANCED_PORT, {"network": external, "ports": listeners}),
    ]


def _colocate_routers(api: Api, testbed_router: str, timeout_s: float) -> None:
    """Move the router without NAT to the gateway of the testbed's router, so that one fault affects both."""
    since_s, requested = time.monotonic(), ""
    for _ in attempts(timeout_s, POLL_S):
        if time.monotonic() - since_s >= STEADY_S:
            return
        routers = {str(one["name"]): one for one in api.get("/v1/gateways")["routers"]}
        wanted = str((routers.get(testbed_router) or {}).get("active") or "")
        mine = routers.get(ROUTER) or {"active": "", "order": ()}
        if not wanted or mine["active"] != wanted or next(iter(mine["order"]), "") != wanted:
            since_s = time.monotonic()
            if wanted and mine["active"] and requested != wanted:
                # A gateway counts as healthy only after some time, so retry if the move is refused.
                with contextlib.suppress(Refused):
                    api.post("/v1/gateways/move", {"router": ROUTER, "to": wanted, "force": False, "dry_run": False})
                    requested = wanted
    at = f"active on {mine['active'] or 'none'}"
    raise Timeout(f"{ROUTER} did not move to {wanted or 'any gateway'}", subject=ROUTER, evidence=at)
