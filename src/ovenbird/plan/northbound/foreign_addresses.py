"""Reads the addresses of other systems' ports in declared networks from NB. Pure."""

from collections.abc import Iterator, Mapping
from contextlib import suppress

from ovenbird.model.addresses import parse_address
from ovenbird.model.objects.kinds import Key
from ovenbird.plan.northbound.view import ActualRow, NbIndex

ForeignAddresses = Mapping[Key, Mapping[int | str, str]]
"""Network or ExternalNetwork -> IPv4 address as a number, or MAC address -> name of the port."""


def foreign_addresses(index: NbIndex) -> ForeignAddresses:
    """Return the addresses. The cost is proportional to the number of other systems' ports."""
    found: dict[Key, dict[int | str, str]] = {}
    for port in index.foreign_ports.values():
        switches = (index.row(holder.table, holder.uuid) for holder in index.holders(port.uuid))
        for network in (switch.owner for switch in switches if switch and switch.owner):
            found.setdefault(network, {}).update(dict.fromkeys(_addresses(port, index), str(port.columns["name"])))
    return found


def _addresses(port: ActualRow, index: NbIndex) -> Iterator[int | str]:
    options = port.columns.get("options", {})
    entries = [*port.columns.get("addresses", ()), options.get("virtual-ip", "")]
    for peer in index.named("Logical_Router_Port", options.get("router-port", "")):
        entries += (peer.columns.get("mac", ""), *peer.columns.get("networks", ()))
    for word in " ".join(entries).lower().split():
        if word.count(":") == 5 and len(word) == 17:
            yield word
        with suppress(ValueError):  # a keyword, or an IPv6 address
            yield parse_address(word.partition("/")[0])
