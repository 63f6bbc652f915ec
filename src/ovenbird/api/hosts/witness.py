"""Takes in the machine that has the third vote between two central hosts.

It comes twice with its token: with its authority, for which it gets a request to certify this cluster; then with the
certificate. Each call may be repeated.
"""

from __future__ import annotations

import logging
from typing import Any

from pydantic import ValidationError
from starlette.requests import Request

from ovenbird.api.boundary import field
from ovenbird.api.hosts.limits import claimed_host, small_body
from ovenbird.controller.declared import join_tokens
from ovenbird.controller.declared.writer import Proposal
from ovenbird.controller.service import ControllerService
from ovenbird.model.documents import Document
from ovenbird.model.errors import Refused, UserError
from ovenbird.model.explain import explain
from ovenbird.model.objects import Cluster as Settings
from ovenbird.pacemaker.shared import read_shared, write_shared
from ovenbird.pacemaker.witness import create_request, import_certificate
from ovenbird.pki.token import Purpose, Scope, hash_secret

WITNESS_REGISTERED = "witness.taken_in"
REGISTER_TIMEOUT_S = 300.0
"""Corosync's tools may have to be installed first."""

_log = logging.getLogger(__name__)


async def register_witness(service: ControllerService, request: Request) -> Any:
    """Take in a witness."""
    body = await small_body(request)
    name, secret = claimed_host(request, body), field(body, "secret", str)
    address, authority = field(body, "address", str), field(body, "authority", str)
    certificate = field(body, "certificate", str, default="")
    cluster, store = service.cluster, service.store
    key = hash_secret(authority)

    def propose() -> Proposal[None]:
        invitation = join_tokens.valid(store.state, name, hash_secret(secret), key)
        Scope.of(secret).check(name, Purpose.WITNESS)
        _settings(service, address)  # a witness that is refused keeps its token
        return join_tokens.use(store.state, invitation, key)

    await store.ready(REGISTER_TIMEOUT_S)
    await store.write(propose)
    if not certificate:
        return {"request": await create_request(authority, cluster.name)}
    shared = read_shared()
    if shared is None:
        raise Refused("this host has no key of Corosync", code="no_key", hint="ask another central host: --server")
    write_shared(await import_certificate(shared, address, authority, certificate))
    await store.apply([Document("Cluster", cluster.name, _settings(service, address))])
    _log.info(WITNESS_REGISTERED, extra={"witness": name, "address": address})
    return {"cluster": cluster.name, "witness": address}


def _settings(service: ControllerService, address: str) -> Settings:
    """Return the cluster's settings with that witness. Raises Refused or UserError where it cannot be one."""
    cluster = service.cluster
    if not cluster.is_active_backup:
        hint = "a third central host gives such databases a majority"
        raise Refused("only active-backup databases have a witness", code="no_backups", subject=cluster.name, hint=hint)
    if address == cluster.address or any(host.address == address and host.is_central for host in cluster.hosts):
        hint = "any other machine that both central hosts reach will do"
        raise UserError(f"{address} is a central host's: it has a vote already", subject=address, hint=hint)
    before = service.store.inventory.spec(Settings, cluster.name) or Settings()
    try:
        return Settings.model_validate({**before.model_dump(exclude_unset=True), "witness": address})
    except ValidationError as error:
        _, message, hint = next(iter(explain(error, Settings)))
        raise UserError(message, subject=address, hint=hint) from error
