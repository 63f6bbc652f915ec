"""Parses declared objects from requests, and renders them as JSON."""

from collections.abc import Iterable, Mapping
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any
lazy import difflib

from ovenbird.api.gateways.schemas import ConnectionReplication, GatewayPort
from ovenbird.api.http.boundary import NOT_FOUND, JsonResponse
from ovenbird.api.objects import schemas
from ovenbird.api.objects.load_balancers import targets_json
from ovenbird.api.objects.schemas import (
    Assigned,
    DeclaredObject,
    KindDetails,
    NorthboundRow,
    ObjectDetails,
    Outcome,
    Realisation,
    RevisionProgress,
)
from ovenbird.api.objects.workloads import port_json
from ovenbird.controller.gateways.placement import placement_in_nb
from ovenbird.controller.gateways.view import active_since, latest_changes
from ovenbird.controller.reconcile.realisation import WaitReport
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.event_log import is_administrator
from ovenbird.controller.store.history import hide_passwords
from ovenbird.controller.store.proposals import ApplyOutcome
from ovenbird.model.errors import UserError
from ovenbird.model.input.explain import MAX_SUGGESTION_CANDIDATES
from ovenbird.model.manifests.declared_cluster import objects_from_cluster
from ovenbird.model.manifests.documents import spec_to_json
from ovenbird.model.objects.kinds import Declared, Key
from ovenbird.model.redaction import without_passwords
from ovenbird.model.reports.replication import PortReplication
from ovenbird.plan.admission.hosts import HOST_KINDS
from ovenbird.plan.northbound.view import ActualRow
from ovenbird.plan.objects.change import Change
from ovenbird.plan.objects.gateway_ports import gateway_ports_of
from ovenbird.plan.objects.ipv6 import addresses6_of


def object_json(declared: Declared) -> DeclaredObject:
    """Return an object as JSON. Passwords are hidden from read-only users."""
    spec = spec_to_json(declared.spec)
    return {
        "kind": declared.kind,
        "name": declared.name,
        "spec": spec if is_administrator() else without_passwords(spec),
        "assigned": _assigned(declared),
        "revision": declared.revision,
    }


def _assigned(declared: Declared) -> Assigned:
    found: Assigned = {}
    if declared.assigned.address:
        found["address"] = declared.assigned.address
    if declared.assigned.mac:
        found["mac"] = declared.assigned.mac
    if declared.assigned.others:
        found["others"] = list(declared.assigned.others)
    if declared.assigned.bfd_failover:
        found["bfd_failover"] = True
    return found


def outcome_response(outcome: ApplyOutcome) -> JsonResponse[Outcome]:
    """Return `outcome_json` as a response. A large change takes seconds: call this in a thread."""
    return JsonResponse(outcome_json(outcome))


def outcome_json(outcome: ApplyOutcome) -> Outcome:
    """Return the outcome of an apply or delete, or of its dry run, with its warnings."""
    return {
        "revision": outcome.revision,
        "changes": [change_json(each) for each in outcome.changes],
        "widens": [{"objects": [str(key) for key in each.objects], "message": each.message} for each in outcome.widens],
        "attached": [{"port": each.port, "node": each.node} for each in outcome.attached],
        "detached": [{"port": each.port, "node": each.node} for each in outcome.detached],
        "rollback_to": outcome.rollback_to,
        "warnings": list(outcome.warnings),
    }


def change_json(change: Change) -> schemas.Change:
    """Return the change to one object."""
    return {"kind": change.key.kind, "name": change.key.name, "action": change.action, "fields": dict(change.fields)}


def without_host_passwords(outcome: ApplyOutcome) -> ApplyOutcome:
    """Return an outcome for a user who is no administrator."""

    def hidden(change: Change) -> Change:
        if change.key.kind not in HOST_KINDS:
            return change
        return replace(change, old=hide_passwords(change.old, change.new), new=hide_passwords(change.new, None))

    return replace(outcome, changes=tuple(map(hidden, outcome.changes)))


def progress_json(report: WaitReport) -> RevisionProgress:
    """Return the response to `POST /v1/wait`."""
    return {
        "revision": report.revision,
        "nb_cfg": report.nb_cfg,
        "state": report.state,
        "detail": report.detail,
        "chassis": [
            {
                "name": each.name,
                "state": each.state,
                "nb_cfg": each.nb_cfg,
                "detail": each.detail,
                "took_ms": report.took_ms.get(each.name),
            }
            for each in report.chassis
        ],
    }


def of_kind(service: ControllerService, kind: str) -> Mapping[str, Declared]:
    """Return the objects of a kind by name, including Host and Cluster objects derived from a cluster file."""
    found = service.store.inventory.of_kind(kind)
    if found or service.cluster.declared or kind not in HOST_KINDS:
        return found
    return {
        key.name: Declared(kind=kind, name=key.name, spec=spec)
        for key, spec in objects_from_cluster(service.cluster).items()
        if key.kind == kind
    }


def describe_object(service: ControllerService, key: Key) -> ObjectDetails:
    """Return an object with its status and related information. Raises UserError `not_found`."""
    inventory = service.store.inventory
    declared = of_kind(service, key.kind).get(key.name)
    if declared is None:
        raise UserError(
            f"{key} does not exist",
            code=NOT_FOUND,
            subject=str(key),
            hint=similar_name_hint(of_kind(service, key.kind), key),
        )
    rows = service.nb.index.rows_of(key) if service.nb.synced else ()
    details: KindDetails = {}
    if addresses6 := addresses6_of(declared, inventory):
        details["addresses6"] = list(addresses6)
    if key.kind == "Router":
        details["legs"] = _gateways(service, key)
    elif key.kind == "Port":
        details |= port_json(service, key.name)
    elif key.kind == "LoadBalancer":
        details["targets"] = targets_json(service, key.name)
    return {
        **object_json(declared),
        "realised": _realised(service, declared),
        "problems": list(service.problems.get(key, ())),
        **details,
        "used_by": sorted(str(user) for user in inventory.users(key)),
        "rows": rows_json(rows),
    }


def rows_json(rows: Iterable[ActualRow]) -> list[NorthboundRow]:
    """Return NB rows as JSON."""
    return [{"table": row.table, "uuid": row.uuid, "columns": _plain(row.columns)} for row in rows]


def _gateways(service: ControllerService, key: Key) -> list[GatewayPort]:
    """Return a router's gateway ports, each with its active gateway and its gateways' priorities and health."""
    declared = service.store.inventory.get(key)
    placement = placement_in_nb(service.store.inventory, service.nb.index, service.sb.names)
    active = service.gateways.active_gateways()
    return [
        gateway_port_json(
            service,
            port.name,
            router_port="" if port.pinned else port.port,
            address=port.address,
            active=active.get(port.name),
            preferred=placement.preferred_gateway(port.name),
            gateways=placement.routers.get(port.name, ()),
        )
        for port in (gateway_ports_of(declared) if declared is not None else ())
    ]


def gateway_port_json(
    service: ControllerService,
    name: str,
    *,
    router_port: str,
    address: str,
    active: str | None,
    preferred: str,
    gateways: Iterable[tuple[str, int]],
) -> GatewayPort:
    """Return a gateway port with its latest change and the health of its gateways.

    `router_port` is "" for a gateway router.
    """
    unhealthy = service.failed_checks().get(name, {})
    change = active_since(latest_changes(service.store.state.gateway_changes), name, active)
    at = datetime.fromtimestamp(change["since_ms"] // 1000, UTC) if change["since_ms"] else None
    return {
        "name": name,
        "address": address,
        "active": active,
        "since": f"{at:%Y-%m-%d %H:%M:%S} UTC" if at else None,
        "cause": change["cause"],
        "home": preferred,
        "gateways": [{"chassis": host, "priority": rank, "unfit": unhealthy.get(host, "")} for host, rank in gateways],
        "connection_replication": _replication(service, router_port, active or ""),
    }


def _replication(service: ControllerService, router_port: str, active: str) -> ConnectionReplication:
    """Return when a port's connections are replicated and, if that is always, how many."""
    cluster, node = service.cluster, service.store.state.nodes.get(active)
    mode = cluster.connection_replication if router_port and cluster.replicates_connections else "off"
    if mode != "continuous":
        return {"mode": mode}
    report = node.facts.replication if node is not None and service.gateways.has_heartbeat(active) else None
    if report is None or report.problem:
        return {"mode": mode, "problem": report.problem if report else "the active gateway does not report it"}
    port = report.ports.get(router_port, PortReplication())
    return {
        "mode": mode,
        "standby": port.standby,
        "connections": port.connections,
        "replicated": port.replicated,
        "lag_s": port.lag_s,
        "problem": port.problem,
    }


def _realised(service: ControllerService, declared: Declared) -> Realisation:
    """Return whether NB matches the declared object; None if unknown. `wait` covers the chassis."""
    control = service.nb.control
    if control is None:
        return {"nb": None, "detail": "NB cannot be read"}
    if control.revision < declared.revision:
        return {
            "nb": False,
            "detail": f"NB is at revision {control.revision} and has not reached {declared.revision} yet",
        }
    return {"nb": not service.problems.get(declared.key), "detail": f"NB is at revision {control.revision}"}


def similar_name_hint(named: Mapping[str, Declared], key: Key) -> str:
    """Return a hint for an unknown name. No similar name is suggested if there are too many to search."""
    found = difflib.get_close_matches(key.name, named, n=1) if len(named) <= MAX_SUGGESTION_CANDIDATES else ()
    return f'did you mean "{found[0]}"?' if found else f"see `ovenbird get {key.kind.lower()}`"


def _plain(value: Any) -> Any:
    """Convert an OVSDB value to JSON, with sets as sorted lists."""
    if isinstance(value, Mapping):
        return {str(key): _plain(item) for key, item in value.items()}
    if isinstance(value, frozenset | set):
        return sorted((_plain(item) for item in value), key=str)
    return value
