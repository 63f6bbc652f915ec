"""What `test_gateway_forwarding.py` shares with other tests."""

import re

from tests.lab.cluster.site import OUTSIDE


def lost(site, count=50, interval_s=0.02):
    """Return how many full-size pings of a workload get no reply."""
    words = ["ping", "-q", f"-c{count}", f"-i{interval_s}", "-W1", "-s1400", OUTSIDE]
    return count - int(re.search(r"(\d+) received", site.workload("vm1").run(words, timeout_s=60).stdout)[1])


def moves(site, since_s):
    changes = site.api.get("/v1/gateways/history", query={"router": "r1"})["changes"]
    return [(one["to"], one["cause"]) for one in changes if one["at_ms"] > 1000 * since_s]
