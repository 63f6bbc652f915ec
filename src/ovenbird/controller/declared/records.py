"""Rows of the Ovenbird database as typed values, and back.

What is stored can be read by whoever has the row. A row that cannot be read is an error of that row alone: it must
never stop the reading of others.
"""

from __future__ import annotations

import json
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from pydantic import TypeAdapter, ValidationError

from ovenbird.model import untrusted_json
from ovenbird.model.facts import NO_FACTS, HostFacts, read_facts
from ovenbird.model.objects import KINDS, Assigned, Declared, Key
from ovenbird.plan.declared.rows import row_uuid
from ovenbird.plan.gateways.failback import Cause
from ovenbird.plan.health.outage_estimate import NO_ESTIMATE, Estimate, read_estimate

_ASSIGNED = TypeAdapter(Assigned)
CLUSTER_UUID = row_uuid("Cluster", "")


class UnreadableRow(Exception):
    """A stored object that this version cannot read (a newer one may have written it)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterRecord:
    """The singleton."""

    name: str
    revision: int
    epoch: int
    holder: str
    marks: Mapping[str, str] | None = field(default=None, compare=False)
    """By central host: the mark of the latest change that was made through it; None: an older version's database."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeRecord:
    """What a host's agent says about its host."""

    name: str
    address: str = ""
    roles: frozenset[str] = frozenset()
    physnets: frozenset[str] = frozenset()
    boot_id: str = ""
    heartbeat_s: int = 0
    """Unix seconds by that host's clock."""
    facts: HostFacts = NO_FACTS
    came_s: float | None = None
    """When that heartbeat was seen to come here, by the monotonic clock; None for one that was there before."""
    clock_ahead_s: float | None = None
    """How far the host's clock was ahead of ours then."""

    def age_s(self, now_s: float) -> float:
        """Return the heartbeat's age. The host's clock may be wrong: unix time counts only until one has come."""
        return max(0.0, now_s - self.heartbeat_s) if self.came_s is None else time.monotonic() - self.came_s


@dataclass(frozen=True, slots=True, kw_only=True)
class AttachmentRecord:
    """A workload port wanted on a node, and what that node's agent says about it."""

    port: str
    node: str
    spec: Mapping[str, Any] = field(default_factory=dict)
    status: Mapping[str, Any] = field(default_factory=dict)
    """`settings` are those that the agent has given the workload; `controller.declared.attached` compares them."""

    def to_json(self) -> dict[str, Any]:
        """Return it as the API shows it."""
        status = {key: value for key, value in self.status.items() if key != "settings"}
        return {"port": self.port, "node": self.node, "spec": dict(self.spec), "status": status}


@dataclass(frozen=True, slots=True, kw_only=True)
class PreferredGatewayRecord:
    """The home gateway that an operator asked for."""

    router: str
    gateway: str
    cause: Cause
    request: int
    """Grows with each request for this router: one is carried out once."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewayChangeRecord:
    """A change of the gateway that carries a router, as it was seen."""

    at_ms: int
    """Unix milliseconds at which the acting controller saw it in SB."""
    router: str
    before: str
    """"" when none carried it, as far as is known."""
    after: str
    cause: str
    estimate: Estimate = NO_ESTIMATE
    """How long it was felt; filled in later."""

    def to_json(self, *, pinned: bool = False) -> dict[str, Any]:
        """Return it as the API shows it. `pinned`: the leg is a gateway router, which OVN never moves."""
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
    "placed": "controller",
    "drain": "operator",
    "move": "operator",
    "rebalance": "operator",
}
"""Cause -> who decided; what is not here OVN did by itself."""


@dataclass(frozen=True, slots=True, kw_only=True)
class JoinTokenRecord:
    """A host that may join."""

    host: str
    secret: str
    """As `pki.token.hidden` gives it."""
    expires_s: int
    """Unix seconds, by this cluster's clocks."""
    key: str = ""
    """The key that has used it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AccessRecord:
    """A person who may work with the cluster from elsewhere."""

    name: str
    role: str
    """`model.access.Role`; another one, of a newer version, opens nothing."""
    secret: str
    """As `pki.token.hidden` gives it."""
    created_s: int
    expires_s: int
    """Unix seconds, by this cluster's clocks."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EventRecord:
    """Something that has happened."""

    at_ms: int
    """Unix milliseconds, by the clock of the host that tells of it."""
    host: str
    """The host that tells of it."""
    kind: str
    subject: str
    """What it is about, "Network/blue" for example; "" where that is no single thing."""
    text: str
    by: str
    """Who wanted it; "" where nobody did."""
    address: str
    """From where that was wanted; "" is the host itself."""
    revision: int
    """Revision of the declared state that it made; 0 for none."""


def gateway_uuid(name: str) -> str:
    """Return the UUID of a gateway's row."""
    return row_uuid("Gateway", name)


def preferred_gateway_uuid(router: str) -> str:
    """Return the UUID of the row of a router's home."""
    return row_uuid("Home", router)


@dataclass(frozen=True, slots=True)
class HandoverRecord:
    """What an agent says of a request to wait."""

    held: bool
    """Its ovn-controller waits."""
    silent: bool
    """It tells nobody outside any more of what it is about to lose."""


def handover_uuid(gateway: str, request: int) -> str:
    """Return the UUID of the row that asks a gateway to go on forwarding."""
    return row_uuid("Handover", f"{gateway} {request}")


def gateway_change_uuid(change: GatewayChangeRecord) -> str:
    """Return the UUID of the row of a change."""
    return row_uuid("GatewayChange", f"{change.at_ms} {change.router}")


def object_uuid(key: Key) -> str:
    """Return the UUID of an object's row."""
    return row_uuid("Object", str(key))


def attachment_uuid(port: str) -> str:
    """Return the UUID of a port's attachment row."""
    return row_uuid("Attachment", port)


def object_row(declared: Declared) -> dict[str, Any]:
    """Return the columns that store an object."""
    return {
        "kind": declared.kind,
        "name": declared.name,
        "spec": declared.spec.model_dump_json(exclude_none=True),
        "assigned": _ASSIGNED.dump_json(declared.assigned).decode(),
        "revision": declared.revision,
    }


def read_object(row: Mapping[str, Any]) -> Declared:
    """Return the stored object; UnreadableRow says what is wrong with it."""
    kind, name = row["kind"], row["name"]
    if kind not in KINDS:
        raise UnreadableRow(f"unknown kind {kind}")
    try:
        spec = KINDS[kind].model_validate_json(row["spec"])
        assigned = _read_assigned(json.loads(row["assigned"] or "{}"))
    except (ValidationError, ValueError, TypeError, RecursionError) as error:
        raise UnreadableRow(str(error)) from error
    return Declared(kind=kind, name=name, spec=spec, assigned=assigned, revision=row["revision"])


def _read_assigned(stored: Any) -> Assigned:
    """Return what was assigned. Not by the type adapter: it is read for each of many thousand objects."""
    if not isinstance(stored, dict):
        raise TypeError(f"what was assigned is {type(stored).__name__}, not an object")
    others = stored.pop("others", ())
    return Assigned(**stored, others=tuple(others))


def read_cluster(row: Mapping[str, Any]) -> ClusterRecord:
    """Return the singleton."""
    fields = {column: row[column] for column in ("name", "revision", "epoch", "holder")}
    return ClusterRecord(**fields, marks=row.get("marks"))


def read_node(row: Mapping[str, Any]) -> NodeRecord:
    """Return a host's record."""
    return NodeRecord(
        name=row["name"],
        address=row["address"],
        roles=row["roles"],
        physnets=row["physnets"],
        boot_id=row["boot_id"],
        heartbeat_s=row["heartbeat_s"],
        facts=read_facts(row["facts"]),
    )


def read_attachment(row: Mapping[str, Any]) -> AttachmentRecord:
    """Return an attachment; what is not a JSON object reads as none."""
    return AttachmentRecord(
        port=row["port"],
        node=row["node"],
        spec=untrusted_json.read_object(row["spec"]),
        status=untrusted_json.read_object(row["status"]),
    )


def read_join_token(row: Mapping[str, Any]) -> JoinTokenRecord:
    """Return an invitation."""
    return JoinTokenRecord(**{column: row[column] for column in ("host", "secret", "expires_s", "key")})


def read_access(row: Mapping[str, Any]) -> AccessRecord:
    """Return a person's access."""
    return AccessRecord(**{column: row[column] for column in AccessRecord.__slots__})


def read_event(row: Mapping[str, Any]) -> EventRecord:
    """Return an event."""
    return EventRecord(**{column: row[column] for column in EventRecord.__slots__})


def read_preferred_gateway(row: Mapping[str, Any]) -> PreferredGatewayRecord:
    """Return a router's home; an unknown cause reads as a move."""
    cause = Cause(row["cause"]) if row["cause"] in {each.value for each in Cause} else Cause.MOVE
    return PreferredGatewayRecord(router=row["router"], gateway=row["gateway"], cause=cause, request=row["request"])


def read_handover(row: Mapping[str, Any]) -> HandoverRecord:
    """Return what an agent says of a request; a database of an older version has no column for silence."""
    return HandoverRecord(held=row["held"], silent="silent" in row and row["silent"])


def read_gateway_change(row: Mapping[str, Any]) -> GatewayChangeRecord:
    """Return a change of an active gateway."""
    return GatewayChangeRecord(
        at_ms=row["at_ms"],
        router=row["router"],
        before=row["before"],
        after=row["after"],
        cause=row["cause"],
        # A database that an older version has made lacks the column.
        estimate=read_estimate(untrusted_json.read_object(row.get("estimate", ""))),
    )
