"""The cluster of tests/lab/cluster in the production layout, and what its tests share."""

import json
import re
import time
from contextlib import contextmanager

from tests.lab.cluster.gateways.failover_support import outages_ms, passed, traffic
from tests.lab.cluster.site import SMALL, SMALL_LAB_FILE, RunningCluster, quiet
from tests.lab.labs import IN_GUEST, Topology
from tests.waiting import eventually_sync

_NODES = re.sub(r"(name: g\d, roles: \[gateway\])", r"\1, bond: ovs", SMALL_LAB_FILE)
if IN_GUEST:
    _NODES = _NODES.replace("bond: ovs", "bond: linux", 1).replace("name: n2,", "name: n2, bond: linux,")
LAB_FILE = f"tunnel_network: 10.97.0.0/24\n{_NODES}"
LAYOUT = Topology.of(LAB_FILE, prepare=SMALL.prepare)
"""With the kernel datapath, g1 and n2 have Linux bonds."""


def await_headline(site: RunningCluster, *words: str) -> dict:
    """Wait until the first diagnosis of the status has these words, and return the status."""

    def is_first():
        status = site.status()
        titles = [one["title"] for one in status["matters"]]
        assert titles
        assert all(word in titles[0] for word in words), titles
        return status

    return eventually_sync(is_first, within_s=30, every_s=0.5)


def host_with(site: RunningCluster, name: str, **fields) -> str:
    """Return the manifest of a host with other settings."""
    found = eventually_sync(lambda: quiet(lambda: site.api.get("/v1/objects", query={"kind": "Host"})), within_s=30)
    (spec,) = (one["spec"] for one in found["objects"] if one["name"] == name)
    return json.dumps({"kind": "Host", "name": name, "spec": spec | fields})


def takeovers(site: RunningCluster) -> dict[str, int]:
    """Return how often each gateway has begun to answer for addresses."""
    return {name: site.lab.node(name).logs()["agent"].read_text().count("announce.taken") for name in ("g1", "g2")}


@contextmanager
def outage_below(site: RunningCluster, limit_ms: float, *, moves: bool = False):
    """Send traffic through r1 during the block."""
    before = takeovers(site)
    with traffic(site) as load:
        start_ns = time.time_ns()
        yield load
        passed(load, time.time_ns())
        end_ns = time.time_ns()
        outages = outages_ms(load.stop()[0], start_ns, end_ns)
    print("outages_ms", outages)  # noqa: T201 - `pytest -rP` shows it
    assert max(outages.values()) < limit_ms, outages
    assert moves or takeovers(site) == before


def move_r1(site: RunningCluster, gateway: str) -> None:
    move = {"router": "r1", "to": gateway}
    eventually_sync(lambda: quiet(lambda: site.api.post("/v1/gateways/move", move)), within_s=60, every_s=1)
    eventually_sync(lambda: site.active("r1") == gateway and not site.is_moving(), within_s=30, every_s=0.5)
