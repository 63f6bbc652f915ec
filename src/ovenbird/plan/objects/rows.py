"""The types that compilation, diffing and execution share: desired NB rows, and the steps that produce them.

The UUID of every row that Ovenbird creates is derived from the row's identity (`row_uuid`). References therefore need
no lookup, a repeated transaction is harmless, and ownership can be determined without a query.

Values are plain Python: str, int, bool or float. A UUID is a str, a set is a frozenset, a map is a dict, and an
optional value may be None. The executor encodes them according to the server's schema.
"""

import hashlib
import uuid
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum
from typing import Any

from ovenbird.model.objects.kinds import Key

Columns = Mapping[str, Any]

OWNER = "ovenbird-owner"
"""The ownership tag in the external_ids of every Ovenbird row: "Kind/name" of the declared object."""
PREFERRED_KEY = "ovenbird-home"
"""external_ids key of a router's HA_Chassis_Group: the preferred gateway, which is active when all are healthy."""
PREFERRED_REQUEST_KEY = "ovenbird-home-request"
"""external_ids key of the same group: the number of the last operator request that was carried out."""
ANNOUNCED6 = "ovenbird-announced6"
"""external_ids key of a gateway port's peer: "MAC ADDRESS...", the IPv6 addresses that the gateway answers for.

ovn-northd copies it to SB, where OVN itself lists only the IPv4 addresses (ovn-sb(5), Port_Binding.nat_addresses).
"""
HAS_BALANCERS, BALANCERS = "ovenbird-has-balancers", "ovenbird-balancers"
"""external_ids keys of a router port's peer in a Network with load balancers: "true", and "MAC ADDRESS...".

Hosts select these ports in SB by the first, because a monitor condition needs the whole value.
"""
PARTITIONED_KEY = "ovenbird-apart"
"""external_ids key of a watch port's group: the partitioned gateway pairs with their reasons, separated by "; "."""
UNREACHABLE_HOPS_KEY = "ovenbird-silent"
"""external_ids key of a router's HA_Chassis_Group: the withdrawn next hops of static routes, separated by spaces."""
CHASSIS_NAME_KEY = "chassis-name"
"""The key with which ovn-northd names the chassis in the `external_ids` of an HA_Chassis row of SB."""
VACANT = "ovenbird-vacant"
"""Chassis name of a placeholder for a gateway that was removed from a group.

A group with one member has no BFD at all. Its sessions would have to come up again, causing an outage, when the second
member returns.
"""
NAMESPACE = uuid.UUID("6f76656e-6269-7264-8000-4e4220726f77")


_NAMESPACE_HASH = hashlib.sha1(NAMESPACE.bytes, usedforsecurity=False)


def row_uuid(table: str, identity: str) -> str:
    """Return the deterministic UUID of the row with this identity.

    This is `uuid.uuid5(NAMESPACE, "table:identity")` (RFC 4122 section 4.3), computed by hand because that is four
    times as fast.
    """
    digest = _NAMESPACE_HASH.copy()
    digest.update(f"{table}:{identity}".encode())
    text = digest.hexdigest()
    variant = "89ab"[int(text[16], 16) & 3]
    return f"{text[:8]}-{text[8:12]}-5{text[13:16]}-{variant}{text[17:20]}-{text[20:32]}"


@dataclass(frozen=True, slots=True)
class Parent:
    """The row and column whose set holds another row."""

    table: str
    uuid: str
    column: str


@dataclass(frozen=True, slots=True)
class NbRow:
    """A desired NB row. `plan.northbound.settings` says what becomes of the columns that it omits."""

    table: str
    uuid: str
    columns: Columns
    owner: Key
    parent: Parent | None = None
    """None for a root row."""
    members: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """Set columns in which Ovenbird owns only these members. Other clients may add their own."""
    listed: frozenset[Parent] = frozenset()
    """The sets that refer to this row weakly: the port groups of a port, or the switch of a DNS row."""


@dataclass(frozen=True, slots=True)
class Insert:
    """Insert a row with its derived UUID. `columns` already includes the children that are inserted with it."""

    table: str
    uuid: str
    columns: Columns
    reason: str = ""


@dataclass(frozen=True, slots=True)
class Update:
    """Set columns of a row."""

    table: str
    uuid: str
    columns: Columns
    reason: str = ""
    maps_read: Mapping[str, Mapping[str, str]] = field(default_factory=dict, compare=False)
    """The map columns as they were read. Only differing keys are written, because other clients may change the rest."""


@dataclass(frozen=True, slots=True)
class Mutate:
    """Add and remove members of one set column of a row; foreign members are not touched."""

    table: str
    uuid: str
    column: str
    insert: frozenset[str] = frozenset()
    delete: frozenset[str] = frozenset()
    reason: str = ""


@dataclass(frozen=True, slots=True)
class Delete:
    """Delete a root row that Ovenbird owns."""

    table: str
    uuid: str
    reason: str = ""


Step = Insert | Update | Mutate | Delete


class ConflictKind(Enum):
    """The reason why a row cannot be created, updated or removed."""

    NAME_TAKEN = "name_taken"
    """Another row has the name, which NB or ovn-northd requires to be unique."""
    MISSING_ROW = "missing_row"
    """The parent or a referenced row does not exist and is not created by this plan."""
    FOREIGN_CHILDREN = "foreign_children"
    """The row should be deleted, but that would also delete foreign rows that it contains."""
    FOREIGN_HOLDER = "foreign_holder"
    """A foreign row contains or refers to the row."""


@dataclass(frozen=True, slots=True)
class Conflict:
    """A difference that the plan skips, because correcting it would fail or would modify foreign rows."""

    kind: ConflictKind
    owner: Key
    table: str
    uuid: str
    detail: str
    """A message for the user that names the row and the conflicting rows."""


@dataclass(frozen=True, slots=True)
class Plan:
    """The ordered steps of one transaction, and the conflicts that were skipped. A plan without steps is false."""

    steps: tuple[Step, ...] = ()
    conflicts: tuple[Conflict, ...] = ()

    def __bool__(self) -> bool:
        return bool(self.steps)


@dataclass(frozen=True, slots=True, kw_only=True)
class Gateway:
    """A host on which gateway ports can be active."""

    name: str
    physnets: frozenset[str]
    zone: str = ""
    """The availability zone, or "". Gateways in one zone may fail together."""
    weight: int = 1
    """Its share of the active routers, relative to the other gateways."""


type EarlierOrders = tuple[tuple[int, tuple[str, ...]], ...]
"""Oldest first: the last nb_cfg at which each order was in effect, and its gateways."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Placement:
    """The gateways of each router with their OVN priorities, highest priority first."""

    routers: Mapping[str, tuple[tuple[str, int], ...]] = field(default_factory=dict)
    """router -> ((gateway, priority), ...)"""
    preferred: Mapping[str, str] = field(default_factory=dict)
    """router -> preferred gateway, which is active when all are healthy. Defaults to the router's first gateway."""

    requests: Mapping[str, int] = field(default_factory=dict)
    """router -> number of the last operator request for a preferred gateway that was carried out, or 0."""

    vacant: frozenset[str] = frozenset()
    """Routers with one gateway left because the others were removed. Their group also has the member `VACANT`."""
    watched: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Physical network -> all its gateways, while some of them are partitioned."""
    partitioned: frozenset[str] = frozenset()
    """Pairs of gateways that must not share a group, in the format of `ovenbird.plan.gateways.health.partition`."""
    unreachable_hops: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """router -> next hops of its static routes that do not answer the gateway (`plan.gateways.routes.ecmp`)."""
    earlier: Mapping[str, EarlierOrders] = field(default_factory=dict)
    """Gateway port, declared or foreign -> the orders that some hosts may still have."""

    def preferred_gateway(self, router: str) -> str:
        """Return a router's preferred gateway, or "" if it has none."""
        return self.preferred.get(router) or self.first(router)

    def first(self, router: str) -> str:
        """Return a router's highest-priority gateway, or "" if it has none."""
        return next((name for name, _ in self.routers.get(router, ())), "")
