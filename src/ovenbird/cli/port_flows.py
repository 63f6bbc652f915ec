"""The end of `port attach --wait`: a workload is reachable only once the other chassis have flows for it."""

from __future__ import annotations

import time
from collections.abc import Sequence

from ovenbird.api.client import Client, path_to
from ovenbird.cli.output import say
from ovenbird.cli.wait import shortfall, wait_for
from ovenbird.model.errors import Degraded, Timeout

POLL_S = 0.1
LONGEST_REQUEST_S = 3600.0
"""The longest wait that the API accepts."""


def wait_flows(client: Client, ports: Sequence[str], node: str, timeout_s: float, *, deadline: float) -> None:
    """Return when SB binds the ports to the node and every live chassis has acted on that. Raises `Timeout`."""
    for port in ports:
        # A server of an older version does not report the host.
        while client.get(path_to("objects", "Port", port)).get("host", node) != node:
            if time.monotonic() >= deadline:
                raise Timeout(
                    f"Port/{port} is not up after {timeout_s:g} s",
                    code="not_attached",
                    evidence=f"its interface is on {node}, but SB does not show that ovn-controller has claimed it",
                    hint="see `ovenbird status`",
                )
            time.sleep(POLL_S)
    # nb_cfg is raised after the claim, so a chassis that confirms it has seen the claim.
    left_s = min(LONGEST_REQUEST_S, max(0.0, deadline - time.monotonic()))
    error = shortfall(wait_for(client, None, left_s), timeout_s)
    if isinstance(error, Degraded):  # a dead chassis sends no traffic
        say(error.message)
    elif error is not None:
        raise error
