"""Registers a witness (quorum device) for a cluster with two central hosts.

The witness calls twice with its token. First it sends its CA certificate and receives a signing request for this
cluster. Then it sends the signed certificate. Both calls can be repeated.
"""

import logging

from pydantic import ValidationError
from starlette.requests import Request

from ovenbird.api.hosts.join_limits import attribute_to
from ovenbird.api.hosts.join_schemas import RegisterWitness, WitnessRegistered, WitnessSigningRequest
from ovenbird.controller.hosts import join_tokens
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.writer import Proposal
from ovenbird.model.errors import Refused, UserError
from ovenbird.model.input.explain import explain
from ovenbird.model.manifests.documents import Document
from ovenbird.model.objects.kinds import Cluster as Settings
from ovenbird.pacemaker.shared import SharedSecrets, read_shared, write_shared
from ovenbird.pacemaker.witness import create_request, import_certificate
from ovenbird.pki.tokens import Purpose, Scope, hash_secret
from ovenbird.plan.pacemaker.corosync import check_name_is_free, corosync_name
from ovenbird.plan.pacemaker.site import site_of

WITNESS_REGISTERED = "witness.taken_in"
REGISTER_TIMEOUT_S = 300.0
"""Long, because Corosync's tools may have to be installed first."""

_log = logging.getLogger(__name__)


async def register_witness(
    service: ControllerService, request: Request, body: RegisterWitness
) -> WitnessSigningRequest | WitnessRegistered:
    """Register a witness."""
    attribute_to(body.host, request)
    name, secret, address = body.host, body.secret, body.address
    authority, certificate = body.authority, body.certificate
    cluster, store = service.cluster, service.store
    key = hash_secret(authority)

    def propose() -> Proposal[None]:
        token = join_tokens.valid(store.state, name, hash_secret(secret), key)
        Scope.of(secret).check(name, Purpose.WITNESS)
        _settings(service, address)  # validate first, so that a refused witness keeps its token
        if corosync_name(cluster.name, _shared().key) == cluster.name:
            check_name_is_free(site_of(cluster), body.clients)
        return join_tokens.use(store.state, token, key)

    await store.ready(REGISTER_TIMEOUT_S)
    await store.write(propose)
    shared = _shared()
    if not certificate:
        known_as = corosync_name(cluster.name, shared.key)
        return {"request": await create_request(authority, known_as), "name": known_as}
    write_shared(await import_certificate(shared, address, authority, certificate))
    await store.apply([Document("Cluster", cluster.name, _settings(service, address))])
    _log.info(WITNESS_REGISTERED, extra={"witness": name, "address": address})
    return {"cluster": cluster.name, "witness": address, "hosts": len(cluster.centrals)}


def _shared() -> SharedSecrets:
    if (shared := read_shared()) is None:
        raise Refused(
            "this host does not have the cluster's Corosync key",
            code="no_key",
            hint="select another central host with --server",
        )
    return shared


def _settings(service: ControllerService, address: str) -> Settings:
    """Return the cluster settings with this witness. Raises Refused or UserError if it cannot be a witness."""
    cluster = service.cluster
    if not cluster.is_active_backup:
        hint = "Raft databases get their quorum from a third central host"
        raise Refused(
            "only active-backup databases can use a witness", code="no_backups", subject=cluster.name, hint=hint
        )
    if address == cluster.address or any(host.address == address and host.is_central for host in cluster.hosts):
        hint = "use any other machine that both central hosts can reach"
        raise UserError(f"{address} belongs to a central host, which already has a vote", subject=address, hint=hint)
    before = service.store.inventory.spec(Settings, cluster.name) or Settings()
    try:
        return Settings.model_validate({**before.model_dump(exclude_unset=True), "witness": address})
    except ValidationError as error:
        _, message, hint = next(iter(explain(error, Settings)))
        raise UserError(message, subject=address, hint=hint) from error
