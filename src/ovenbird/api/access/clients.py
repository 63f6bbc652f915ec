"""The endpoints behind `ovenbird client`."""

from dataclasses import replace
from functools import partial
from typing import Annotated

from pydantic import Field
from starlette.requests import Request

from ovenbird.api.access.users import READ_S, READY_S
from ovenbird.api.http.calls import Call, Permission
from ovenbird.api.http.replies import Body, Empty
from ovenbird.controller.service import ControllerService
from ovenbird.model.errors import UserError
from ovenbird.model.input.explain import did_you_mean
from ovenbird.model.records.clients import (
    DEFAULT_PROBE_S,
    INCUS,
    NEUTRON,
    PORTS,
    DatabaseClient,
    connection,
    read_clients,
)
from ovenbird.model.replies import Reply, one_of
from ovenbird.operations.access.clients import ClientRegistry, checked_access, client_site
from ovenbird.plan.status.clients import needs

DAY_S = 24 * 3600
ProbeSeconds = Annotated[int, Field(ge=1, le=3600)]


class RenewClient(Body):
    """The key to issue a certificate for."""

    request: str
    """A certificate signing request in PEM format."""
    valid_s: Annotated[int, Field(ge=1, le=3653 * DAY_S)] = 730 * DAY_S


class AddClient(RenewClient):
    """A new client."""

    name: str
    system: Annotated[str, one_of((NEUTRON, INCUS, ""))] = ""
    sources: list[str]
    """The IPv4 addresses and prefixes that it connects from."""
    databases: list[str]
    """"nb", "sb" or both."""
    probe_s: ProbeSeconds = DEFAULT_PROBE_S


class ChangeClient(Body):
    """The settings to replace."""

    sources: list[str] | None = None
    databases: list[str] | None = None
    probe_s: ProbeSeconds | None = None


class ClientNeed(Reply):
    """Something that an operator must do for a client."""

    rule: str
    message: str
    hint: str
    is_urgent: bool
    """Whether the client does not work, or soon will not."""


class Client(Reply):
    """A client, with the connection string of each of its databases."""

    name: str
    system: str
    sources: list[str]
    connections: dict[str, str]
    probe_s: int
    expires_s: int
    """Of the certificate that it is known to use."""
    pending_hosts: list[str]
    """The running central hosts that have not yet opened their ports."""
    needs: list[ClientNeed]


class Clients(Reply):
    """The clients."""

    clients: list[Client]


class CertifiedClient(Client):
    """A client with its new certificate and the CA certificates, in PEM format."""

    certificate: str
    trusted: str


_REQUIRED = {NEUTRON: ("nb", "sb"), INCUS: ("nb",), "": ()}
"""The databases that a system cannot work without."""


class ClientHandlers:
    """Handlers of the client endpoints."""

    def __init__(self, service: ControllerService) -> None:
        self._service = service
        self._clients = ClientRegistry(service)

    async def list_clients(self, _request: Request) -> Clients:
        """List the clients of NB and SB, and what each needs.

        See `ovenbird docs clients`.
        """
        await self._service.store.ready(READY_S)
        return {"clients": [self._json(each.name) for each in read_clients(self._service.store.state.marks)]}

    async def show(self, request: Request) -> Client:
        """Return one client."""
        await self._service.store.ready(READY_S)
        return self._json(request.path_params["name"])

    async def add(self, _request: Request, body: AddClient) -> CertifiedClient:
        """Add a client, and return its certificate."""
        await self._ready()
        if body.system not in _REQUIRED:
            raise UserError(f"unknown system {body.system!r}", hint=did_you_mean(body.system, (NEUTRON, INCUS)))
        sources, databases = checked_access(body.sources, body.databases)
        certificate, files = self._clients.issue(body.name, body.request, body.valid_s)
        client = DatabaseClient(
            name=body.name,
            system=body.system,
            sources=sources,
            databases=databases,
            probe_s=body.probe_s,
            certificate=certificate,
            servers=self._clients.servers(),
        )
        await self._clients.add(_with_required_access(client))
        return {**self._json(body.name), "certificate": files["certificate"], "trusted": files["trusted"]}

    async def change(self, request: Request, body: ChangeClient) -> Client:
        """Change a client's addresses, databases or inactivity probe."""
        await self._ready()

        def changed(old: DatabaseClient) -> DatabaseClient:
            sources, databases = checked_access(
                old.sources if body.sources is None else body.sources,
                old.databases if body.databases is None else body.databases,
            )
            new = replace(old, sources=sources, databases=databases, probe_s=body.probe_s or old.probe_s)
            return _with_required_access(new)

        await self._clients.change(request.path_params["name"], "changed", changed)
        return self._json(request.path_params["name"])

    async def renew(self, request: Request, body: RenewClient) -> CertifiedClient:
        """Issue a new certificate to a client. The old one stays valid."""
        await self._ready()
        name = self._clients.get(request.path_params["name"]).name
        certificate, files = self._clients.issue(name, body.request, body.valid_s)
        await self._clients.change(name, "renewed the certificate of", lambda old: replace(old, renewed=certificate))
        return {**self._json(name), "certificate": files["certificate"], "trusted": files["trusted"]}

    async def confirm(self, request: Request) -> Client:
        """Record that a client was restarted with its newest files and the current addresses."""
        await self._ready()
        await self._clients.confirm(request.path_params["name"])
        return self._json(request.path_params["name"])

    async def remove(self, request: Request) -> Empty:
        """Remove a client, and close its connections."""
        await self._ready()
        await self._clients.remove(request.path_params["name"])
        return {}

    async def _ready(self) -> None:
        await self._service.store.ready(READY_S)

    def _json(self, name: str) -> Client:
        client, site = self._clients.get(name), client_site(self._service)
        databases = (each for each in PORTS if each.short in client.databases)
        return {
            "name": client.name,
            "system": client.system,
            "sources": list(client.sources),
            "connections": {each.short: connection(site.servers.addresses, each) for each in databases},
            "probe_s": client.probe_s,
            "expires_s": client.certificate.ends_s,
            "pending_hosts": self._clients.pending_hosts(),
            "needs": [
                {"rule": each.rule, "message": each.message, "hint": each.hint, "is_urgent": each.is_urgent}
                for each in needs(client, site)
            ],
        }


def _with_required_access(client: DatabaseClient) -> DatabaseClient:
    required = _REQUIRED.get(client.system, ())
    if not set(required) <= set(client.databases):
        message = f"{client.system.title()} needs access to {' and '.join(required)}; nothing was changed"
        raise UserError(message, subject=client.name, hint=f"use --access {','.join(required)}")
    return client


def client_calls(service: ControllerService) -> list[Call]:
    """Return the client endpoints."""
    handlers, one = ClientHandlers(service), "/v1/clients/{name}"
    post = partial(Call, right=Permission.CENTRAL, timeout_s=READ_S, method="POST")
    return [
        Call("/v1/clients", handlers.list_clients, Permission.READ, timeout_s=READ_S),
        post("/v1/clients", handlers.add),
        Call(one, handlers.show, Permission.READ, timeout_s=READ_S),
        post(one, handlers.change),
        Call(one, handlers.remove, Permission.CENTRAL, timeout_s=READ_S, method="DELETE"),
        post(f"{one}/renew", handlers.renew),
        post(f"{one}/confirm", handlers.confirm, right=Permission.OPERATE),
    ]
