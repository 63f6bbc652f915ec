"""Counts packets that a lab's switches dropped from full receive queues, which the machine causes, not the fault.

A lab's switches run in userspace and read packets from sockets with a small queue (208 KiB, about 90 full packets). If
a burst arrives while a switch waits for a CPU, for example from the control plane, the queue overflows and workload
packets are dropped. The kernel counts these drops per socket (ss(8), "d" in skmem). This module must not change a
socket.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Mapping

from ovenbird.model.errors import OvenbirdError
from ovenbird_lab.lab.lab import Lab

COMMAND = ("ss", "--packet", "--memory", "--numeric", "--no-header")
COMMAND_TIMEOUT_S = 5.0
_DROPPED = re.compile(r"skmem:\([^)]*,d(\d+)\)")


def queue_drops(lab: Lab) -> dict[str, int]:
    """Return the total number of packets dropped from full queues, for each running node."""
    found = {}
    for name, node in lab.nodes.items():
        if node.spec is not None and node.spec.has_uplink:
            with contextlib.suppress(OvenbirdError):
                done = node.run(COMMAND, timeout_s=COMMAND_TIMEOUT_S)
                found[name] = sum(map(int, _DROPPED.findall(done.stdout)))
    return found


def since(before: Mapping[str, int], after: Mapping[str, int]) -> dict[str, int]:
    """Return the increase between two readings. The counter of a restarted switch starts from 0."""
    grown = {
        name: count - before.get(name, 0) if count >= before.get(name, 0) else count for name, count in after.items()
    }
    return {name: count for name, count in grown.items() if count}
