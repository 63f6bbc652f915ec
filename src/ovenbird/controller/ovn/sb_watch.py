"""The controller's replica of SB: the chassis, their progress, active gateways, and the holders of virtual IPs.

It reads from any member, so that it keeps working without a leader.
"""

import time
from collections.abc import Collection, Mapping, Sequence

from ovenbird.controller.events import Events
from ovenbird.controller.ovn.watch import Watch
from ovenbird.controller.waiting import ChangeNotifier
from ovenbird.model.cluster import Cluster, Database
from ovenbird.model.reports.heartbeat import LARGE_CLUSTER
from ovenbird.model.reports.load_balancers import ServiceMonitor
from ovenbird.ovsdb import ChangeSet, Client, Replica, Row
from ovenbird.process.system.keys import tls_of

TABLES: Mapping[str, tuple[str, ...]] = {
    "SB_Global": ("nb_cfg",),
    "Chassis": ("name", "hostname", "nb_cfg", "encaps", "external_ids", "other_config"),
    "Chassis_Private": ("name", "chassis", "nb_cfg", "nb_cfg_timestamp"),
    "Port_Binding": ("logical_port", "type", "chassis", "up", "virtual_parent"),
    "HA_Chassis_Group": ("name", "ref_chassis"),
    "Service_Monitor": ("ip", "port", "protocol", "logical_port", "status", "chassis_name"),
}
GATEWAY_BINDING_TYPES = ("chassisredirect", "l3gateway")
"""Port_Binding types that show the active gateway: of a distributed gateway port and a gateway router (ovn-sb(5))."""


class SbWatch(Watch[[]]):
    """A live replica of the few SB tables that show how NB was realised. An async context manager."""

    def __init__(self, cluster: Cluster, events: Events, *, remotes: Sequence[str] | None = None) -> None:
        members = tuple(remotes or cluster.central_remotes(Database.SB))
        self.client = Client(Database.SB.value, members, tls=tls_of(cluster), leader_only=False)
        where = {"Port_Binding": tuple(("type", "==", each) for each in (*GATEWAY_BINDING_TYPES, "virtual"))}
        super().__init__("sb-pump", Replica(self.client, TABLES, where=where), events, owned=self.client)
        self.changing = ChangeNotifier()
        self.names = cluster.chassis_names
        self._pending_since_s: dict[str, float] = {}
        """For each Service_Monitor row without a status, when it was first seen without one."""

    @property
    def synced(self) -> bool:
        """Whether the replica is currently in sync."""
        return self.replica.synced

    @property
    def nb_cfg(self) -> int | None:
        """The nb_cfg value that every chassis should confirm, or None while it is unknown."""
        rows = self.replica.table("SB_Global").values() if self.synced else ()
        return next((int(row["nb_cfg"]) for row in rows), None)

    def chassis(self) -> dict[str, Row]:
        """Return the Chassis rows by host name."""
        return {self.names.host(row["name"]): row for row in self.replica.table("Chassis").values()}

    def chassis_private(self) -> dict[str, Row]:
        """Return the Chassis_Private rows by host name."""
        return {self.names.host(row["name"]): row for row in self.replica.table("Chassis_Private").values()}

    def carriers(self) -> dict[str, str | None]:
        """Return the active chassis, or None, for the binding of each gateway port."""
        chassis = self.replica.table("Chassis")
        found: dict[str, str | None] = {}
        for row in self.replica.table("Port_Binding").values():
            if row["type"] in GATEWAY_BINDING_TYPES:
                there = chassis.get(row["chassis"] or "")
                found[row["logical_port"]] = self.names.host(there["name"]) if there is not None else None
        return found

    def announced(self) -> dict[str, str]:
        """Return the holder that each bound virtual port follows."""
        rows = self.replica.table("Port_Binding").values()
        return {row["logical_port"]: row["virtual_parent"] for row in rows if row["virtual_parent"] and row["chassis"]}

    def service_monitors(self) -> dict[str, ServiceMonitor]:
        """Return the health checks of load balancer targets, by row UUID."""
        now_s = time.monotonic()
        return {
            uuid: ServiceMonitor(
                port=row["logical_port"],
                address=row["ip"],
                number=row["port"],
                protocol=row["protocol"] or "tcp",
                is_online=None if row["status"] is None else row["status"] == "online",
                pending_s=now_s - self._pending_since_s.get(uuid, now_s),
            )
            for uuid, row in self.replica.table("Service_Monitor").items()
        }

    def senders(self, groups: Collection[str]) -> frozenset[str]:
        """Return the chassis whose workloads may send through these HA chassis groups (ovn-sb(5), ref_chassis)."""
        return frozenset[str]().union(*self.senders_by_group(groups).values())

    def senders_by_group(self, groups: Collection[str]) -> dict[str, frozenset[str]]:
        """Return the `senders` of each of these groups that exists."""
        chassis = self.replica.table("Chassis")
        return {
            row["name"]: frozenset(
                self.names.host(chassis[ref]["name"]) for ref in row["ref_chassis"] if ref in chassis
            )
            for row in self.replica.table("HA_Chassis_Group").values()
            if row["name"] in groups
        }

    def confirmed(self, chassis: Collection[str], nb_cfg: int) -> bool:
        """Whether all these chassis have installed their flows up to this nb_cfg value."""
        private = self.chassis_private()
        return all(name in private and private[name]["nb_cfg"] >= nb_cfg for name in chassis)

    async def _pump(self) -> None:
        async for changes in self.replica.changes():
            self._pending_since_s = {
                uuid: self._pending_since_s.get(uuid, time.monotonic())
                for uuid, row in self.replica.table("Service_Monitor").items()
                if row["status"] is None
            }
            if not self._is_one_of_many_confirmations(changes):
                self._notify()
            self.changing.notify()

    def _is_one_of_many_confirmations(self, changes: ChangeSet) -> bool:
        """Whether chassis of a large cluster have only confirmed nb_cfg.

        Subscribers look at all hosts, so waking them for each would take quadratic time. The reconciler also polls.
        """
        is_large = len(self.replica.table("Chassis_Private")) >= LARGE_CLUSTER
        only_confirms = all(each.table == "Chassis_Private" and each.old and each.new for each in changes.rows)
        return is_large and only_confirms and not changes.resync
