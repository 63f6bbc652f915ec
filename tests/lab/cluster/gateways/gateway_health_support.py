"""What `test_gateway_health.py` shares with other tests."""

import re

from tests.lab.cluster.site import RunningCluster

HOLD_DOWN_S = 3.0
"""As configured in the lab file."""


def answers(site: RunningCluster, address: str) -> tuple[int, int]:
    """Send ARP requests from the upstream host, and return the numbers of requests and replies."""
    argv = ["arping", "-b", "-w", "3", "-I", "br-trunk", address]
    output = site.outside.run(argv, timeout_s=10).stdout
    sent, received = re.findall(r"Sent (\d+) probes|Received (\d+) response", output)
    return int(sent[0]), int(received[1])
