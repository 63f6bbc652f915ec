"""The endpoints behind `ovenbird cert list`, `renew` and `rotate-ca`."""

from __future__ import annotations

from typing import Any

from starlette.requests import Request

from ovenbird.api.calls import Call, Permission
from ovenbird.api.operations import respond
from ovenbird.api.schemas.certificates import Certificates, OwnAuthority, Renew, Rotate, Rotated
from ovenbird.api.schemas.operations import OneOperation
from ovenbird.controller.service import ControllerService
from ovenbird.model.layout import Layout
from ovenbird.operations.ca_rotation import RotateCa
from ovenbird.operations.certificates import RENEWED_S, list_certificates, renew_certificates
from ovenbird.operations.records import READY_S
from ovenbird.pki.ca import CertificateAuthority
from ovenbird.pki.external_ca import external_ca


def certificate_routes(service: ControllerService, layout: Layout) -> list[Call]:
    """Return the routes under /v1/certificates."""
    rotation = RotateCa(service, layout)

    async def show(_: Request) -> Any:
        """List the hosts' certificates, and the CA rotation in progress."""
        await service.store.ready(READY_S)
        return list_certificates(service)

    async def renew(_: Request, body: Renew) -> Any:
        """Renew the certificate of one host or of all hosts."""
        await service.store.ready(READY_S)
        return await renew_certificates(service, body.host)

    async def rotated(own: CertificateAuthority | None, *, wait: bool) -> Any:
        response = await respond(service, await rotation.request(own), wait=wait)
        return list_certificates(service) | response if wait else response

    async def to_generated(_: Request, body: Rotate) -> Any:
        """Replace the cluster CA with a generated one, or join the rotation in progress."""
        return await rotated(None, wait=body.wait)

    async def to_own(_: Request, body: OwnAuthority) -> Any:
        """Replace the cluster CA with a CA supplied by the operator."""
        return await rotated(external_ca(body.certificate, body.key), wait=body.wait)

    path = "/v1/certificates"
    rotations = (("rotate-authority", to_generated, Permission.OPERATE), ("own-authority", to_own, Permission.CENTRAL))
    return [
        Call(path, show, Permission.READ, timeout_s=READY_S + 1, response=Certificates),
        Call(f"{path}/renew", renew, Permission.OPERATE, timeout_s=2 * RENEWED_S, method="POST", response=Certificates),
        *(
            Call(f"{path}/{name}", handler, permission, timeout_s=None, method="POST", response=Rotated | OneOperation)
            for name, handler, permission in rotations
        ),
    ]
