"""Reads a live migration from a Port_Binding, and selects the conntrack entries that follow the guest. Pure."""

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import ip_address
from typing import Any

from ovenbird.model.cluster import ChassisNames
from ovenbird.plan.conntrack.entries import TCP, UDP, Entry, Phase

ZONE = 1
"""Stands for the port's zone in a line, because zone numbers are local to a chassis."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Migration:
    """A port that is requested on two hosts."""

    source: str
    destination: str
    has_begun: bool
    """Whether the destination has an interface for the guest."""
    has_arrived: bool
    """Whether the guest has announced itself there."""


def is_activated_on(chassis: str, options: Mapping[str, str]) -> bool:
    """Whether the guest of a Port_Binding with these options has announced itself on an additional chassis."""
    return chassis in options.get("additional-chassis-activated", "").split(",")


def migration_of(binding: Mapping[str, Any], chassis: Mapping[str, str], names: ChassisNames) -> Migration | None:
    """Return the migration of a Port_Binding, or None unless it has two requested chassis that are known.

    `chassis` has their names by UUID. The option `requested-chassis` may have hostnames instead (ovn-nb(5)).
    """
    match [chassis.get(uuid) for uuid in requested_chassis(binding)]:
        case [str(source), str(destination)]:
            return Migration(
                source=names.host(source),
                destination=names.host(destination),
                has_begun=bool(binding["additional_chassis"]),
                has_arrived=is_activated_on(destination, binding["options"]),
            )
    return None


def requested_chassis(binding: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the UUIDs of the chassis of a Port_Binding that is requested on several, the main one first."""
    main, additional = binding["requested_chassis"], binding["requested_additional_chassis"]
    return (main, *additional) if main and additional else ()


def released_virtual_ips(bindings: Iterable[Mapping[str, Any]], port: str) -> Iterator[str]:
    """Yield the addresses of the virtual ports that a port may hold, and that no port holds."""
    for row in bindings:
        if not row["virtual_parent"] and port in row["options"].get("virtual-parents", "").split(","):
            with suppress(ValueError):  # nothing checks the rows of other systems
                yield str(ip_address(row["options"].get("virtual-ip", "")))


def is_copied(entry: Entry) -> bool:
    """Whether an entry is of a connection that can continue elsewhere."""
    return entry.protocol in (TCP, UDP) and entry.phase is Phase.ESTABLISHED
