"""Replaces the cluster's authority while everything goes on: all trust both, get new certificates, then drop the old.

Each step is an order to all agents, which the next one waits for. The course is told first and the files of this host
follow: an interruption leaves a cluster that works, and the same command goes on from there.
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

from ovenbird.api import bodies
from ovenbird.api.boundary import field, json_body
from ovenbird.api.calls import Call, Permission
from ovenbird.api.hosts.certificates import (
    READY_S,
    RENEWED_S,
    check_can_renew,
    list_certificates,
    renew_certificates,
    reported_certificates,
    select_hosts,
    wait_for_hosts,
)
from ovenbird.api.hosts.join_endpoint import signing_ca
from ovenbird.controller.declared import join_tokens
from ovenbird.controller.declared.maintenance_requests import put_mark
from ovenbird.controller.service import ControllerService
from ovenbird.model.errors import Refused
from ovenbird.pki.ca import CertificateAuthority, are_pair, read_certificate
from ovenbird.pki.external_ca import external_ca
from ovenbird.pki.key_files import read_cas, write_cas
from ovenbird.pki.renewal import short_fingerprint
from ovenbird.plan.health.certificates import CA_ROTATION_MARK, CaRotation, ca_rotation, is_rotated

AUTHORITY_STEP = "authority.step"
STEPS = {2: "both count", 1: "the old one counts no more"}
STEP_S = 90.0
"""Agents look every few seconds; a host whose agent has just begun anew needs longer."""

_log = logging.getLogger(__name__)


async def rotate(service: ControllerService, own: CertificateAuthority | None = None) -> dict[str, Any]:
    """Replace the authority, or go on with it; return the certificates when the old one counts nowhere any more.

    `own`: the site's, which takes its place; else a new one is made.
    """
    hosts = select_hosts(service, "")
    check_can_renew(service, hosts, reported_certificates(service))
    signing_ca(service.cluster)  # which refuses on a host without the key
    keys = Path(service.cluster.tls)
    now, course = await asyncio.to_thread(read_cas, keys), _rotation_record(service)
    new = course.new if course is not None else ""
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
    people = sorted(name for name, each in service.store.state.access.items() if each.expires_s > time.time())
    return {**list_certificates(service), "people": people}


def _next_authorities(now: Sequence[CertificateAuthority], new: str) -> list[CertificateAuthority]:
    """Return what counts after that: the new one signs, then the old one is gone."""
    latest = max(now, key=lambda each: read_certificate(each.certificate).ends_s or 0)
    coming = next((each for each in now if short_fingerprint(each.certificate) == new), latest)
    return [coming, now[0]] if now[0] != coming else [coming]


def _check_own(own: CertificateAuthority, now: Sequence[CertificateAuthority], *, is_open: bool) -> None:
    """Raise Refused when the site's authority cannot be the next one."""
    is_there = any(are_pair(own.key, each.certificate) for each in now)
    if is_open and not is_there:
        hint = "`ovenbird cert rotate-ca` alone goes on with that; then the same command again"
        raise Refused("another authority is taking its place just now", code="busy", hint=hint)
    if is_there and not is_open:
        hint = "a renewed certificate needs a new key"
        raise Refused("the cluster's authority has that key already", code="same_authority", hint=hint)


def _is_last_step_pending(service: ControllerService) -> bool:
    """Whether this host has replaced the authority, and others still trust the old one."""
    course, told = _rotation_record(service), reported_certificates(service)
    if course is None or course.at != service.node or len(course.trusted) > 1:
        return False
    return not all(is_rotated(told.get(host.name), course.trusted) for host in service.cluster.hosts)


def _check_no_other_rotation(service: ControllerService) -> None:
    """Raise Refused while another host replaces the authority, and this one has not heard of it."""
    course = _rotation_record(service)
    if course is None or len(course.trusted) == 1 or course.at == service.node:
        return
    if service.cluster.host(course.at) is not None:
        hint = f"the same command on {course.at} goes on with it; if {course.at} is lost, first remove it"
        raise Refused(f"{course.at} is replacing the authority", code="busy", subject=course.at, hint=hint)


def _rotation_record(service: ControllerService) -> CaRotation | None:
    return ca_rotation(service.store.state.marks)


async def _step(service: ControllerService, keys: Path, now: Sequence[CertificateAuthority], new: str) -> None:
    """Have these authorities count on every host. Raises Timeout that names who has not followed."""
    course = CaRotation(at=service.node, trusted=tuple(short_fingerprint(each.certificate) for each in now), new=new)
    text, store = json.dumps(asdict(course)), service.store
    comment = f"replaced the cluster's authority: {STEPS[len(now)]}"
    await store.write(lambda: put_mark(store.state, CA_ROTATION_MARK, text, comment))
    await asyncio.to_thread(write_cas, keys, *now)

    def behind() -> list[str]:
        told = reported_certificates(service)
        return [host.name for host in service.cluster.hosts if not is_rotated(told.get(host.name), course.trusted)]

    hint = "everything works meanwhile; once they are well, the same command goes on from here"
    await wait_for_hosts(service, behind, "these hosts have not followed", timeout_s=STEP_S, subject="", hint=hint)
    _log.warning(AUTHORITY_STEP, extra={"trusted": course.trusted})


def certificate_routes(service: ControllerService) -> list[Call]:
    """Return the endpoints below /v1/certificates."""

    async def show(_: Request) -> Any:
        await service.store.ready(READY_S)
        return list_certificates(service)

    async def renew(request: Request) -> Any:
        body = await json_body(request)
        await service.store.ready(READY_S)
        return await renew_certificates(service, field(body, "host", str, default=""))

    under_way: list[asyncio.Task[dict[str, Any]]] = []

    async def rotated(own: CertificateAuthority | None = None) -> Any:
        """Go on with it, whoever asked first and has gone away since."""
        await service.store.ready(READY_S)
        if not under_way or under_way[0].done():
            under_way[:] = [asyncio.create_task(rotate(service, own), name="rotate-authority")]
        return await asyncio.shield(under_way[0])

    async def replace(request: Request) -> Any:
        """Replace the cluster's authority, or go on with that."""
        await json_body(request)
        return await rotated()

    async def adopt(request: Request) -> Any:
        """Put the site's own authority in the place of the present one."""
        body = await json_body(request)
        return await rotated(external_ca(field(body, "certificate", str), field(body, "key", str)))

    return [
        Call("/v1/certificates", show, Permission.READ, timeout_s=READY_S + 1),
        Call(
            "/v1/certificates/renew",
            renew,
            Permission.OPERATE,
            timeout_s=2 * RENEWED_S,
            method="POST",
            takes=bodies.Renew,
        ),
        Call(
            "/v1/certificates/rotate-authority",
            replace,
            Permission.OPERATE,
            timeout_s=None,
            method="POST",
            takes=bodies.Nothing,
        ),
        Call(
            "/v1/certificates/own-authority",
            adopt,
            Permission.CENTRAL,
            timeout_s=None,
            method="POST",
            takes=bodies.OwnAuthority,
        ),
    ]
