"""The door of the cluster: what hosts ask over the network to join, stay or leave. Monitors are answered there, too.

It speaks TLS with this host's certificate. Who joins has none yet: the token's secret is what counts. Who leaves, or
wants its certificate renewed, has one, and speaks for nobody but itself.
This module takes 0.3 s to import: load it in a thread.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Any

from pydantic import ValidationError
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.routing import BaseRoute

from ovenbird.api.boundary import BAD_REQUEST, field, json_body, on_http_exception
from ovenbird.api.calls import Call, Right
from ovenbird.api.connections import PEER
from ovenbird.api.hosts.witness import TAKE_S, take_witness
from ovenbird.controller.declared import invitations
from ovenbird.controller.declared.journal import Asker, asker
from ovenbird.controller.service import ControllerService
from ovenbird.join.authority import Authority, public_half
from ovenbird.join.key_files import AUTHORITY_KEY, read_authority
from ovenbird.join.renewal import FORGET
from ovenbird.join.token import hidden
from ovenbird.model.cluster import KEY_FILES, Cluster, Role
from ovenbird.model.cluster import Host as Declared
from ovenbird.model.cluster_file import render_cluster
from ovenbird.model.declared_cluster import cluster_of, objects_of
from ovenbird.model.documents import Document
from ovenbird.model.errors import Problem, Refused, UserError
from ovenbird.model.explain import explain
from ovenbird.model.objects import Cluster as Settings
from ovenbird.model.objects import Host, Key
from ovenbird.pacemaker.shared import read_shared

HOST_JOINED = "host.joined"
HOST_CERTIFIED = "host.certified"
HOST_NOT_CERTIFIED = "host.not_certified"
WANTED_CENTRALS, WANTED_WITH_BACKUPS = 3, 2
"""So many hosts become central when nobody says otherwise."""
SLOWED_S = 0.5
JOIN_S = 30.0
LEAVE_S = 60.0

_log = logging.getLogger(__name__)


def make_door(
    service: ControllerService, remove: Callable[[str, bool], Awaitable[Any]], further: Sequence[BaseRoute] = ()
) -> Starlette:
    """Return the application; `remove` takes a host out, by force or not, `further` routes guard themselves."""
    door = Door(service)

    async def leave(request: Request) -> Any:
        host = getattr(request.state, PEER)
        if not host:
            raise Refused("only a host with a certificate of this cluster can leave it", code="no_certificate")
        _on_behalf(host, request)
        return await remove(host, field(await json_body(request), "force", bool, default=False))

    async def witness(request: Request) -> Any:
        return await take_witness(service, request)

    routes = [
        Call("/v1/witness", witness, Right.NONE, timeout_s=TAKE_S, method="POST"),
        Call("/v1/authority", door.authority, Right.NONE, timeout_s=JOIN_S),
        Call("/v1/join", door.join, Right.NONE, timeout_s=JOIN_S, method="POST"),
        Call("/v1/certificate", door.certificate, Right.NONE, timeout_s=JOIN_S, method="POST"),
        Call("/v1/leave", leave, Right.NONE, timeout_s=LEAVE_S, method="POST"),
        *further,
    ]
    return Starlette(routes=routes, exception_handlers={HTTPException: on_http_exception})


class Door:
    """The handlers."""

    def __init__(self, service: ControllerService) -> None:
        self._service = service
        self._joining = asyncio.Lock()

    async def authority(self, request: Request) -> Any:
        """Tell whom hosts of this cluster trust, what a host can check before it joins, and whether it was removed."""
        cluster, host = self._service.cluster, getattr(request.state, PEER)
        is_removed = bool(host) and self._has_removed(host)
        knows = bool(host) and not is_removed and self._service.store.synced  # its old description may lead nowhere
        told = {
            "time_s": time.time(),
            "underlay_mtu": cluster.underlay_mtu,
            "is_removed": is_removed,
            "description": render_cluster(described(self._service)) if knows else "",
        }
        return {"certificate": signing(cluster).certificate, **told}

    async def join(self, request: Request) -> Any:
        """Take a host in: its place in the description, its certificate, and on central hosts the authority's key."""
        body = await json_body(request)
        name, secret = field(body, "host", str), field(body, "secret", str)
        signing_request, settings = field(body, "request", str), field(body, "settings", dict)
        authority, key = signing(self._service.cluster), _key_of(signing_request)
        store = self._service.store
        await store.ready(JOIN_S)
        _on_behalf(name, request)
        try:
            await store.write(lambda: invitations.use(store.state, name, hidden(secret), key))
        except Refused as error:
            await self._turned_away(name, request, error)
            raise
        async with self._joining:
            try:
                cluster = await self._taken_in(name, settings)
            except (Refused, UserError):  # the host may come again, with other settings and another key
                await store.write(lambda: invitations.free(store.state, name))
                raise
        host = cluster.host(name)
        assert host is not None
        _log.info(
            HOST_JOINED, extra={"host": name, "address": host.address, "roles": [one.value for one in host.roles]}
        )
        access = self._service.cluster.access.value
        return {**_issued(authority, signing_request, cluster, host), "access": access}

    async def certificate(self, request: Request) -> Any:
        """Certify a host of the cluster anew. Only its name comes from the host, and has to be proven."""
        body = await json_body(request)
        name, secret = field(body, "host", str), field(body, "secret", str, default="")
        signing_request, shown = field(body, "request", str), getattr(request.state, PEER)
        authority, key = signing(self._service.cluster), _key_of(signing_request)
        store = self._service.store
        await store.ready(JOIN_S)
        _on_behalf(name, request)
        try:
            if secret:
                await store.write(lambda: invitations.use(store.state, name, hidden(secret), key))
            elif not shown and (awaited := self._awaited(name, request)):
                await store.write(lambda: invitations.use(store.state, name, awaited, key))
            elif shown != name:
                raise _unproven(name, shown)
            cluster = described(self._service)
            host = cluster.host(name)
            if host is None:
                if secret:  # it may join with it, as a new host
                    await store.write(lambda: invitations.free(store.state, name))
                message = f"{name} was removed from the cluster"
                raise Refused(message, code="host_left", subject=name, hint=FORGET)
        except Refused as error:
            await self._turned_away(name, request, error)
            raise
        _log.info(HOST_CERTIFIED, extra={"host": name, "address": host.address, "invited": bool(secret)})
        return _issued(authority, signing_request, cluster, host)

    def _has_removed(self, host: str) -> bool:
        store = self._service.store
        return store.synced and store.inventory.get(Key("Host", host)) is None

    def _awaited(self, name: str, request: Request) -> str:
        """Return the invitation of a host that can prove nothing yet: the cluster is only being encrypted.

        Its address has to do, once: a second key is refused. What it could change before was open to everybody.
        """
        cluster, store = described(self._service), self._service.store
        host = cluster.host(name)
        is_there = host is not None and request.client is not None and request.client.host == host.address
        if not is_there or not cluster.unencrypted or name not in store.state.invitations:
            return ""
        return store.state.invitations[name].secret

    async def _turned_away(self, name: str, request: Request, error: Refused) -> None:
        """Log who came without a proof that counts, and be slow to say so."""
        address = request.client.host if request.client is not None else ""
        told = {"host": name, "address": address, "shown": getattr(request.state, PEER), "error": error.message}
        _log.warning(HOST_NOT_CERTIFIED, extra=told)
        await asyncio.sleep(SLOWED_S)

    async def _taken_in(self, name: str, settings: dict[str, Any]) -> Cluster:
        """Declare the host, and return the cluster with it."""
        inventory = self._service.store.inventory
        there = inventory.spec(Host, name)
        roles = settings.pop("roles", None) or (there.roles if there else self._roles(settings))
        try:
            spec = Host.model_validate({**settings, "roles": tuple(roles)})
        except ValidationError as error:
            told = explain(error, Host)
            problems = [Problem(message=message, kind="Host", name=name, hint=hint) for _, message, hint in told]
            raise UserError(f"{name} cannot join so", subject=name, problems=problems) from error
        await self._service.store.apply([Document("Host", name, spec)], joining={name})
        return described(self._service)

    def _roles(self, settings: dict[str, Any]) -> list[str]:
        hosts = [host.spec for host in self._service.store.inventory.of_kind("Host").values()]
        centrals = sum(Role.CENTRAL.value in host.roles for host in hosts if isinstance(host, Host))
        wanted = WANTED_WITH_BACKUPS if self._service.cluster.has_backups else WANTED_CENTRALS
        central = [Role.CENTRAL.value] if centrals < wanted else []
        return [*central, *([Role.GATEWAY.value] if settings.get("uplinks") else []), Role.COMPUTE.value]


def _on_behalf(host: str, request: Request) -> None:
    """Have changes noted as those of a host; none is made before it has proven its name."""
    asker.set(Asker(name=host, address=request.client.host if request.client is not None else ""))


def _key_of(signing_request: str) -> str:
    """Return by what the key of a request is known."""
    try:
        return public_half(signing_request)
    except ValueError as error:
        raise UserError(f"the request to sign a key is not valid: {error}", code=BAD_REQUEST) from error


def _unproven(name: str, shown: str) -> Refused:
    return Refused(
        f"{name} has shown the certificate of {shown}" if shown else f"{name} has shown no certificate of this cluster",
        code="no_certificate",
        subject=name,
        hint=f"`ovenbird host add {name}` on a central host, then `ovenbird join TOKEN` on {name}",
    )


def _issued(authority: Authority, signing_request: str, cluster: Cluster, host: Declared) -> dict[str, Any]:
    """Return what a host of the cluster gets; the authority's key goes to central hosts alone."""
    keys = Path(cluster.tls)
    shared = read_shared() if host.is_central and cluster.has_backups else None
    return {
        "certificate": authority.sign(signing_request, host.name, host.address),
        "trusted": (keys / KEY_FILES[0]).read_text("ascii"),
        "authority_key": (keys / AUTHORITY_KEY).read_text("ascii") if host.is_central else "",
        "description": render_cluster(cluster),
        "corosync": shared.to_json() if shared is not None else {},
    }


def signing(cluster: Cluster) -> Authority:
    """Return the authority with which this host signs. Raises Refused where it cannot."""
    if not cluster.declared:
        raise Refused(
            "hosts join only clusters that `ovenbird init` has made",
            code="described_by_file",
            subject=cluster.name,
            hint="this one is described in /etc/ovenbird/cluster.yaml: write the new host there, on every host",
        )
    authority = read_authority(Path(cluster.tls))
    if authority is None:
        hint = "ask another central host: --server, or type the command there"
        raise Refused("this host has no key to sign with", code="no_authority", hint=hint)
    return authority


def described(service: ControllerService) -> Cluster:
    """Return the cluster as it is declared now."""
    inventory = service.store.inventory
    hosts = {name: host.spec for name, host in inventory.of_kind("Host").items()}
    return cluster_of(service.cluster.name, inventory.spec(Settings, service.cluster.name), hosts).cluster


async def declare_own(service: ControllerService) -> None:
    """Declare hosts and settings as this host knows them, where nobody has: the cluster has just been made."""
    cluster, store = service.cluster, service.store
    if not cluster.declared:
        return
    await store.ready(JOIN_S)
    if store.inventory.get(Key("Cluster", cluster.name)) is None:
        documents = [Document(key.kind, key.name, spec) for key, spec in objects_of(cluster).items()]
        await store.apply(documents, joining={host.name for host in cluster.hosts})
