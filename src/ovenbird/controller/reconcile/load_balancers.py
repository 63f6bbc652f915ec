"""Keeps the health checks of load balancers true when a target's host dies or a virtual IP moves.

`Service_Monitor.status` belongs to the ovn-controller of the target's host, which reverts any other value. It is
written here only while no such process can report. `unreachable_targets.py` handles hosts that still can.
"""

import asyncio
import contextlib
from collections.abc import Callable, Mapping

from ovenbird.controller.events import TARGETS_LOST, Events
from ovenbird.controller.ovn.nb_watch import NbWatch
from ovenbird.controller.ovn.sb_watch import SbWatch
from ovenbird.controller.store.store import Store
from ovenbird.model.objects.kinds import Key, Port
from ovenbird.ovsdb import OvsdbError, Transaction

CHECK_INTERVAL_S = 0.5
WRITE_S = 5.0


class DeadTargets:
    """Runs until cancelled, and acts only while this process is the active controller."""

    def __init__(
        self,
        sb: SbWatch,
        events: Events,
        *,
        is_leader: Callable[[], bool],
        dead: Callable[[], Mapping[str, str]],
        is_excluded: Callable[[str], bool],
        bound: Callable[[], Mapping[str, str] | None],
        is_declared: Callable[[str], bool],
    ) -> None:
        """Set up the task.

        `dead` returns the hosts that neither report nor forward packets, with the evidence. `is_excluded` tells whether
        a port's loss has already been announced. `bound` returns the host of each port, or None if that is unknown.
        """
        self._sb = sb
        self._events = events
        self._is_leader = is_leader
        self._dead = dead
        self._is_excluded = is_excluded
        self._bound = bound
        self._is_declared = is_declared
        self._marked: dict[str, str] = {}
        """Row -> dead host for which it was set offline. Done only once, because a host that is up would revert it."""

    async def run(self) -> None:
        """Check periodically, and at once when a target is added."""
        rows = self._sb.replica.table
        before: set[str] | None = None
        while True:
            known = set(rows("Service_Monitor"))
            new, before = set() if before is None else known - before, known if self._sb.synced else None
            if known and self._is_leader() and (hosts := self._bound()) is not None:
                with contextlib.suppress(OvsdbError):  # the next round retries
                    await self._authorize_hosts(hosts)
                    await self._use_until_checked(new, hosts)
                    await self._mark_offline(hosts, self._dead())
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(CHECK_INTERVAL_S):
                    while rows("Service_Monitor").keys() <= known:
                        await self._sb.changing.next_change()

    async def _authorize_hosts(self, hosts: Mapping[str, str]) -> None:
        """Name the chassis of each target in its row. Since OVN 24.03, RBAC lets only that one write the status.

        ovn-northd does so only when it recomputes. Until then, SB refuses every transaction of the target's host.
        """
        chassis = {host: row["name"] for host, row in self._sb.chassis().items()}
        wanted = {
            uuid: chassis[hosts[row["logical_port"]]]
            for uuid, row in self._sb.replica.table("Service_Monitor").items()
            if "chassis_name" in row and hosts.get(row["logical_port"]) in chassis
        }
        rows = self._sb.replica.table("Service_Monitor")
        if stale := {uuid: name for uuid, name in wanted.items() if rows[uuid]["chassis_name"] != name}:
            txn = Transaction("chassis of load balancer targets")
            for uuid, name in stale.items():
                txn.update("Service_Monitor", {"chassis_name": name}, where=[("_uuid", "==", uuid)])
            await self._sb.client.transact(txn, timeout_s=WRITE_S)

    async def _use_until_checked(self, new: set[str], hosts: Mapping[str, str]) -> None:
        """Clear the status "offline" that OVN 26.09 gives new targets. ovn-controller would restore a real result."""
        found = self._sb.service_monitors() if new else {}
        ports = {uuid: found[uuid].port for uuid in new if found[uuid].is_online is False}
        if running := [uuid for uuid, port in ports.items() if port in hosts and self._is_declared(port)]:
            txn = Transaction("load balancer targets without a first result")
            for uuid in running:
                txn.update(
                    "Service_Monitor", {"status": None}, where=[("_uuid", "==", uuid), ("status", "==", "offline")]
                )
            await self._sb.client.transact(txn, timeout_s=WRITE_S)

    async def _mark_offline(self, hosts: Mapping[str, str], dead: Mapping[str, str]) -> None:
        self._marked = {uuid: host for uuid, host in self._marked.items() if host in dead}
        used = {uuid: one.port for uuid, one in self._sb.service_monitors().items() if one.is_online is not False}
        unbound = [uuid for uuid, port in used.items() if port not in hosts and self._is_declared(port)]
        lost = {
            uuid: hosts[port]
            for uuid, port in used.items()
            if hosts.get(port) in dead and self._marked.get(uuid) != hosts[port]
        }
        if not unbound and not lost:
            return
        txn = Transaction("load balancer targets that no host can probe")
        for uuid in (*unbound, *lost):
            txn.update("Service_Monitor", {"status": "offline"}, where=[("_uuid", "==", uuid)])
        await self._sb.client.transact(txn, timeout_s=WRITE_S)
        self._marked |= lost
        news = {used[uuid]: host for uuid, host in lost.items() if not self._is_excluded(used[uuid])}
        for host in sorted(set(news.values())):
            ports = sorted(port for port, there in news.items() if there == host)
            self._events.emit(TARGETS_LOST, host=host, ports=ports, why=dead[host])


class Holders:
    """The holders that the reconciler compiles load balancers with."""

    def __init__(self, store: Store, nb: NbWatch, sb: SbWatch) -> None:
        self._store, self._nb, self._sb = store, nb, sb
        self.announced: Mapping[str, str] = {}
        """Virtual IP -> holder. It keeps its last value while SB cannot be read."""

    def take_over(self) -> None:
        """Start with the holders that the previous controller wrote to NB."""
        inventory, found = self._store.inventory, {}
        for row in self._nb.index.rows("Load_Balancer").values():
            for address, mapping in row.columns.get("ip_port_mappings", {}).items() if row.owner else ():
                probed = mapping.partition(":")[0]
                port = inventory.spec(Port, probed)
                with contextlib.suppress(ValueError):  # not an IPv4 address
                    target = inventory.address_owner(Key("Network", port.network), address) if port else None
                    if target and target.name != probed:
                        found[target.name] = probed
        self.announced = found

    def follow(self) -> set[Key]:
        """Read the holders from SB, and return the load balancers with a target that has moved."""
        if not self._sb.synced:
            return set()
        before, self.announced = self.announced, self._sb.announced()
        moved = (Key("Port", name) for name, _ in before.items() ^ self.announced.items())
        return {user for port in moved for user in self._store.inventory.users(port) if user.kind == "LoadBalancer"}
