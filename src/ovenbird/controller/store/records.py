"""Converts rows of the Ovenbird database to typed records and back.

Each row can be parsed on its own. An unreadable row is an error of that row only, and must never prevent other rows
from being read.
"""

import json
import math
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from pydantic import TypeAdapter, ValidationError

from ovenbird.model import untrusted_json
from ovenbird.model.objects.kinds import KINDS, Assigned, Declared, Key
from ovenbird.model.objects.stored import stored_spec
from ovenbird.model.replies import GatewayChange
from ovenbird.model.reports.facts import NO_FACTS, HostFacts, read_facts
from ovenbird.plan.gateways.values import Cause
from ovenbird.plan.objects.rows import row_uuid
from ovenbird.plan.status.impact.outage_estimate import NO_ESTIMATE, Estimate, read_estimate

_ASSIGNED = TypeAdapter(Assigned)
CLUSTER_UUID = row_uuid("Cluster", "")
DUPLICATED_FOR_S = 30.0


class UnreadableRow(Exception):
    """A stored object that this version cannot read, possibly because a newer version wrote it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterRecord:
    """The single row of the Cluster table."""

    name: str
    revision: int
    epoch: int
    holder: str
    marks: Mapping[str, str] = field(default_factory=dict, compare=False)
    """Cluster-wide records, including each central host's latest write ID. None if the schema lacks the column."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeRecord:
    """A host's report, as written by its agent."""

    name: str
    address: str = ""
    roles: frozenset[str] = frozenset()
    physnets: frozenset[str] = frozenset()
    boot_id: str = ""
    heartbeat_s: int = 0
    """Unix seconds, by that host's clock."""
    facts: HostFacts = NO_FACTS
    came_s: float | None = None
    """Monotonic time at which the heartbeat arrived here, or None if it was part of the initial content."""
    clock_ahead_s: float | None = None
    """How far the host's clock was ahead of ours when the heartbeat arrived."""
    timely_ahead_s: float = -math.inf
    """The same for the report that has arrived soonest."""
    is_late: bool = False
    """Whether this report was delayed on its way, so that the host may be waiting to send a newer one."""
    locked_s: float | None = None
    """Monotonic time at which its agent was last known to hold its heartbeat lock."""
    former_boot_id: str = ""
    alternated_s: float | None = None
    """Monotonic time at which the former boot ID last came back, which cannot happen on one machine."""

    @property
    def is_duplicated(self) -> bool:
        """Whether two machines are writing this report."""
        return self.alternated_s is not None and time.monotonic() - self.alternated_s < DUPLICATED_FOR_S

    def age_s(self, now_s: float) -> float:
        """Return the time since the host's last sign of life: its heartbeat, or its lock."""
        age_s = self.written_age_s(now_s)
        return age_s if self.locked_s is None else min(age_s, time.monotonic() - self.locked_s)

    def written_age_s(self, now_s: float) -> float:
        """Return the heartbeat's age. The host's clock may be wrong, so it is used only until a heartbeat arrives."""
        return max(0.0, now_s - self.heartbeat_s) if self.came_s is None else time.monotonic() - self.came_s


@dataclass(frozen=True, slots=True, kw_only=True)
class AttachmentRecord:
    """The attachment of a workload port to a node, with the status that the node's agent reports."""

    port: str
    node: str
    spec: Mapping[str, Any] = field(default_factory=dict)
    status: Mapping[str, Any] = field(default_factory=dict)
    """`settings` holds what the agent has applied to the workload. `controller.store.proposals` compares them."""

    def to_json(self) -> dict[str, Any]:
        """Return the API representation."""
        status = {key: value for key, value in self.status.items() if key != "settings"}
        return {"port": self.port, "node": self.node, "spec": dict(self.spec), "status": status}


@dataclass(frozen=True, slots=True, kw_only=True)
class PreferredGatewayRecord:
    """The preferred gateway that an operator requested for a router."""

    router: str
    gateway: str
    cause: Cause
    request: int
    """Increases with each request for this router, so that each request is executed once."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewayChangeRecord:
    """An observed change of a router's active gateway."""

    at_ms: int
    """Unix milliseconds at which the active controller saw the change in SB."""
    router: str
    before: str
    """The previous active gateway, or "" if none is known."""
    after: str
    cause: str
    estimate: Estimate = NO_ESTIMATE
    """The estimated outage, which is filled in later."""

    def to_json(self, *, pinned: bool = False) -> GatewayChange:
        """Return the API representation. `pinned` means a gateway router, which OVN never moves on its own."""
        by = _DECIDED_BY.get(self.cause, "controller" if pinned else "ovn")
        return {
            "at_ms": self.at_ms,
            "router": self.router,
            "from": self.before,
            "to": self.after,
            "cause": self.cause,
            "decided_by": by,
            **self.estimate.to_json(),
        }


_DECIDED_BY = {
    "unfit": "controller",
    "partition": "controller",
    "unpaired": "controller",
    "failback": "controller",
    "trial": "controller",
    "placed": "controller",
    "drain": "operator",
    "move": "operator",
    "rebalance": "operator",
}
"""Cause -> who decided the change. Any other cause is a failover by OVN."""


@dataclass(frozen=True, slots=True, kw_only=True)
class JoinTokenRecord:
    """A join token that allows one host to join."""

    host: str
    secret: str
    """Hash of the secret, from `pki.tokens.hash_secret`."""
    expires_s: int
    """Unix seconds, by the cluster's clocks."""
    key: str = ""
    """The key that has used the token."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AccessRecord:
    """A user with remote access to the cluster."""

    name: str
    role: str
    """A `model.records.users.Role`. An unknown role from a newer version grants no permissions."""
    secret: str
    """Hash of the secret, from `pki.tokens.hash_secret`."""
    created_s: int
    expires_s: int
    """Unix seconds, by the cluster's clocks."""
    sets: frozenset[str] = frozenset()
    """The sets to which the user is limited, if any."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EventRecord:
    """An entry in the event log."""

    at_ms: int
    """Unix milliseconds, by the clock of the reporting host."""
    host: str
    """The reporting host."""
    kind: str
    subject: str
    """The affected object, such as "Network/blue", or "" if there is no single one."""
    text: str
    by: str
    """The requester, or "" for a system event."""
    address: str
    """Source address of the request, or "" for a local request."""
    revision: int
    """The revision of the desired state that the change created, or 0."""
    number: int | None = field(default=None, compare=False)
    """Orders the requested changes, whatever the clocks were. 0 in earlier events; None if the schema lacks it."""


def gateway_uuid(name: str) -> str:
    """Return the UUID of a gateway's row."""
    return row_uuid("Gateway", name)


def preferred_gateway_uuid(router: str) -> str:
    """Return the UUID of the row with a router's preferred gateway."""
    return row_uuid("Home", router)


@dataclass(frozen=True, slots=True)
class HandoverRecord:
    """An agent's acknowledgment of a handover request."""

    held: bool
    """Its ovn-controller is paused."""
    silent: bool
    """It has stopped announcing the addresses that it is about to lose to the external network."""


def handover_uuid(gateway: str, request: int) -> str:
    """Return the UUID of the row that asks a gateway to keep forwarding during a handover."""
    return row_uuid("Handover", f"{gateway} {request}")


def gateway_change_uuid(change: GatewayChangeRecord) -> str:
    """Return the UUID of a gateway change's row."""
    return row_uuid("GatewayChange", f"{change.at_ms} {change.router}")


def object_uuid(key: Key) -> str:
    """Return the UUID of an object's row."""
    return row_uuid("Object", str(key))


def attachment_uuid(port: str) -> str:
    """Return the UUID of a port's attachment row."""
    return row_uuid("Attachment", port)


def object_row(declared: Declared) -> dict[str, Any]:
    """Return the columns that store an object."""
    unused = None if declared.assigned.bfd_failover else {"bfd_failover"}
    return {
        "kind": declared.kind,
        "name": declared.name,
        "spec": declared.spec.model_dump_json(exclude_none=True),
        "assigned": _ASSIGNED.dump_json(declared.assigned, exclude=unused).decode(),
        "revision": declared.revision,
    }


def read_object(row: Mapping[str, Any]) -> Declared:
    """Parse an Object row. Raises UnreadableRow with the reason."""
    kind, name = row["kind"], row["name"]
    if kind not in KINDS:
        raise UnreadableRow(f"unknown kind {kind}")
    try:
        spec = stored_spec(kind, row["spec"])
        assigned = _read_assigned(json.loads(row["assigned"] or "{}"))
    except (ValidationError, ValueError, TypeError, RecursionError) as error:
        raise UnreadableRow(str(error)) from error
    return Declared(kind=kind, name=name, spec=spec, assigned=assigned, revision=row["revision"])


def _read_assigned(stored: Any) -> Assigned:
    """Parse the assigned values. Avoids the type adapter, which is too slow for many thousands of objects."""
    if not isinstance(stored, dict):
        raise TypeError(f"the assigned values must be a JSON object, not {type(stored).__name__}")
    others = stored.pop("others", ())
    return Assigned(**stored, others=tuple(others))


def read_cluster(row: Mapping[str, Any]) -> ClusterRecord:
    """Parse the Cluster row."""
    fields = {column: row[column] for column in ("name", "revision", "epoch", "holder")}
    return ClusterRecord(**fields, marks=row["marks"])


def read_node(row: Mapping[str, Any], facts: HostFacts | None = None) -> NodeRecord:
    """Parse a Node row. `facts` is its report, if that has been parsed before."""
    return NodeRecord(
        name=row["name"],
        address=row["address"],
        roles=row["roles"],
        physnets=row["physnets"],
        boot_id=row["boot_id"],
        heartbeat_s=row["heartbeat_s"],
        facts=facts or read_facts(row["facts"]),
    )


def read_attachment(row: Mapping[str, Any]) -> AttachmentRecord:
    """Parse an Attachment row. A column that is not a JSON object is read as empty."""
    return AttachmentRecord(
        port=row["port"],
        node=row["node"],
        spec=untrusted_json.read_object(row["spec"]),
        status=untrusted_json.read_object(row["status"]),
    )


def read_join_token(row: Mapping[str, Any]) -> JoinTokenRecord:
    """Parse an Invitation row."""
    return JoinTokenRecord(**{column: row[column] for column in ("host", "secret", "expires_s", "key")})


_ACCESS_COLUMNS = "name", "secret", "created_s", "expires_s"


def read_access(row: Mapping[str, Any]) -> AccessRecord:
    """Parse an Access row."""
    role, *sets = row["role"].split(" ")
    columns = {column: row[column] for column in _ACCESS_COLUMNS}
    return AccessRecord(**columns, role=role, sets=frozenset(sets))


def access_row(access: AccessRecord) -> dict[str, Any]:
    """Return an Access row. The sets are part of the role, so that older hosts grant a limited user nothing."""
    columns = {column: getattr(access, column) for column in _ACCESS_COLUMNS}
    return {**columns, "role": " ".join((access.role, *sorted(access.sets)))}


def read_event(row: Mapping[str, Any]) -> EventRecord:
    """Parse an Event row."""
    return EventRecord(**{column: row[column] for column in EventRecord.__slots__ if column in row})


def read_preferred_gateway(row: Mapping[str, Any]) -> PreferredGatewayRecord:
    """Parse a Home row. An unknown cause is read as a move."""
    cause = Cause(row["cause"]) if row["cause"] in {each.value for each in Cause} else Cause.MOVE
    return PreferredGatewayRecord(router=row["router"], gateway=row["gateway"], cause=cause, request=row["request"])


def read_handover(row: Mapping[str, Any]) -> HandoverRecord:
    """Parse a Handover row."""
    return HandoverRecord(held=row["held"], silent=row["silent"])


def read_gateway_change(row: Mapping[str, Any]) -> GatewayChangeRecord:
    """Parse a GatewayChange row."""
    return GatewayChangeRecord(
        at_ms=row["at_ms"],
        router=row["router"],
        before=row["before"],
        after=row["after"],
        cause=row["cause"],
        estimate=read_estimate(untrusted_json.read_object(row["estimate"])),
    )
