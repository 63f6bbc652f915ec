"""Additional routers for the testbed, so that each gateway has tens of them. A sample is pinged from upstream.

A router answers pings to its external address only on its active gateway, so a failover is visible without workloads.
The routers are declared for one run and must be removed however the run ends.
"""

import ipaddress
import json
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from ovenbird.model.errors import Refused
from ovenbird_lab.drill.load.load import Stream
from ovenbird_lab.drill.load.testbed import OUTSIDE_NODE, PREFIX, Api, Testbed

NAME = f"{PREFIX}many-"
SAMPLED = 8
"""Number of routers that get a packet stream. More streams would overload the machine and distort the result."""
GATEWAYS = {"failback": "manual"}
BATCH_SIZE = 20
"""Routers declared per request.

All hosts of a lab compute their flows on the same CPUs. A host that is busy for too long loses its BFD sessions, which
slows BFD down for ten minutes.
"""
WAIT_S = 60.0


@contextmanager
def more_routers(api: Api, testbed: Testbed, count: int) -> Iterator[tuple[Stream, ...]]:
    """Declare `count` routers and yield streams to a sample of them. Raises `Refused` if addresses run out."""
    if not count:
        yield ()
        return
    try:
        yield _declare_routers(api, testbed, count)
    finally:
        names = [str(one["name"]) for one in api.get("/v1/objects", query={"kind": "Router"})["objects"]]
        ours = [{"kind": "Router", "name": name} for name in names if name.startswith(NAME)]
        if ours:
            api.post("/v1/delete", {"objects": ours, "dry_run": False})


def active_router_counts(api: Api) -> Counter[str]:
    """Return the number of active routers on each healthy, undrained gateway."""
    gateways = api.get("/v1/gateways")["gateways"]
    return Counter({str(one["name"]): len(one["carries"]) for one in gateways if one["good"] and not one["drained"]})


def _declare_routers(api: Api, testbed: Testbed, count: int) -> tuple[Stream, ...]:
    addresses = _free_addresses(api, testbed, count)
    routers: list[dict[str, Any]] = [
        {
            "kind": "Router",
            "name": f"{NAME}{number:03}",
            "spec": {"external": {"network": testbed.external, "address": address}, "gateways": GATEWAYS},
        }
        for number, address in enumerate(addresses)
    ]
    for start in range(0, count, BATCH_SIZE):
        text = "---\n".join(json.dumps(router) + "\n" for router in routers[start : start + BATCH_SIZE])
        response = api.post("/v1/apply", {"documents": [{"file": "drill", "text": text}], "dry_run": False})
        api.post("/v1/wait", {"revision": response.get("revision"), "timeout_s": WAIT_S}, timeout_s=WAIT_S + 5)
    return tuple(
        Stream(name=f"router-{number:03}", node=OUTSIDE_NODE, workload="", target=addresses[number])
        for number in sampled(count)
    )


def sampled(count: int) -> tuple[int, ...]:
    """Return the routers to measure. Routers are assigned round-robin, and the sample must cover every gateway."""
    most = min(count, SAMPLED)
    furthest = (count - 1) // max(1, most - 1)
    # A step of one more than a multiple of 12 cycles through two, three, four or six gateways.
    step = max(1, furthest - (furthest - 1) % 12)
    return tuple(range(0, step * most, step))


def _free_addresses(api: Api, testbed: Testbed, count: int) -> list[str]:
    """Return unused addresses of the external network."""
    spec = api.get(f"/v1/objects/ExternalNetwork/{testbed.external}")["spec"]
    taken = {str((one.get("assigned") or {}).get("address")) for one in api.get("/v1/objects")["objects"]}
    hosts = ipaddress.ip_network(str(spec["cidr"])).hosts()
    free = [address for each in hosts if (address := str(each)) not in taken and address != testbed.outside]
    if len(free) < count:
        raise Refused(
            f"{testbed.external} has fewer than {count} free addresses", code="lab_too_small", subject=testbed.external
        )
    return free[:count]
