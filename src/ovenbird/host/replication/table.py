"""One gateway's view of the distributed gateway ports and of their conntrack entries."""

from collections import Counter
from collections.abc import Collection, Iterator

from ovenbird.host.chassis.southbound.rows import CLAIMED, SouthboundRows, ingress_of
from ovenbird.host.conntrack.table import Conntrack
from ovenbird.host.gateways.announcing.announcer import Announcer
from ovenbird.model.cluster import ChassisNames
from ovenbird.model.errors import Unavailable
from ovenbird.ovsdb import Replica
from ovenbird.plan.replication.entries import NOTHING, RouterPort, Selection


class PortTable:
    """The gateway ports as last seen in SB, which keeps them known while the central hosts are down."""

    def __init__(self, conntrack: Conntrack, rows: SouthboundRows, announcer: Announcer, names: ChassisNames) -> None:
        self.conntrack = conntrack
        self.ports: dict[str, RouterPort] = {}
        self._rows = rows
        self._announcer = announcer
        self._names = names

    async def run(self) -> None:
        """Follow SB until cancelled."""
        async for replica in self._rows.changes("Port_Binding", "Datapath_Binding", "HA_Chassis_Group", "HA_Chassis"):
            self.ports = {port.name: port for port in self._read_ports(replica)}

    def is_active(self, name: str) -> bool:
        """Whether this gateway has the flows of a port's active gateway."""
        return name in self.ports and self._announcer.admits(self.ports[name].ingress)

    def require_flows(self) -> None:
        """Raise Unavailable if `is_active` cannot be trusted."""
        if why := self._announcer.unknown_reason:
            raise Unavailable(why)

    def select(self, names: Collection[str]) -> Selection:
        """Return the selection of the known ports among these. Raises Unavailable."""
        ports = [self.ports[name] for name in names if name in self.ports]
        return Selection(ports, self.conntrack.zones(), self._announcer.address_ports) if ports else NOTHING

    def _read_ports(self, replica: Replica) -> Iterator[RouterPort]:
        bindings = {row["logical_port"]: row for row in replica.table("Port_Binding").values()}
        redirects = [row for row in bindings.values() if row["type"] == CLAIMED]
        per_router = Counter(row["datapath"] for row in redirects)
        orders = self._rows.orders()
        for redirect in redirects:
            port = bindings.get(redirect["options"].get("distributed-port"))
            datapath = replica.table("Datapath_Binding").get(redirect["datapath"])
            if port is not None and datapath is not None and "logical-router" in datapath["external_ids"]:
                yield RouterPort(
                    name=port["logical_port"],
                    router_names=(datapath.uuid, datapath["external_ids"].get("name", "")),
                    ingress=ingress_of(port, datapath["tunnel_key"]),
                    gateways=tuple(map(self._names.host, orders.get(port["logical_port"], ()))),
                    is_only_port=per_router[redirect["datapath"]] == 1,
                )
