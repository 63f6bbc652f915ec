"""Reads from a few other hosts' reports whether a daemon that is hung here is hung there too."""

import math
import time
from collections.abc import Callable, Sequence
from contextlib import suppress

from ovenbird.model.cluster import Cluster, Host, Role
from ovenbird.model.reports.facts import HostFacts, read_facts
from ovenbird.model.reports.heartbeat import HELD, is_reporting
from ovenbird.ovsdb import Client, OvsdbError, Transaction
from ovenbird.plan.repairs.activity import HUNG_TEXT

HOSTS_PER_ROLE = 4
"""All hosts may be asking at once."""
READ_S = 0.5
CACHE_S = 5.0


class HungPeers:
    """The other hosts, as far as the database responds. A host must be able to repair itself without it."""

    def __init__(self, host: Host, cluster: Callable[[], Cluster], client: Client) -> None:
        self._host, self._cluster, self._client = host, cluster, client
        self._read_s = -math.inf
        self._reports: list[HostFacts] = []

    async def ask(self, daemon: str) -> Sequence[bool]:
        """Return whether the daemon is hung on each of the hosts that report it."""
        if time.monotonic() - self._read_s > CACHE_S:
            self._read_s = time.monotonic()
            if not self._client.connected:
                self._reports = []
            else:
                with suppress(OvsdbError):  # one slow response must not end the wait
                    self._reports = await self._read()
        return [facts.daemons[daemon].activity == HUNG_TEXT for facts in self._reports if daemon in facts.daemons]

    async def _read(self) -> list[HostFacts]:
        others, txn = [host for host in self._cluster().hosts if host.name != self._host.name], Transaction()
        by_role = ([host.name for host in others if role in host.roles][:HOSTS_PER_ROLE] for role in Role)
        names = set[str]().union(*by_role)
        for name in names:
            txn.select("Node", where=[("name", "==", name)], columns=["heartbeat_s", "facts"])
        result = await self._client.transact(txn, timeout_s=READ_S)
        found = ((read_facts(row["facts"]), row["heartbeat_s"]) for at in range(len(names)) for row in result.rows(at))
        return [facts for facts, at_s in found if facts.heartbeat_locks == HELD or is_reporting(time.time() - at_s)]
