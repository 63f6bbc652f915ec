"""`ovenbird cert encrypt`: enables TLS in a plain TCP cluster with a cluster file, one step per request.

Each step is derived from the current state, so any central host that has keys can resume the operation. The API
restarts along the way, so the client must retry.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from dataclasses import asdict, replace
from json import dumps
from typing import Any

from starlette.requests import Request

from ovenbird import __version__
from ovenbird.api.calls import Call, Permission
from ovenbird.api.schemas.base import DryRunOnly
from ovenbird.central.member_probes import first_unsettled_member
from ovenbird.controller.declared.join_tokens import store_token
from ovenbird.controller.declared.maintenance_requests import put_mark
from ovenbird.controller.declared.records import JoinTokenRecord
from ovenbird.controller.service import ControllerService
from ovenbird.install.enable_tls import begin, uses_cluster_file
from ovenbird.model.cluster import Cluster
from ovenbird.model.declared_cluster import objects_from_cluster
from ovenbird.model.documents import Document
from ovenbird.model.errors import Problem, Refused, from_json
from ovenbird.model.layout import Layout
from ovenbird.model.objects import Key
from ovenbird.operations.certificates import reported_certificates
from ovenbird.operations.declared_hosts import declared_cluster, signing_ca
from ovenbird.operations.maintenance import maintenance_step
from ovenbird.pki.ca import fingerprint
from ovenbird.pki.token import hash_secret, new_secret
from ovenbird.plan.health.assessment import HEARTBEAT_STALE_S
from ovenbird.plan.operations.encryption import (
    MARK,
    AwaitCertificates,
    Done,
    Encrypt,
    Restart,
    Settle,
    Step,
    TlsMigration,
    next_step,
    tls_migration,
)
from ovenbird.plan.operations.progress import Failed, Waiting

READY_S = 10.0
TOKEN_LIFETIME_S = 24 * 3600


class Encryption:
    """Runs the steps on one central host."""

    def __init__(self, service: ControllerService, layout: Layout) -> None:
        self._service = service
        self._layout = layout

    async def step(self, *, dry_run: bool) -> dict[str, Any]:
        """Run the next step, and return what was done or what the operation is waiting for."""
        await self._service.store.ready(READY_S)
        if not self._service.cluster.declared:
            return await self._first_step(dry_run=dry_run)
        if self._service.store.inventory.get(Key("Cluster", self._service.cluster.name)) is None:
            return _step_response(f"{self._service.node}: converting the cluster file to declared objects", waits=True)
        cluster, offer = declared_cluster(self._service), self._offer()
        if not cluster.tls:
            raise _unsupported_error(cluster)
        certified = frozenset(name for name, one in reported_certificates(self._service).items() if one.serial)
        restarted = frozenset(offer.restarted if offer is not None else ())
        step = next_step(
            cluster,
            certified,
            restarted,
            await first_unsettled_member(cluster, self._service.node, self._layout) if offer is not None else "",
        )
        if dry_run and not isinstance(step, Done):
            return _step_response(
                f"{len(cluster.unencrypted)} central hosts still use plain TCP; run the same command to resume"
            )
        return await self._run_step(step, cluster, restarted)

    async def _run_step(self, step: Step, cluster: Cluster, restarted: frozenset[str]) -> dict[str, Any]:
        match step:
            case AwaitCertificates(hosts):
                return await self._certify(hosts)
            case Settle(why):
                return _step_response(f"waiting for the databases: {why}", waits=True)
            case Restart(host):
                now = await maintenance_step(self._service, self._layout, f"encrypt-{host}", host, restarts=True)
                if isinstance(now, Failed):
                    raise from_json(dict(now.error))
                if isinstance(now, Waiting):
                    return _step_response(now.text, waits=True)
                await self._record_progress((*sorted(restarted), host))
                return _step_response(f"{host}: database servers restarted with TLS keys")
            case Encrypt(host):
                await self._encrypt(cluster, host)
                return _step_response(f"{host}: database members are rejoining with TLS")
            case Done():
                if self._offer() is not None:
                    store = self._service.store
                    await store.write(lambda: put_mark(store.state, MARK, "", "enabled TLS on all databases"))
                return {**_step_response("all databases now accept only TLS connections"), "is_over": True}

    async def _first_step(self, *, dry_run: bool) -> dict[str, Any]:
        """Create the CA and this host's keys. The agent then restarts with declared hosts."""
        cluster, offer = self._service.cluster, self._offer()
        if self._layout.cached_cluster_file.exists() and not uses_cluster_file(self._layout):
            return _step_response(f"{self._service.node}: the agent is restarting", waits=True)
        if cluster.tls or cluster.is_active_backup:
            raise _unsupported_error(cluster)
        if offer is not None and offer.at != self._service.node and self._is_reporting(offer.at):
            hint = f"run the same command on {offer.at}"
            raise Refused(
                f"{offer.at} is already issuing the certificates of this cluster",
                code="busy",
                subject=offer.at,
                hint=hint,
            )
        if problems := [*self._blockers(cluster)]:
            raise Refused(
                "preflight checks failed; nothing was changed",
                code="not_ready",
                subject=cluster.name,
                problems=problems,
            )
        if why := await first_unsettled_member(cluster, self._service.node, self._layout):
            raise Refused(f"the databases are not healthy: {why}", code="not_ready", subject=cluster.name)
        if dry_run:
            return _step_response(
                f"{len(cluster.hosts)} hosts would get certificates, and {len(cluster.centrals)} central hosts "
                "would switch their databases to TLS"
            )
        host = cluster.host(self._service.node)
        assert host is not None
        await asyncio.to_thread(begin, cluster, host, self._layout)
        return _step_response(f"{host.name}: created the cluster CA and this host's certificate")

    def _blockers(self, cluster: Cluster) -> Iterator[Problem]:
        """Yield the failed preflight checks."""
        state = self._service.store.state
        if not uses_cluster_file(self._layout):
            yield Problem(message=f"the agent on this host does not use {self._layout.cluster_file}")
        if state.cluster is None or state.cluster.marks is None:
            hint = "it is upgraded automatically once all central hosts run this version of Ovenbird"
            yield Problem(message="the Ovenbird database has an older schema", hint=hint)
        for host in cluster.hosts:
            node = state.nodes.get(host.name)
            version = node.facts.versions.get("ovenbird", "") if node is not None else ""
            if not self._is_reporting(host.name):
                hint = f"run `systemctl status ovenbird` on {host.name}"
                yield Problem(message="its agent is not reporting", kind="Host", name=host.name, hint=hint)
            elif version != __version__:
                message, hint = (
                    f"it runs Ovenbird {version}, but this host runs {__version__}",
                    "install the same version on both hosts",
                )
                yield Problem(message=message, kind="Host", name=host.name, hint=hint)

    def _is_reporting(self, host: str) -> bool:
        age_s = self._service.realisation.heartbeat_age_s(host)
        return age_s is not None and age_s <= HEARTBEAT_STALE_S

    async def _certify(self, hosts: tuple[str, ...]) -> dict[str, Any]:
        """Offer certificates to the hosts that have none."""
        store, now_s = self._service.store, int(time.time())
        for name in hosts:
            there = store.state.join_tokens.get(name)
            if there is None or there.expires_s < now_s:
                # A used token is only extended: it stays reserved for the key of the interrupted host.
                used = there if there is not None and there.key else None
                fresh = used or JoinTokenRecord(host=name, secret=hash_secret(new_secret()), expires_s=0)
                fresh = replace(fresh, expires_s=now_s + TOKEN_LIFETIME_S)
                await store.write(lambda: store_token(store.state, fresh))  # noqa: B023
        await self._record_progress()
        reported = reported_certificates(self._service)
        labels = [f"{name} ({reported[name].trouble})" if name in reported else name for name in hosts]
        return _step_response(f"issuing certificates to {', '.join(labels)}", waits=True)

    async def _record_progress(self, restarted: tuple[str, ...] | None = None) -> None:
        """Announce that this host issues the certificates, and record which hosts have been restarted."""
        service = self._service
        before, host = self._offer(), service.cluster.host(service.node)
        assert host is not None
        authority = fingerprint(signing_ca(service.cluster).certificate)
        done = restarted if restarted is not None else before.restarted if before is not None else ()
        offer = TlsMigration(at=host.name, address=host.address, authority=authority, restarted=done)
        store = service.store
        await store.write(lambda: put_mark(store.state, MARK, dumps(asdict(offer)), "issuing host certificates"))

    async def _encrypt(self, cluster: Cluster, host: str) -> None:
        left = tuple(name for name in cluster.unencrypted if name != host)
        key = Key("Cluster", cluster.name)
        spec = objects_from_cluster(replace(cluster, unencrypted=left))[key]
        await self._service.store.apply([Document(key.kind, key.name, spec)])

    def _offer(self) -> TlsMigration | None:
        return tls_migration(self._service.store.state.marks)


def _step_response(text: str, *, waits: bool = False) -> dict[str, Any]:
    return {"text": text, "waits": waits, "is_over": False}


def _unsupported_error(cluster: Cluster) -> Refused:
    return Refused(
        f"the databases of {cluster.name} already use TLS, with certificates that you manage yourself"
        if cluster.tls
        else f"TLS cannot be enabled on the active-backup databases of {cluster.name} while the cluster is running",
        code="own_keys" if cluster.tls else "has_backups",
        subject=cluster.name,
    )


def encryption_routes(service: ControllerService, layout: Layout) -> list[Call]:
    """Return the route of the encryption endpoint."""
    encryption = Encryption(service, layout)
    lock = asyncio.Lock()

    async def step(request: Request, body: DryRunOnly) -> Any:
        """Run the next step of enabling TLS on the databases."""
        async with lock:
            return await encryption.step(dry_run=body.dry_run)

    return [Call("/v1/encryption", step, Permission.CENTRAL, timeout_s=None, method="POST")]
