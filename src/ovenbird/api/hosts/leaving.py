"""Removes a host from the cluster: drains its routers, then deletes its Host object.

The rest follows automatically. Its agent stops its daemons, the other hosts remove its database members, and the active
controller deletes its rows (`ovenbird.controller.reconcile.removed_hosts`). Every agent restarts after such a change,
including this API, so this module cannot wait for those steps. A host with workloads is removed only with force.
"""

from __future__ import annotations

import asyncio
import logging
import time
from contextlib import nullcontext
from pathlib import Path
from typing import Any

from ovenbird.api.hosts.removals import removing
from ovenbird.controller.declared import history, joins
from ovenbird.controller.declared.event_log import ChangeSummary
from ovenbird.controller.declared.join_tokens import TABLE as TOKEN_TABLE
from ovenbird.controller.declared.records import CLUSTER_UUID, gateway_uuid, object_uuid
from ovenbird.controller.declared.state import DeclaredState
from ovenbird.controller.declared.unpacking import unpack_first
from ovenbird.controller.declared.writer import Proposal
from ovenbird.controller.gateway_operations import GatewayOperations
from ovenbird.controller.service import ControllerService
from ovenbird.model.errors import Refused, Timeout
from ovenbird.model.objects import Host, Key
from ovenbird.model.removed_hosts import MARK, with_removed
from ovenbird.operations.certificates import reported_certificates
from ovenbird.operations.workload_guards import require_safe
from ovenbird.ovsdb import Transaction
from ovenbird.pki.key_files import read_ca
from ovenbird.plan.declared.change import change_of
from ovenbird.plan.declared.rows import row_uuid
from ovenbird.plan.workloads.workload_guard import removal_refusal

HOST_LEFT = "host.left"
DRAINED_S = 30.0
POLL_S = 0.2

_log = logging.getLogger(__name__)


async def remove_host(service: ControllerService, name: str, *, dry_run: bool, force: bool) -> dict[str, Any]:
    """Remove a host and return its routers and workloads. Without `force`, raises Refused if it has workloads."""
    store = service.store
    if not force:
        _check_ca_key(service, name)
        await require_safe(service, lambda running: removal_refusal(name, running, service.cluster))
    workloads = [each.port for each in service.running.now().on(name)]
    operations = GatewayOperations(service)
    gateway = next((one for one in (await operations.view()).to_json()["gateways"] if one["name"] == name), None)
    active_routers = list(gateway["carries"]) if gateway is not None else []
    response = {"host": name, "routers": active_routers, "workloads": workloads, "dry_run": dry_run}
    async with nullcontext() if dry_run else removing(store, name, service.node):
        if gateway is not None:
            await operations.drain(
                name, force=not active_routers, dry_run=dry_run
            )  # an idle last gateway may be removed
        if dry_run:
            return response
        await wait_until_drained(operations, name)
        await store.write(lambda: _propose_host_deletion(store.state, name))
    _log.warning(HOST_LEFT, extra={"host": name, "routers": active_routers})
    return response


def _check_ca_key(service: ControllerService, name: str) -> None:
    """Raise Refused if no other host has the CA key: a removed host deletes its copy."""
    holders = {host for host, certificate in reported_certificates(service).items() if certificate.signs}
    if holders == {name} and (name == service.node or read_ca(Path(service.cluster.tls)) is None):
        raise Refused(
            f"only {name} has the CA key, and a removed host deletes it",
            code="last_ca_key",
            subject=name,
            hint=(
                f"wait until `ovenbird cert list` shows another host with the CA key; if {name} is permanently "
                "lost, use --force"
            ),
        )


async def wait_until_drained(operations: GatewayOperations, name: str) -> None:
    """Wait until no router is active on the host. Raises Timeout."""
    deadline_s = time.monotonic() + DRAINED_S
    while any(router.active == name for router in (await operations.view()).routers):
        if time.monotonic() > deadline_s:
            hint = "check `ovenbird gateway list`, then run the same command to resume"
            raise Timeout(f"routers are still active on {name} after {DRAINED_S:g} s", subject=name, hint=hint)
        await asyncio.sleep(POLL_S)


def _propose_host_deletion(state: DeclaredState, name: str) -> Proposal[None]:
    """Propose to delete the Host object and every record that refers to the host."""
    key = Key("Host", name)
    host = state.inventory.spec(Host, name)
    if host is None:
        return Proposal(None, None)
    if (first := unpack_first(state, None, key)) is not None:
        return first
    revision = state.revision + 1
    txn = Transaction(f"remove {name}: revision {revision}")
    txn.wait_exists("Cluster", uuid=CLUSTER_UUID, where=[("revision", "==", state.revision)])
    txn.delete("Object", uuid=object_uuid(key))
    txn.delete("Gateway", uuid=gateway_uuid(name))
    txn.delete("Attachment", where=[("node", "==", name)])
    txn.delete(TOKEN_TABLE, uuid=row_uuid(TOKEN_TABLE, name))
    joins.forget(txn, state, name)
    txn.update("Cluster", {"revision": revision}, uuid=CLUSTER_UUID)
    marks = state.cluster.marks if state.cluster is not None else None
    if marks is not None:
        txn.mutate("Cluster", "marks", "delete", (MARK,), uuid=CLUSTER_UUID)
        removed = with_removed(marks, host.address, time.time())
        txn.mutate("Cluster", "marks", "insert", {MARK: removed}, uuid=CLUSTER_UUID)
    previous = history.of_revision(revision, [change_of(key, state.inventory.get(key), None)])
    summary = ChangeSummary(
        text=f"removed {name} from the cluster", subject=str(key), revision=revision, previous=previous
    )
    return Proposal(None, txn, lambda: state.inventory.get(key) is None, rows=4, summary=summary)
