"""Parses declared objects from requests, and renders them as JSON."""

from __future__ import annotations

import difflib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict
from datetime import UTC, datetime
from typing import Any

from starlette.responses import Response

from ovenbird.api.boundary import NOT_FOUND, json_response
from ovenbird.api.ports import port_json
from ovenbird.api.schemas.objects import File
from ovenbird.api.targets import targets_json
from ovenbird.controller.declared.event_log import current_requester
from ovenbird.controller.declared.proposals import ApplyOutcome
from ovenbird.controller.declared.records import GatewayChangeRecord
from ovenbird.controller.gateways.latest import active_since, latest_changes
from ovenbird.controller.gateways.scheduler import placement_in_nb
from ovenbird.controller.service import ControllerService
from ovenbird.model.connection_replication import PortReplication
from ovenbird.model.declared_cluster import objects_from_cluster
from ovenbird.model.documents import Document, bad_input, parse_documents
from ovenbird.model.errors import Problem, UserError
from ovenbird.model.explain import MAX_SUGGESTION_CANDIDATES
from ovenbird.model.objects import Declared, Key
from ovenbird.model.redaction import without_passwords
from ovenbird.model.rendering import spec_to_json
from ovenbird.plan.admission.hosts import HOST_KINDS
from ovenbird.plan.declared.addressing6 import addresses6_of
from ovenbird.plan.declared.gateway_ports import gateway_ports_of
from ovenbird.plan.northbound.view import ActualRow


def parse_files(files: Sequence[File]) -> list[Document]:
    """Return the documents of all files. Raises one UserError that lists the problems of all of them.

    Large files take seconds: call this in a thread.
    """
    documents: list[Document] = []
    problems: list[Problem] = []
    names: list[str] = []
    for each in files:
        try:
            documents += parse_documents(each.text, each.file)
        except UserError as error:
            problems += error.problems or [Problem(message=error.message, file=each.file, hint=error.hint)]
            names.append(each.file)
    if problems:
        raise bad_input(", ".join(filter(None, names)), problems)
    return documents


def object_json(declared: Declared) -> dict[str, Any]:
    """Return an object as JSON. Passwords are hidden from read-only users."""
    by = current_requester.get()
    spec = spec_to_json(declared.spec)
    return {
        "kind": declared.kind,
        "name": declared.name,
        "spec": spec if by is None or by.may_change else without_passwords(spec),
        "assigned": {key: value for key, value in asdict(declared.assigned).items() if value},
        "revision": declared.revision,
    }


def list_response(revision: int, kinds: Sequence[Sequence[Declared]]) -> Response:
    """Return the response that lists objects, sorted by name within each kind."""
    objects = [object_json(each) for of_kind in kinds for each in sorted(of_kind, key=lambda one: one.name)]
    return json_response({"revision": revision, "objects": objects})


def outcome_json(outcome: ApplyOutcome) -> dict[str, Any]:
    """Return the outcome of an apply or delete, or of its dry run, with its warnings."""
    return {**outcome.to_json(), "warnings": [asdict(problem) for problem in outcome.warnings]}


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


def describe_object(service: ControllerService, key: Key) -> dict[str, Any]:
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
    return {
        **object_json(declared),
        "realised": _realised(service, declared),
        "problems": [trouble.to_json() for trouble in service.problems.get(key, ())],
        **({"addresses6": found} if (found := addresses6_of(declared, inventory)) else {}),
        **(_gateways(service, key) if key.kind == "Router" else {}),
        **(port_json(service, key.name) if key.kind == "Port" else {}),
        **({"targets": targets_json(service, key.name)} if key.kind == "LoadBalancer" else {}),
        "used_by": sorted(str(user) for user in inventory.users(key)),
        "rows": rows_json(rows),
    }


def rows_json(rows: Iterable[ActualRow]) -> list[dict[str, Any]]:
    """Return NB rows as JSON."""
    return [{"table": row.table, "uuid": row.uuid, "columns": _plain(row.columns)} for row in rows]


def _gateways(service: ControllerService, key: Key) -> dict[str, Any]:
    """Return a router's gateway ports, each with its active gateway and its gateways' priorities and health."""
    declared = service.store.inventory.get(key)
    placement = placement_in_nb(service.store.inventory, service.nb.index, service.sb.names)
    active = service.gateways.active_gateways()
    ports = [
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
    return {"legs": ports}


def gateway_port_json(
    service: ControllerService,
    name: str,
    *,
    router_port: str,
    address: str,
    active: str | None,
    preferred: str,
    gateways: Iterable[tuple[str, int]],
) -> dict[str, Any]:
    """Return a gateway port with its latest change and the health of its gateways.

    `router_port` is "" for a gateway router.
    """
    unhealthy = service.failed_checks().get(name, {})
    return {
        "name": name,
        "address": address,
        "active": active,
        **_since(latest_changes(service.store.state.gateway_changes), name, active),
        "home": preferred,
        "gateways": [{"chassis": host, "priority": rank, "unfit": unhealthy.get(host, "")} for host, rank in gateways],
        "connection_replication": _replication(service, router_port, active or ""),
    }


def _replication(service: ControllerService, router_port: str, active: str) -> dict[str, Any]:
    """Return when a port's connections are replicated and, if that is always, how many."""
    cluster, node = service.cluster, service.store.state.nodes.get(active)
    mode = cluster.connection_replication if router_port and cluster.replicates_connections else "off"
    if mode != "continuous":
        return {"mode": mode}
    report = node.facts.replication if node is not None and service.gateways.has_heartbeat(active) else None
    if report is None or report.problem:
        return {"mode": mode, "problem": report.problem if report else "the active gateway does not report it"}
    return {"mode": mode, **asdict(report.ports.get(router_port, PortReplication()))}


def _since(latest: Mapping[str, GatewayChangeRecord], port: str, active: str | None) -> dict[str, Any]:
    found = active_since(latest, port, active)
    at_ms = found["since_ms"]
    at = datetime.fromtimestamp(int(at_ms) // 1000, UTC) if at_ms else None
    return {"since": f"{at:%Y-%m-%d %H:%M:%S} UTC" if at else None, "cause": found["cause"]}


def _realised(service: ControllerService, declared: Declared) -> dict[str, Any]:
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
