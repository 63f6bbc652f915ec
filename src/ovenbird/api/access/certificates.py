"""The endpoints behind `ovenbird cert list`, `renew` and `rotate-ca`."""

import time
from collections.abc import Mapping

from pydantic import Field
from starlette.requests import Request

from ovenbird.api.http.calls import Call, Permission
from ovenbird.api.http.replies import Body
from ovenbird.api.operations.operations import OneOperation, Wait
from ovenbird.controller.service import ControllerService
from ovenbird.model.layout import Layout
from ovenbird.model.records.operations import Kind
from ovenbird.model.replies import Reply
from ovenbird.model.reports.facts import CertificateReport
from ovenbird.operations.access.ca_rotation import RotateCa
from ovenbird.operations.access.certificates import RENEWED_S, renew_certificates, reported_certificates
from ovenbird.operations.records import READY_S, Records
from ovenbird.pki.ca import CertificateAuthority
from ovenbird.pki.external_ca import external_ca
from ovenbird.plan.status.certificates import DAY_S, remaining_validity_s
from ovenbird.plan.status.rules.operations import rotation_warning


class Renew(Body):
    """The host whose certificate to renew; "" means every host."""

    host: str = ""
    """If omitted, every host."""


class Rotate(Body):
    """How to rotate the CA."""

    wait: Wait = True


class OwnAuthority(Rotate):
    """The certificate and private key of an external CA, in PEM format."""

    certificate: str
    key: str = Field(repr=False)


class HostCertificate(Reply):
    """One host's certificate. The details are null if the host has not reported one."""

    host: str
    issued_to: str | None
    """Null, like the other details, if the host has not reported a certificate."""
    addresses: list[str] | None
    issuer: str | None
    serial: str | None
    begins_s: int | None
    """With `ends_s`, the validity period."""
    ends_s: int | None
    days_left: int | None
    trusted: list[str] | None
    """The CAs that the host trusts, as fingerprint prefixes. The first one signs."""
    signed_by: str | None
    signs: bool | None
    """Whether the host has the CA key."""
    trouble: str
    """Describes any problem."""
    current: bool
    """Whether the host's agent is reporting."""


class RotationProgress(Reply):
    """A CA rotation that has not ended."""

    operation: str
    """The ID of the operation; empty if none is running it."""
    detail: str


class Certificates(Reply):
    """The hosts' certificates."""

    cluster: str
    observer: str
    encrypted: bool
    certificates: list[HostCertificate]
    rotation: RotationProgress | None
    """Null unless a CA rotation is unfinished."""


class Rotated(Certificates):
    """The certificates after a CA rotation."""

    people: list[str]
    """The users, who need a new login token unless they connected during the rotation."""


def certificate_routes(service: ControllerService, layout: Layout) -> list[Call]:
    """Return the routes under /v1/certificates."""
    rotation = RotateCa(service, layout)

    async def show(_: Request) -> Certificates:
        """List the hosts' certificates, and the CA rotation in progress."""
        await service.store.ready(READY_S)
        return list_certificates(service)

    async def renew(_: Request, body: Renew) -> Certificates:
        """Renew the certificate of one host or of all hosts, and return the new certificates."""
        await service.store.ready(READY_S)
        hosts = await renew_certificates(service, body.host)
        found = list_certificates(service)
        return {**found, "certificates": [one for one in found["certificates"] if one["host"] in hosts]}

    async def rotated(own: CertificateAuthority | None, *, wait: bool) -> Rotated | OneOperation:
        started, records = await rotation.request(own), Records(service)
        if not wait:
            return {"operation": records.to_json(started)}
        result = (await records.wait(started.id)).result
        return {**list_certificates(service), "people": result["people"]}

    async def to_generated(_: Request, body: Rotate) -> Rotated | OneOperation:
        """Replace the cluster CA with a generated one, or join the rotation in progress.

        A request that waits gets its response once no host trusts the old CA.
        """
        return await rotated(None, wait=body.wait)

    async def to_own(_: Request, body: OwnAuthority) -> Rotated | OneOperation:
        """Replace the cluster CA with an external one, whose `certificate` and `key` are in PEM format.

        During a rotation to another CA, the request is refused with the code `busy`.
        """
        return await rotated(external_ca(body.certificate, body.key), wait=body.wait)

    path = "/v1/certificates"
    rotations = (("rotate-authority", to_generated, Permission.OPERATE), ("own-authority", to_own, Permission.CENTRAL))
    return [
        Call(path, show, Permission.READ, timeout_s=READY_S + 1),
        Call(f"{path}/renew", renew, Permission.OPERATE, timeout_s=2 * RENEWED_S, method="POST"),
        *(
            Call(f"{path}/{name}", handler, permission, timeout_s=None, method="POST")
            for name, handler, permission in rotations
        ),
    ]


def list_certificates(service: ControllerService) -> Certificates:
    """Return the response of `GET /v1/certificates`."""
    reported, now_s, records = reported_certificates(service), time.time(), Records(service)
    return {
        "cluster": service.cluster.name,
        "observer": service.node,
        "encrypted": bool(service.cluster.tls),
        "certificates": [
            _certificate_json(host.name, reported.get(host.name), now_s, is_current=records.is_reporting(host.name))
            for host in service.cluster.hosts
        ],
        "rotation": _rotation_json(service, reported),
    }


def _rotation_json(service: ControllerService, reported: Mapping[str, CertificateReport]) -> RotationProgress | None:
    records = Records(service)
    for each in records.all():
        if each.is_open and each.kind is Kind.ROTATE_CA:
            return {"operation": each.id, "detail": records.stuck_reason(each) or each.waiting}
    warning = rotation_warning(service.cluster, service.store.state.marks, reported)
    return {"operation": "", "detail": warning.text} if warning else None


def _certificate_json(
    host: str, reported: CertificateReport | None, now_s: float, *, is_current: bool
) -> HostCertificate:
    """Return one host's certificate as JSON, with null for unknown fields."""
    known = reported if reported is not None and reported.serial else None
    return {
        "host": host,
        "issued_to": known.host if known else None,
        "days_left": int(remaining_validity_s(known, now_s) // DAY_S) if known else None,
        "addresses": list(known.addresses) if known else None,
        "issuer": known.issuer if known else None,
        "serial": known.serial if known else None,
        "begins_s": known.begins_s if known else None,
        "ends_s": known.ends_s if known else None,
        "trusted": list(known.trusted) if known else None,
        "signed_by": known.signed_by if known else None,
        "signs": known.signs if known else None,
        "trouble": reported.trouble if reported else "",
        "current": is_current,
    }
