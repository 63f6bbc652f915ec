"""The last step of `port attach --wait`: a workload is reachable only once the other chassis have its flows."""

from __future__ import annotations

import time
from collections.abc import Sequence

from ovenbird.cli.shell.output import say
from ovenbird.cli.status.wait import wait_for
from ovenbird.client.client import Client, path_to
from ovenbird.model.errors import Timeout
from ovenbird.process.waiting import attempts

POLL_S = 0.1
CHASSIS_TIMEOUT_S = 10.0
"""How long to wait for the chassis. One that is down or unreachable must not fail every attachment."""


def wait_flows(client: Client, ports: Sequence[str], node: str, timeout_s: float, *, deadline: float) -> None:
    """Wait until SB binds the ports to the host, or raise `Timeout`. Then wait for the chassis; warn if any lag."""
    for port in ports:
        for _ in attempts(deadline - time.monotonic(), POLL_S):
            # A server of an older version does not report the host.
            if client.get(path_to("objects", "Port", port)).get("host", node) == node:
                break
        else:
            raise Timeout(
                f"Port/{port} is not up after {timeout_s:g} s",
                code="not_attached",
                evidence=f"its interface is on {node}, but SB does not show that ovn-controller has claimed it",
                hint="see `ovenbird status`",
            )
    # nb_cfg is incremented after the claim, so a chassis that confirms it has seen the claim.
    left_s = min(CHASSIS_TIMEOUT_S, max(0.0, deadline - time.monotonic()))
    if (realised := wait_for(client, None, left_s))["state"] != "done":
        say(f"warning: attached, but not reachable from every chassis yet: {realised['detail']}; see `ovenbird status`")
