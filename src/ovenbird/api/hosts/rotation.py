"""Rotates the cluster CA without downtime: hosts trust both CAs, get new certificates, then drop the old CA.

Each step is a request to all agents and must complete before the next one starts. The rotation record is written before
this host's files, so an interrupted rotation leaves a working cluster and the same command resumes it.
"""

from __future__ import annotations

import asyncio
import json
import logging
import time
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any

from starlette.requests import Request

from ovenbird.api.calls import Call, Permission
from ovenbird.api.schemas.base import Nothing
from ovenbird.api.schemas.certificates import OwnAuthority, Renew
from ovenbird.controller.declared import join_tokens
from ovenbird.controller.declared.maintenance_requests import put_mark
from ovenbird.controller.service import ControllerService
from ovenbird.model.errors import Refused
from ovenbird.operations.certificates import (
    READY_S,
    RENEWED_S,
    check_can_renew,
    list_certificates,
    renew_certificates,
    reported_certificates,
    select_hosts,
    wait_for_hosts,
)
from ovenbird.operations.declared_hosts import signing_ca
from ovenbird.pki.ca import CertificateAuthority, are_pair, read_certificate
from ovenbird.pki.external_ca import external_ca
from ovenbird.pki.key_files import read_cas, write_cas
from ovenbird.pki.renewal import short_fingerprint
from ovenbird.plan.health.certificates import CA_ROTATION_MARK, CaRotation, ca_rotation, is_rotated

AUTHORITY_STEP = "authority.step"
STEPS = {2: "both CAs are trusted", 1: "the old CA is no longer trusted"}
STEP_S = 90.0
"""Timeout per step. Agents poll every few seconds, but an agent that has just restarted needs longer."""

_log = logging.getLogger(__name__)


async def rotate(service: ControllerService, own: CertificateAuthority | None = None) -> dict[str, Any]:
    """Start or resume a CA rotation, and return the certificates once no host trusts the old CA.

    `own` is a CA supplied by the operator. Without it, a new CA is generated.
    """
    hosts = select_hosts(service, "")
    check_can_renew(service, hosts, reported_certificates(service))
    signing_ca(service.cluster)  # raises Refused on a host without the CA key
    keys = Path(service.cluster.tls)
    now, rotation = await asyncio.to_thread(read_cas, keys), _rotation_record(service)
    new = rotation.new if rotation is not None else ""
    is_open = len(now) > 1 or _is_last_step_pending(service)
    if own is not None:
        _check_own(own, now, is_open=is_open)
    if not is_open:
        _check_no_other_rotation(service)
        store = service.store  # a stolen token must not get a certificate of the new CA
        await store.write(lambda: join_tokens.delete(store.state, store.state.join_tokens.values()))
        now.append(own or CertificateAuthority.new(service.cluster.name, time.strftime("%Y-%m-%d", time.gmtime())))
        new = short_fingerprint(now[-1].certificate)
    await _step(service, keys, now, new)
    while len(now) > 1:
        now = _next_authorities(now, new)
        await _step(service, keys, now, new)
    users = sorted(name for name, each in service.store.state.access.items() if each.expires_s > time.time())
    return {**list_certificates(service), "people": users}


def _next_authorities(now: Sequence[CertificateAuthority], new: str) -> list[CertificateAuthority]:
    """Return the trusted CAs for the next step: first the new CA becomes the signer, then the old CA is dropped."""
    latest = max(now, key=lambda each: read_certificate(each.certificate).ends_s or 0)
    coming = next((each for each in now if short_fingerprint(each.certificate) == new), latest)
    return [coming, now[0]] if now[0] != coming else [coming]


def _check_own(own: CertificateAuthority, now: Sequence[CertificateAuthority], *, is_open: bool) -> None:
    """Raise Refused if the operator's CA cannot be the next CA."""
    is_there = any(are_pair(own.key, each.certificate) for each in now)
    if is_open and not is_there:
        hint = "finish it with `ovenbird cert rotate-ca` without options, then repeat this command"
        raise Refused("a rotation to a different CA is in progress", code="busy", hint=hint)
    if is_there and not is_open:
        hint = "a renewed CA certificate must have a new key"
        raise Refused("the cluster CA already uses this key", code="same_authority", hint=hint)


def _is_last_step_pending(service: ControllerService) -> bool:
    """Whether this host has finished the rotation while other hosts still trust the old CA."""
    rotation, reported = _rotation_record(service), reported_certificates(service)
    if rotation is None or rotation.at != service.node or len(rotation.trusted) > 1:
        return False
    return not all(is_rotated(reported.get(host.name), rotation.trusted) for host in service.cluster.hosts)


def _check_no_other_rotation(service: ControllerService) -> None:
    """Raise Refused if another host is running a rotation that has not reached this host yet."""
    rotation = _rotation_record(service)
    if rotation is None or len(rotation.trusted) == 1 or rotation.at == service.node:
        return
    if service.cluster.host(rotation.at) is not None:
        hint = (
            f"run the same command on {rotation.at} to resume it; if {rotation.at} is permanently lost, remove it first"
        )
        raise Refused(f"a CA rotation is in progress on {rotation.at}", code="busy", subject=rotation.at, hint=hint)


def _rotation_record(service: ControllerService) -> CaRotation | None:
    return ca_rotation(service.store.state.marks)


async def _step(service: ControllerService, keys: Path, now: Sequence[CertificateAuthority], new: str) -> None:
    """Make every host trust exactly these CAs. Raises Timeout with the hosts that have not complied."""
    rotation = CaRotation(at=service.node, trusted=tuple(short_fingerprint(each.certificate) for each in now), new=new)
    text, store = json.dumps(asdict(rotation)), service.store
    comment = f"rotated the cluster CA: {STEPS[len(now)]}"
    await store.write(lambda: put_mark(store.state, CA_ROTATION_MARK, text, comment))
    await asyncio.to_thread(write_cas, keys, *now)

    def behind() -> list[str]:
        reported = reported_certificates(service)
        return [
            host.name for host in service.cluster.hosts if not is_rotated(reported.get(host.name), rotation.trusted)
        ]

    hint = "the cluster keeps working; once those hosts are healthy, run the same command to resume"
    await wait_for_hosts(
        service, behind, "hosts did not complete the CA rotation step", timeout_s=STEP_S, subject="", hint=hint
    )
    _log.warning(AUTHORITY_STEP, extra={"trusted": rotation.trusted})


def certificate_routes(service: ControllerService) -> list[Call]:
    """Return the routes under /v1/certificates."""

    async def show(_: Request) -> Any:
        await service.store.ready(READY_S)
        return list_certificates(service)

    async def renew(request: Request, body: Renew) -> Any:
        await service.store.ready(READY_S)
        return await renew_certificates(service, body.host)

    running: list[asyncio.Task[dict[str, Any]]] = []

    async def rotated(own: CertificateAuthority | None = None) -> Any:
        """Start a rotation or join the running one. It continues if the client disconnects."""
        await service.store.ready(READY_S)
        if not running or running[0].done():
            running[:] = [asyncio.create_task(rotate(service, own), name="rotate-authority")]
        return await asyncio.shield(running[0])

    async def replace(request: Request, body: Nothing) -> Any:
        """Rotate the cluster CA, or resume an interrupted rotation."""
        return await rotated()

    async def adopt(request: Request, body: OwnAuthority) -> Any:
        """Replace the cluster CA with a CA supplied by the operator."""
        return await rotated(external_ca(body.certificate, body.key))

    return [
        Call("/v1/certificates", show, Permission.READ, timeout_s=READY_S + 1),
        Call("/v1/certificates/renew", renew, Permission.OPERATE, timeout_s=2 * RENEWED_S, method="POST"),
        Call("/v1/certificates/rotate-authority", replace, Permission.OPERATE, timeout_s=None, method="POST"),
        Call("/v1/certificates/own-authority", adopt, Permission.CENTRAL, timeout_s=None, method="POST"),
    ]
