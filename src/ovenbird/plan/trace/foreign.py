"""Finds the ports, routers and external addresses of other systems in NB, and builds packets from and to them. Pure."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from ipaddress import ip_address, ip_interface

from ovenbird.model.addresses import derived_mac
from ovenbird.model.errors import UserError
from ovenbird.model.problems import first_few
from ovenbird.plan.northbound.view import ActualRow, NbIndex
from ovenbird.plan.trace.flow import DropReason, Flow, Protocol
from ovenbird.plan.trace.path import PacketPath

TABLES = {"Port": "Logical_Switch_Port", "Router": "Logical_Router", "Network": "Logical_Switch"}
_LABELS = ("neutron:port_name", "neutron:router_name", "neutron:network_name")


def label_of(row: ActualRow) -> str:
    """Return the name that users gave a row in the other system, or ""."""
    return next(filter(None, map(row.columns["external_ids"].get, _LABELS)), "")


def datapath_name(index: NbIndex, uuid: str) -> str:
    """Return the name of a switch or router, or the argument if there is no such row."""
    row = index.row("Logical_Switch", uuid) or index.row("Logical_Router", uuid)
    return uuid if row is None else str(row.columns["name"])


def as_address(text: str) -> str:
    """Return an address in canonical form, or "" if the text is none."""
    try:
        return str(ip_address(text))
    except ValueError:
        return ""


@dataclass(frozen=True, slots=True)
class ForeignNetworks:
    """The rows of NB that Ovenbird does not own. A lookup by name or address reads a whole table."""

    index: NbIndex
    dynamic: Mapping[str, str] = field(default_factory=dict)
    """Switch port UUID -> its `dynamic_addresses`."""
    balancers: Mapping[str, Iterable[str]] = field(default_factory=dict)
    """Router UUID -> the UUIDs of its load balancers."""

    def named(self, kind: str, text: str) -> ActualRow | None:
        """Return the row with this name in NB, ID in Neutron, or label. Raises UserError if there are several."""
        rows = self._rows(TABLES[kind])
        found = [row for row in rows if row.columns["name"] in (text, f"neutron-{text}")]
        return _only(text, found or [row for row in rows if text and label_of(row) == text])

    def addresses(self, port: ActualRow) -> list[tuple[str, str]]:
        """Return the MAC and IP address pairs of a switch port."""
        entries = (each.split() for each in (*sorted(port.columns["addresses"]), self.dynamic.get(port.uuid, "")))
        return [(words[0], ip) for words in entries for word in words[1:] if (ip := as_address(word.partition("/")[0]))]

    def external_addresses(self, port: ActualRow) -> list[str]:
        """Return the floating IPs of a switch port."""
        own = {address for _, address in self.addresses(port)}
        rules = (rule.columns for router in self._routers_on(port) for rule in self.children(router, "nat", "NAT"))
        return [each["external_ip"] for each in rules if each["type"] == "dnat_and_snat" and each["logical_ip"] in own]

    def children(self, row: ActualRow, column: str, table: str) -> list[ActualRow]:
        """Return the rows in a set."""
        return [found for uuid in sorted(row.columns[column]) if (found := self.index.row(table, uuid))]

    def parent(self, row: ActualRow) -> ActualRow | None:
        """Return the switch or router of a port."""
        return next((self.index.row(each.table, each.uuid) for each in self.index.holders(row.uuid)), None)

    def source(self, text: str) -> ActualRow | None:
        """Return the switch port with this name, address or floating IP."""
        if not (address := as_address(text)):
            return self.named("Port", text.removeprefix("Port/"))
        ports = [row for row in self._rows(TABLES["Port"]) if not row.columns["type"]]
        if found := [row for row in ports if any(ip == address for _, ip in self.addresses(row))]:
            return _only(text, found)
        inside = {row.columns["logical_ip"] for row in self._rows("NAT") if row.columns["external_ip"] == address}
        near = (row for row in ports if not inside.isdisjoint(ip for _, ip in self.addresses(row)))
        return _only(text, [row for row in near if address in self.external_addresses(row)])

    def target(self, text: str, source: ActualRow | None, *, ipv6: bool = False) -> str:
        """Return the address at which a switch port, or anyone else, reaches a named port or router; "" if unknown."""
        kind, _, name = text.rpartition("/")
        found: list[str] = []
        if kind in ("", "Port") and (port := self.named("Port", name)):
            is_near = source is not None and not self._surroundings(source).isdisjoint(self._surroundings(port))
            found = [*(() if is_near else self.external_addresses(port)), *(ip for _, ip in self.addresses(port))]
        elif kind in ("", "Router") and (router := self.named("Router", name)):
            found = [each.partition("/")[0] for port, _ in self._gateway_ports(router) for each in _networks(port)]
        return min(found, key=lambda address: (":" in address) != ipv6, default="")

    def flow_from(self, port: ActualRow, target: str, protocol: Protocol) -> Flow | DropReason:
        """Return the packet that the workload on a switch port sends."""
        name, switch = port.columns["name"], self.parent(port)
        own = next((each for each in self.addresses(port) if (":" in each[1]) == (":" in target)), None)
        if own is None or switch is None:
            return DropReason("no_address", f"port {name} has no address of that IP version in NB")
        ports = self.children(switch, "ports", TABLES["Port"])
        neighbors = [mac for each in ports for mac, address in self.addresses(each) if address == target]
        routers = [each for each in self._router_ports(switch) if _subnet_has(each, own[1])]
        neighbors += [each.columns["mac"] for each in routers if _has_address(each, target)]
        to_mac = neighbors or [each.columns["mac"] for each in routers if not _subnet_has(each, target)]
        if not to_mac:
            message = f"no port of the switch {switch.columns['name']} has the address {target}, or routes to it"
            return DropReason("unknown_address", message)
        return Flow(inport=name, from_mac=own[0], to_mac=to_mac[0], source=own[1], target=target, protocol=protocol)

    def flow_to(self, source: str, target: str, protocol: Protocol) -> Flow | None:
        """Return the packet from an external network to a router's or a workload's address there, if it has one."""
        for localnet, mac in self._entries(target):
            sender = derived_mac("outside", source)
            return Flow(inport=localnet, from_mac=sender, to_mac=mac, source=source, target=target, protocol=protocol)
        return None

    def labelled(self, path: PacketPath) -> PacketPath:
        """Return a path whose hops also have the names that users know."""
        labels = {f"{kind}/{row.columns['name']}": label_of(row) for kind in TABLES for row in self._rows(TABLES[kind])}
        names = {name: f"{name} ({label})" for name, label in labels.items() if label}
        return replace(path, hops=tuple(replace(hop, name=names.get(hop.name, hop.name)) for hop in path.hops))

    def _entries(self, target: str) -> Iterator[tuple[str, str]]:
        """Yield the localnet port and the MAC address at which an external address is reached."""
        for router in self._rows("Logical_Router"):
            own = self._translated(router)
            ports = self.children(router, "ports", "Logical_Router_Port")
            if target in own or any(_has_address(port, target) for port in ports):
                found = sorted(self._gateway_ports(router), key=lambda each: not _subnet_has(each[0], target))
                reached = (each for each in found if target in own or _has_address(each[0], target))
                yield from ((localnet, own.get(target) or port.columns["mac"]) for port, localnet in reached)
        for port in self._rows(TABLES["Port"]):
            for mac in (mac for mac, address in self.addresses(port) if address == target):
                yield from ((localnet, mac) for localnet in self._localnets(self.parent(port)))

    def _translated(self, router: ActualRow) -> dict[str, str | None]:
        """Return the addresses of a router's NAT rules and load balancers, each with its own MAC address, if any."""
        balancers = (self.index.row("Load_Balancer", uuid) for uuid in self.balancers.get(router.uuid, ()))
        vips = (vip for row in balancers if row is not None for vip in row.columns["vips"])
        found = dict.fromkeys(as_address(vip) or vip.rpartition(":")[0].strip("[]") for vip in vips)
        rules = (row.columns for row in self.children(router, "nat", "NAT"))
        return found | {rule["external_ip"]: rule["external_mac"] for rule in rules}

    def _gateway_ports(self, router: ActualRow) -> Iterator[tuple[ActualRow, str]]:
        """Yield a router's ports on provider networks, each with that network's localnet port."""
        ports = {row.columns["name"]: row for row in self.children(router, "ports", "Logical_Router_Port")}
        for peer in self.index.rows(TABLES["Port"]).values():
            if port := ports.get(peer.columns["options"].get("router-port", "")):
                yield from ((port, localnet) for localnet in self._localnets(self.parent(peer)))

    def _localnets(self, switch: ActualRow | None) -> list[str]:
        ports = self.children(switch, "ports", TABLES["Port"]) if switch is not None else ()
        return [row.columns["name"] for row in ports if row.columns["type"] == "localnet"]

    def _router_ports(self, switch: ActualRow | None) -> list[ActualRow]:
        ports = self.children(switch, "ports", TABLES["Port"]) if switch is not None else ()
        names = (row.columns["options"].get("router-port", "") for row in ports if row.columns["type"] == "router")
        found = (row for name in names for row in self.index.named("Logical_Router_Port", name))
        return [row for row in found if row.table == "Logical_Router_Port"]

    def _routers_on(self, port: ActualRow) -> list[ActualRow]:
        return list(filter(None, map(self.parent, self._router_ports(self.parent(port)))))

    def _surroundings(self, port: ActualRow) -> set[str]:
        return {row.uuid for row in (self.parent(port), *self._routers_on(port)) if row is not None}

    def _rows(self, table: str) -> list[ActualRow]:
        return [row for row in self.index.rows(table).values() if row.owner is None]


def _networks(port: ActualRow) -> list[str]:
    return sorted(each for each in port.columns["networks"] if as_address(each.partition("/")[0]))


def _has_address(port: ActualRow, address: str) -> bool:
    return any(as_address(each.partition("/")[0]) == address for each in _networks(port))


def _subnet_has(port: ActualRow, address: str) -> bool:
    try:
        return any(ip_address(address) in ip_interface(each).network for each in _networks(port))
    except ValueError:  # NB does not validate prefix lengths
        return False


def _only(text: str, rows: list[ActualRow]) -> ActualRow | None:
    if len(rows) > 1:
        hint = f"use one of these names: {first_few(sorted(row.columns['name'] for row in rows))}"
        raise UserError(f"{len(rows)} rows of other systems match {text}", code="ambiguous", subject=text, hint=hint)
    return next(iter(rows), None)
