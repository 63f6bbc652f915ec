"""Finds the addresses that have lost their port, whose NAT entries would serve the next port that gets them. Pure."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from ovenbird.plan.conntrack.entries import Entry
from ovenbird.plan.objects.gateway_ports import router_of
from ovenbird.plan.objects.names import router_of_peer_port
from ovenbird.plan.objects.rows import OWNER

COLUMNS = ("logical_port", "datapath", "mac", "external_ids")
"""The columns of Port_Binding that are needed."""

Owners = dict[str, dict[str, str]]
"""Router -> address behind it -> port."""


def owners_of(bindings: Iterable[Mapping[str, Any]]) -> Owners:
    """Return the owners of the addresses in the networks of Ovenbird's routers."""
    routers: dict[str, str] = {}
    ports: list[Mapping[str, Any]] = []
    for row in bindings:
        kind = row["external_ids"].get(OWNER, "").partition("/")[0]
        if kind == "Network" and (router := router_of_peer_port(row["logical_port"])):
            routers[row["datapath"]] = router
        elif kind in ("Port", ""):
            ports.append(row)
    owners: Owners = {router: {} for router in routers.values()}
    for row in ports:
        if row["datapath"] in routers:
            addresses = (address for entry in row["mac"] for address in entry.split()[1:])
            owners[routers[row["datapath"]]].update(dict.fromkeys(addresses, row["logical_port"]))
    return owners


def released(before: Owners, now: Owners, routers: Collection[str]) -> set[tuple[str, str]]:
    """Return each router and address that has another port now, or none.

    Only `routers` count, which are those that SB has: an SB that is being rebuilt has lost no port.
    """
    return {
        (router, address)
        for router in before.keys() & routers
        for address, port in before[router].items()
        if now.get(router, {}).get(address) != port
    }


@dataclass(frozen=True, slots=True)
class Released:
    """Addresses that have lost their port."""

    addresses: Collection[tuple[str, str]]
    routers: Mapping[int, str]
    """The name of the logical router of each NAT zone."""

    def is_stale(self, entry: Entry) -> bool:
        """Whether an entry of a router belongs to one of these addresses."""
        if not self.addresses or entry.zone not in self.routers:
            return False
        router = router_of(self.routers[entry.zone])
        return (router, entry.original.source) in self.addresses or (router, entry.reply.source) in self.addresses
