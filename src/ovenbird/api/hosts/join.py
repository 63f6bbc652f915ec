"""The join endpoint: hosts call it to join, renew their certificate or leave. It also serves monitoring requests.

It uses TLS with this host's certificate. A joining host has no certificate yet and authenticates with the secret of its
join token. A host that leaves or renews authenticates with its certificate, and can act only for itself.

Importing this module takes 0.3 s, so import it in a thread.
"""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from pydantic import ValidationError
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.routing import BaseRoute

from ovenbird.api.databases.acknowledgment import acknowledging
from ovenbird.api.hosts.endpoints import tunnel_peers
from ovenbird.api.hosts.join_limits import Limits, attribute_to
from ovenbird.api.hosts.join_schemas import (
    AskMembership,
    AskPeers,
    Authority,
    Certify,
    Credentials,
    Join,
    Joined,
    Leave,
    Membership,
    Peers,
    RegisterWitness,
    WitnessRegistered,
    WitnessSigningRequest,
)
from ovenbird.api.hosts.membership import answer_membership, check_original
from ovenbird.api.hosts.witness import REGISTER_TIMEOUT_S, register_witness
from ovenbird.api.http.boundary import BAD_REQUEST, on_http_exception
from ovenbird.api.http.calls import Call, Permission
from ovenbird.api.http.connections import PEER, PEER_CERTIFICATE
from ovenbird.api.http.monitor_token import client_address
from ovenbird.controller.hosts import join_tokens, joins
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store import proposals
from ovenbird.controller.store.proposals import Guard
from ovenbird.controller.store.writer import Proposal
from ovenbird.model.cluster import KEY_FILES, Role
from ovenbird.model.cluster import Host as Declared
from ovenbird.model.errors import Problem, Refused, Timeout, Unavailable, UserError
from ovenbird.model.input.explain import explain
from ovenbird.model.manifests.cluster_file import render_cluster
from ovenbird.model.manifests.declared_cluster import objects_from_cluster
from ovenbird.model.manifests.documents import Document
from ovenbird.model.objects.kinds import Host, Key
from ovenbird.model.replies import Removed
from ovenbird.operations.declared_hosts import declared_cluster, signing_ca
from ovenbird.operations.hosts.join import admit_join, check_admitting, check_vacant
from ovenbird.operations.workload_guards import guarded_join
from ovenbird.pacemaker.shared import read_shared
from ovenbird.pki.ca import CertificateAuthority, public_key_digest
from ovenbird.pki.certificate_renewal import REJOIN_HINT
from ovenbird.pki.key_files import CA_KEY
from ovenbird.pki.membership import PATH as MEMBERSHIP_PATH
from ovenbird.pki.membership import installation_of
from ovenbird.pki.tokens import Purpose, Scope, hash_secret
from ovenbird.plan.adoption.inventory import DIGEST_KEY
from ovenbird.plan.chassis.membership import check_source

HOST_JOINED = "host.joined"
HOST_CERTIFIED = "host.certified"
WANTED_CENTRALS, WANTED_CENTRALS_ACTIVE_BACKUP = 3, 2
"""Joining hosts get the role central by default until the cluster has this many central hosts."""
JOIN_S = 30.0
LEAVE_S = 60.0
RETRY_S = 0.5
CONFIRM_S = 2.0

_log = logging.getLogger(__name__)


def make_join_app(
    service: ControllerService, remove: Callable[[str, bool], Awaitable[Removed]], further: Sequence[BaseRoute] = ()
) -> Starlette:
    """Return the ASGI application. The routes in `further` do their own authentication."""
    routes = [*join_calls(service, remove), *further]
    return Starlette(routes=routes, exception_handlers={HTTPException: on_http_exception})


def join_calls(service: ControllerService, remove: Callable[[str, bool], Awaitable[Removed]]) -> list[Call]:
    """Return the join endpoints. `remove(host, force)` removes a host."""
    endpoint = JoinEndpoint(service)
    limits = Limits()
    call = partial(
        Call, right=Permission.NONE, around=lambda handler: limits.wrap(acknowledging(service.store, handler))
    )

    async def leave(request: Request, body: Leave) -> Removed:
        """Remove the calling host from the cluster.

        It needs the host's certificate, and must come from its declared address. A copy of the host is refused with the
        code `copied_host`.
        """
        host = getattr(request.state, PEER)
        if not host:
            raise Refused("leaving the cluster requires a host certificate of this cluster", code="no_certificate")
        attribute_to(host, request)
        await endpoint.check_certificate(request)
        check_original(service.store.state, host, client_address(request), body.boot_id)
        return await remove(host, body.force)

    async def membership(request: Request, body: AskMembership) -> Membership:
        """Say whether an installation is a member or was removed.

        It needs no certificate, because its CA may have been replaced. See `ovenbird docs security#removed-hosts`.
        """
        return answer_membership(service, body, client_address(request))

    async def witness(request: Request, body: RegisterWitness) -> WitnessSigningRequest | WitnessRegistered:
        """Register a witness. It needs a join token."""
        return await register_witness(service, request, body)

    return [
        call("/v1/witness", witness, timeout_s=REGISTER_TIMEOUT_S, method="POST"),
        call("/v1/authority", endpoint.authority, timeout_s=JOIN_S),
        call("/v1/peers", endpoint.peers, timeout_s=JOIN_S, method="POST"),
        call("/v1/join", endpoint.join, timeout_s=JOIN_S, method="POST"),
        call("/v1/certificate", endpoint.certificate, timeout_s=JOIN_S, method="POST"),
        call(MEMBERSHIP_PATH, membership, timeout_s=JOIN_S, method="POST"),
        call("/v1/leave", leave, timeout_s=LEAVE_S, method="POST"),
    ]


class JoinEndpoint:
    """The request handlers of the join endpoint."""

    def __init__(self, service: ControllerService) -> None:
        self._service = service
        self._described: tuple[object, str] = None, ""

    def _description(self) -> str:
        """Return the cluster file. With hundreds of hosts, rendering it for each would block the agent."""
        objects = [dict(self._service.store.inventory.of_kind(kind)) for kind in ("Cluster", "Host")]
        if self._described[0] != objects:
            self._described = objects, render_cluster(declared_cluster(self._service))
        return self._described[1]

    async def authority(self, request: Request) -> Authority:
        """Return the CA certificate, the settings for the join preflight checks, and whether the caller was removed.

        It needs no authentication.
        """
        if self._service.store.state.cluster is None:
            await self._service.store.ready(0)  # raises the reason, and the caller tries another central host
        cluster, host = self._service.cluster, getattr(request.state, PEER)
        is_known = bool(host) and await self._service.store.is_current(timeout_s=CONFIRM_S)
        is_removed = is_known and self._is_removed(request)
        is_member = is_known and not is_removed and host in self._service.store.inventory.of_kind("Host")
        return {
            "certificate": signing_ca(cluster).certificate,
            "time_s": time.time(),
            "underlay_mtu": cluster.wire_mtu,
            "ipsec": cluster.ipsec.value,
            "databases": cluster.databases,
            "datapath": cluster.datapath,
            "needs_central": self._service.store.synced and Role.CENTRAL.value in self._default_roles({}),
            "has_tunnel_network": cluster.has_tunnel_network,
            "adopted": self._adopted_digest(),
            "caller": client_address(request),
            "is_removed": is_removed,
            "description": self._description() if is_member else "",
        }

    async def peers(self, request: Request, body: AskPeers) -> Peers:
        """Return the tunnel endpoints that a new host must reach. It needs a join token."""
        store = self._service.store
        await store.ready(JOIN_S)
        await store.is_current(timeout_s=CONFIRM_S)
        known = store.state.join_tokens.get(body.host)
        join_tokens.valid(store.state, body.host, hash_secret(body.secret), known.key if known else "")
        Scope.of(body.secret).check(body.host, Purpose.HOST)
        declared = store.inventory.spec(Host, body.host)
        return {
            "peers": [peer for peer in tunnel_peers(self._service, {}) if peer.name != body.host],
            "tunnel_addresses": {declared.address: declared.tunnel_address}
            if declared and declared.tunnel_address
            else {},
        }

    async def join(self, request: Request, body: Join) -> Joined:
        """Add a host to the cluster. Return the configuration, its certificate and, for a central host, the CA key.

        It needs a join token.
        """
        attribute_to(body.host, request)
        name, secret, signing_request, settings = body.host, body.secret, body.request, body.settings
        authority, key = signing_ca(self._service.cluster), _public_key_of(signing_request)
        await self._service.store.ready(JOIN_S)
        token = join_tokens.valid(self._service.store.state, name, hash_secret(secret), key)
        if not token.key:  # a repeated join must have the settings of the first
            check_source(name, str(settings.get("address", "")), client_address(request))
            check_admitting(self._service)
            await check_vacant(self._service, name, str(settings.get("address", "")))
        propose = partial(self._propose_join, name, secret, key, settings)
        await guarded_join(
            self._service,
            name,
            lambda guard: self._service.store.write(partial(propose, guard)),
        )
        join_id = joins.id_in_certificate(self._service.store.state, name, hash_secret(secret))
        host, answer = self._issue(authority, signing_request, name, join_id)
        _log.info(
            HOST_JOINED, extra={"host": name, "address": host.address, "roles": [one.value for one in host.roles]}
        )
        uuid = self._service.store.state.cluster_uuid
        return {**answer, "access": self._service.cluster.access.value, "cluster_uuid": uuid}

    async def certificate(self, request: Request, body: Certify) -> Credentials:
        """Issue a new certificate to a cluster host that authenticates with a join token or its current certificate."""
        attribute_to(body.host, request)
        name, secret, signing_request, shown = body.host, body.secret, body.request, getattr(request.state, PEER)
        authority, key = signing_ca(self._service.cluster), _public_key_of(signing_request)
        store = self._service.store
        await store.ready(JOIN_S)
        if secret or not shown:
            secret_hash = hash_secret(secret) if secret else self._pending_token_hash(name, request)
            join_tokens.valid(store.state, name, secret_hash, key)
            self._check_address(name, request)
            await store.write(lambda: self._propose_rejoin(name, secret_hash, Scope.of(secret), key))
            join_id = joins.id_in_certificate(store.state, name, secret_hash)
        elif shown == name:
            await self.check_certificate(request)
            self._check_address(name, request)
            join_id = joins.id_in_renewal(store.state, getattr(request.state, PEER_CERTIFICATE))
        else:
            raise _unauthenticated_error(name, shown)
        host, answer = self._issue(authority, signing_request, name, join_id)
        _log.info(HOST_CERTIFIED, extra={"host": name, "address": host.address, "invited": bool(secret)})
        return answer

    async def check_certificate(self, request: Request) -> None:
        """Raise Refused if the client certificate belongs to an earlier host with the same name."""
        store, name = self._service.store, getattr(request.state, PEER)

        def check() -> Proposal[None]:
            if joins.is_superseded(store.state, getattr(request.state, PEER_CERTIFICATE)):
                message = f"this certificate is no longer valid: {name} has rejoined the cluster since it was issued"
                raise Refused(message, code="host_left", subject=name, hint=REJOIN_HINT)
            return join_tokens.NOTHING

        await store.write(check)  # writes nothing, but runs the check on the latest state

    def _check_address(self, name: str, request: Request) -> None:
        """Keep a new certificate from a copy of a host, and from a thief of the CA key that is being replaced."""
        host = self._service.store.inventory.spec(Host, name)
        if host is not None and client_address(request) != host.tunnel_address:
            check_source(name, host.address, client_address(request))

    def _adopted_digest(self) -> str:
        rows = self._service.nb.replica.table("NB_Global").values()
        return next((row["external_ids"].get(DIGEST_KEY, "") for row in rows), "")

    def _is_removed(self, request: Request) -> bool:
        return joins.has_ended(self._service.store.state, installation_of(getattr(request.state, PEER_CERTIFICATE)))

    def _pending_token_hash(self, name: str, request: Request) -> str:
        """Return the token hash for a host that has no credentials yet because TLS is only now being enabled.

        The host is authenticated by its source address, and only once: a second key is refused. This is no weaker than
        before, when the databases were open to everyone.
        """
        cluster, state = declared_cluster(self._service), self._service.store.state
        host, node = cluster.host(name), state.nodes.get(name)
        is_there = host is not None and client_address(request) == host.address
        has_keys = node is not None and node.facts.certificate is not None and bool(node.facts.certificate.serial)
        if not is_there or has_keys or not cluster.unencrypted or name not in state.join_tokens:
            raise _unauthenticated_error(name, "")
        return state.join_tokens[name].secret

    def _propose_join(
        self, name: str, secret: str, key: str, settings: dict[str, Any], guard: Guard | None
    ) -> Proposal[Any]:
        """Propose to use a join token and declare the host. A repeated join changes nothing."""
        state, scope = self._service.store.state, Scope.of(secret)
        token = join_tokens.valid(state, name, hash_secret(secret), key)
        scope.check(name, Purpose.HOST)
        existing = state.inventory.spec(Host, name)
        roles = settings.get("roles") or scope.roles or (existing.roles if existing else self._default_roles(settings))
        spec = _parse_host_spec(name, {**settings, "roles": tuple(roles) if isinstance(roles, list) else roles})
        scope.check(name, Purpose.HOST, spec.roles)
        if token.key and existing is not None:
            _check_repeat(name, existing, spec)
            return join_tokens.NOTHING
        documents = [Document("Host", name, admit_join(state, name, spec))]
        admission = proposals.admitted(state, self._service.cluster, documents, joining={name})
        if guard is not None:
            guard(admission, state)
        change = proposals.propose_objects(state, admission, dry_run=False)
        return join_tokens.use_to_join(state, token, key, change)

    def _propose_rejoin(self, name: str, secret_hash: str, scope: Scope, key: str) -> Proposal[Any]:
        """Propose to use the join token of a host that is already declared, leaving its declaration unchanged."""
        state = self._service.store.state
        token, existing = join_tokens.valid(state, name, secret_hash, key), state.inventory.spec(Host, name)
        if existing is None:
            raise _removed_error(name)
        scope.check(name, Purpose.HOST, existing.roles)
        return join_tokens.use_to_join(state, token, key)

    def _default_roles(self, settings: dict[str, Any]) -> list[str]:
        hosts = [host.spec for host in self._service.store.inventory.of_kind("Host").values()]
        centrals = sum(Role.CENTRAL.value in host.roles for host in hosts if isinstance(host, Host))
        wanted = WANTED_CENTRALS_ACTIVE_BACKUP if self._service.cluster.is_active_backup else WANTED_CENTRALS
        central = [Role.CENTRAL.value] if centrals < wanted else []
        return [*central, *([Role.GATEWAY.value] if settings.get("uplinks") else []), Role.COMPUTE.value]

    def _issue(
        self, authority: CertificateAuthority, signing_request: str, name: str, join_id: str
    ) -> tuple[Declared, Credentials]:
        """Return a cluster host and its credentials. Only central hosts receive the CA key."""
        cluster = declared_cluster(self._service)
        host, keys = cluster.host(name), Path(cluster.tls)
        if host is None:
            raise _removed_error(name)
        shared = read_shared() if host.is_central and cluster.is_active_backup else None
        return host, {
            "certificate": authority.sign(signing_request, host.name, host.address, join_id=join_id),
            "chassis_certificate": authority.sign_chassis(signing_request, host),
            "trusted": (keys / KEY_FILES[0]).read_text("ascii"),
            "authority_key": (keys / CA_KEY).read_text("ascii") if host.is_central else "",
            "description": render_cluster(cluster),
            "corosync": shared.to_json() if shared is not None else {},
        }


def _parse_host_spec(name: str, settings: dict[str, Any]) -> Host:
    try:
        return Host.model_validate(settings)
    except ValidationError as error:
        errors = explain(error, Host)
        problems = [Problem(message=message, kind="Host", name=name, hint=hint) for _, message, hint in errors]
        raise UserError(f"{name} cannot join with these settings", subject=name, problems=problems) from error


def _check_repeat(name: str, existing: Host, wanted: Host) -> None:
    """Raise Refused if a repeated join requests different settings than the first one."""
    differs = {
        "roles": set(wanted.roles) != set(existing.roles),
        "address": wanted.address != existing.address,
        "tunnel address": wanted.tunnel_address not in ("", existing.tunnel_address),
        "chassis name": bool(wanted.chassis) and wanted.chassis != existing.chassis,
        "uplinks": bool(wanted.uplinks) and wanted.uplinks != existing.uplinks,
    }
    if changed := [setting for setting, is_changed in differs.items() if is_changed]:
        raise Refused(
            f"{name} has already joined with this token; repeating the join cannot change its {' or '.join(changed)}",
            code="token_used",
            subject=name,
            hint=f"repeat the first command unchanged, or get a new token with `ovenbird host add {name}`",
        )


def _removed_error(name: str) -> Refused:
    return Refused(f"{name} was removed from the cluster", code="host_left", subject=name, hint=REJOIN_HINT)


def _public_key_of(signing_request: str) -> str:
    """Return the identifier of the public key in a certificate signing request."""
    try:
        return public_key_digest(signing_request)
    except ValueError as error:
        raise UserError(f"invalid certificate signing request: {error}", code=BAD_REQUEST) from error


def _unauthenticated_error(name: str, shown: str) -> Refused:
    return Refused(
        f"{name} presented the certificate of {shown}" if shown else f"{name} presented no certificate of this cluster",
        code="no_certificate",
        subject=name,
        hint=f"run `ovenbird host add {name}` on a central host, then `ovenbird join TOKEN` on {name}",
    )


async def declare_initial_config(service: ControllerService) -> None:
    """Wait for the database. In a new cluster, create the Cluster and Host objects from this host's configuration."""
    cluster, store = service.cluster, service.store
    while True:
        with suppress(Timeout, Unavailable):
            await store.ready(JOIN_S)
            if store.inventory.get(Key("Cluster", cluster.name)) is None:
                documents = [Document(key.kind, key.name, spec) for key, spec in objects_from_cluster(cluster).items()]
                await store.apply(documents, joining={host.name for host in cluster.hosts})
            return
        await asyncio.sleep(RETRY_S)
