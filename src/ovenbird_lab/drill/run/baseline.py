"""Runs stock OVN on the same lab for comparison: the same OVN daemons without Ovenbird.

The agents, and with them the controllers, are stopped. BFD uses the OVS defaults or the cluster's configured timers.
Nothing restarts a daemon that dies in the meantime; `end` starts the agents, which then start the daemons.
"""

import re
import signal
import time
from collections import Counter
from collections.abc import Mapping

from ovenbird.model.cluster import BFD_KEYS, Database, Role
from ovenbird.model.errors import OvenbirdError, Timeout
from ovenbird.process.system.keys import command_options
from ovenbird.process.waiting import attempts
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node

TIMERS_S, RETRY_S = 40.0, 0.3
STEADY_S = 4.0
"""How long the BFD sessions must stay up with the new timers. If a session fails, two gateways alternate claims."""
STOCK_DETECT_MS = 3000.0
"""The OVS default: min_rx of 1000 ms times three (ovs-vswitchd.conf.db(5), BFD)."""


class Baseline:
    """Switches a lab to stock OVN and back."""

    def __init__(self, lab: Lab, *, same_timers: bool = False) -> None:
        self.lab = lab
        self.same_timers = same_timers
        bfd = lab.spec.cluster().bfd
        self.detect_limit_ms = float(bfd.detect_ms) if same_timers else STOCK_DETECT_MS
        self._timers = {"min_rx": bfd.min_rx_ms, "min_tx": bfd.min_tx_ms, "mult": bfd.mult} if same_timers else {}

    def stop_agents(self) -> None:
        """Stop every agent."""
        agents = [node.pids().get("agent") for node in self.lab.nodes.values() if node.is_up]
        for agent in agents:
            if agent is not None:
                agent.signal(signal.SIGTERM)
        for agent in agents:
            if agent is not None and not agent.wait_gone(timeout_s=10):
                agent.signal(signal.SIGKILL)

    def begin(self) -> None:
        """Stop every agent, then set the BFD timers."""
        self.stop_agents()
        central = next(
            node for node in self.lab.nodes.values() if node.spec and Role.CENTRAL in node.spec.roles and node.is_up
        )
        reach = command_options(self.lab.spec.cluster(), Database.NB)
        command = ["ovn-nbctl", *reach, "--timeout=10", "remove", "NB_Global", ".", "options", *BFD_KEYS]
        for key, value in self._timers.items():  # set explicitly: the controller slows them on busy hosts
            command += ["--", "set", "NB_Global", ".", f"options:bfd-{key.replace('_', '-')}={value}"]
        done = central.run(command, timeout_s=15)
        if not done.ok:
            raise OvenbirdError("stock BFD timers could not be set", subject=central.name, evidence=done.stderr)
        self._await_timers()

    def _await_timers(self) -> None:
        """Wait until every BFD session is stable with the new timers. Changing them briefly takes some sessions down.

        Raises `Timeout`.
        """
        nodes = [node for node in self.lab.nodes.values() if node.is_up and node.spec and node.spec.has_uplink]
        since_s = time.monotonic()
        for _ in attempts(TIMERS_S, RETRY_S):
            if time.monotonic() - since_s >= STEADY_S:
                return
            if not all(_runs_timers(node, self._timers) for node in nodes):
                since_s = time.monotonic()
        raise Timeout(f"the BFD sessions did not stay up with the new timers for {STEADY_S:g} s", subject=self.lab.name)

    def end(self) -> None:
        """Restart the agents. They restart dead daemons, and the controller restores its BFD timers."""
        self.lab.up()


def _runs_timers(node: Node, timers: Mapping[str, int]) -> bool:
    """Return whether every BFD session of a node is up with exactly these timers."""
    columns = "--columns=bfd,bfd_status"
    command = ["ovs-vsctl", "--timeout=5", "--bare", columns, "find", "Interface", "bfd:enable=true"]
    done = node.run(command, timeout_s=10)
    sessions = done.stdout.count("enable=true")
    configured = Counter(re.findall(r"\b(?:min_rx|min_tx|mult)=\d+", done.stdout))
    wanted = Counter({f"{key}={value}": sessions for key, value in timers.items()})
    up = len(re.findall(r"(?<!remote_)state=up", done.stdout))
    return done.ok and configured == wanted and up == sessions
