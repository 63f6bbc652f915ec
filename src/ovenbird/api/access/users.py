"""User access: the endpoints behind `ovenbird access` and `ovenbird login`."""

import hashlib
import re
import time
from pathlib import Path
from typing import Annotated

from pydantic import Field
from starlette.requests import Request

from ovenbird.api.http.calls import Call, Permission
from ovenbird.api.http.replies import Body, Empty
from ovenbird.controller.records import users
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.event_log import current_requester
from ovenbird.controller.store.records import AccessRecord
from ovenbird.model.cluster import KEY_FILES, Cluster
from ovenbird.model.errors import Refused, UserError
from ovenbird.model.input.explain import did_you_mean, name_hint
from ovenbird.model.names import NAME_PATTERN, Name
from ovenbird.model.records.users import Role
from ovenbird.model.replies import Reply, one_of
from ovenbird.pki.ca import fingerprint, pem_blocks
from ovenbird.pki.tokens import LoginToken, hash_secret, new_secret


class Grant(Body):
    """The user to grant access to."""

    name: str
    role: Annotated[str, one_of(role.value for role in Role)]
    valid_s: int = 90 * 24 * 3600
    sets: Annotated[list[Name], Field(max_length=100)] = Field(default_factory=list)
    """If there are any, the user can change only the objects of these sets."""


class User(Reply):
    """A user with remote access."""

    name: str
    role: str
    sets: list[str]
    created_s: int
    expires_s: int


class Users(Reply):
    """The users with remote access."""

    access: list[User]


class Granted(User):
    """A user, and the token for `ovenbird login`."""

    token: str


class TrustedCertificates(Reply):
    """The cluster's CA certificates, in PEM format."""

    trusted: str


class Context(User, TrustedCertificates):
    """What a remote user's client needs to reach the cluster."""

    cluster: str
    doors: list[str]
    """The addresses of the central hosts."""
    mark: str
    """Responses carry it in the header Ovenbird-Context. When it changes, fetch the context again."""


READ_S = 10.0
READY_S = 4.0
DAY_S = 24 * 3600
MAX_VALIDITY_S = 366 * DAY_S
_NAME = re.compile(NAME_PATTERN)


class AccessHandlers:
    """Handlers of the access endpoints."""

    def __init__(self, service: ControllerService) -> None:
        self._service = service
        self._store = service.store

    async def list_users(self, _request: Request) -> Users:
        """List the users who have remote access."""
        await self._ready()
        return {"access": [_access_json(each) for _, each in sorted(self._store.state.access.items())]}

    async def add(self, request: Request, body: Grant) -> Granted:
        """Grant a user access, and return the token for `ovenbird login`, which cannot be retrieved again."""
        name, role, valid_s = body.name, body.role, body.valid_s
        if not _NAME.fullmatch(name):
            raise UserError(f"{name!r} is not a valid name", subject=name, hint=name_hint(name))
        if role not in {each.value for each in Role}:
            raise UserError(f"unknown role {role!r}", subject=name, hint=did_you_mean(role, Role))
        if not 0 < valid_s <= MAX_VALIDITY_S:
            raise UserError(f"the validity must be between 1 and {MAX_VALIDITY_S} seconds", subject=name)
        trusted = _trusted_cas(self._service.cluster)
        await self._ready()
        secret, now_s = new_secret(), int(time.time())
        record = AccessRecord(
            name=name,
            role=role,
            secret=hash_secret(secret),
            created_s=now_s,
            expires_s=now_s + valid_s,
            sets=frozenset(body.sets),
        )
        await self._store.write(lambda: users.grant(self._store.state, record))
        login = LoginToken(
            cluster=self._service.cluster.name,
            name=name,
            doors=tuple(_central_addresses(self._service.cluster)),
            authorities=tuple(fingerprint(each) for each in pem_blocks(trusted)),
            secret=secret,
        )
        return {**_access_json(record), "token": login.text()}

    async def remove(self, request: Request) -> Empty:
        """Revoke a user's access."""
        await self._ready()
        name = request.path_params["name"]
        await self._store.write(lambda: users.revoke(self._store.state, name))
        return {}

    async def context(self, _request: Request) -> Context:
        """Return the calling user's role, the addresses of the central hosts and the trusted CA certificates.

        It works only with a login token.
        """
        caller = current_requester.get()
        user = self._store.state.access.get(caller.name) if caller is not None else None
        if user is None:
            raise Refused("only users with a login token have a context", code="not_known", hint="see `ovenbird login`")
        cluster = self._service.cluster
        return {
            "cluster": cluster.name,
            **_access_json(user),
            "doors": _central_addresses(cluster),
            "trusted": _trusted_cas(cluster),
            "mark": context_digest(cluster),
        }

    async def _ready(self) -> None:
        await self._store.ready(READY_S)


def access_calls(service: ControllerService) -> list[Call]:
    """Return the access endpoints."""
    handlers = AccessHandlers(service)
    return [
        Call("/v1/access", handlers.list_users, Permission.READ, timeout_s=READ_S),
        Call("/v1/access", handlers.add, Permission.CENTRAL, timeout_s=READ_S, method="POST"),
        Call("/v1/access/{name}", handlers.remove, Permission.CENTRAL, timeout_s=READ_S, method="DELETE"),
        Call("/v1/context", handlers.context, Permission.READ, timeout_s=READ_S, is_personal=True),
    ]


def trust_call(service: ControllerService) -> Call:
    """Return the endpoint that serves the cluster's CA certificates, which clients verify against their token."""

    async def trusted(_request: Request) -> TrustedCertificates:
        """Return the cluster's CA certificates, for `ovenbird login`. It needs no authentication."""
        return {"trusted": _trusted_cas(service.cluster)}

    return Call("/v1/trusted", trusted, Permission.NONE, timeout_s=READ_S)


def context_digest(cluster: Cluster) -> str:
    """Return a digest that changes whenever the central hosts or the CA change."""
    return hashlib.sha256(f"{_central_addresses(cluster)} {_trusted_cas(cluster)}".encode()).hexdigest()[:16]


def _central_addresses(cluster: Cluster) -> list[str]:
    return [each.address for each in cluster.centrals]


def _access_json(access: AccessRecord) -> User:
    """Return an access record as JSON, without its secret."""
    return {
        "name": access.name,
        "role": access.role,
        "sets": sorted(access.sets),
        "created_s": access.created_s,
        "expires_s": access.expires_s,
    }


def _trusted_cas(cluster: Cluster) -> str:
    """Return the CA certificates that the cluster's hosts trust."""
    if not cluster.tls:
        raise Refused(
            "this cluster does not use TLS, so tokens could be intercepted",
            code="not_encrypted",
            subject=cluster.name,
            hint="run commands on a central host, or enable TLS: set `tls` in the cluster file",
        )
    return (Path(cluster.tls) / KEY_FILES[0]).read_text("ascii")
