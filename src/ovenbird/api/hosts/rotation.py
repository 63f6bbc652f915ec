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
from ovenbird.api.calls import Call, Right
from ovenbird.api.hosts.certificates import (
    READY_S,
    RENEWED_S,
    await_hosts,
    check_able,
    listed,
    renewed,
    told_certificates,
    wanted_hosts,
)
from ovenbird.api.hosts.door import signing
from ovenbird.controller.declared import invitations
from ovenbird.controller.declared.orders import put_mark
from ovenbird.controller.service import ControllerService
from ovenbird.model.errors import Refused
from ovenbird.pki.authority import Authority, are_pair, read_certificate
from ovenbird.pki.key_files import read_authorities, write_authority
from ovenbird.pki.own_authority import own_authority
from ovenbird.pki.renewal import short
from ovenbird.plan.health.certificates import COURSE_MARK, Course, course_of, follows

AUTHORITY_STEP = "authority.step"
STEPS = {2: "both count", 1: "the old one counts no more"}
STEP_S = 90.0
"""Agents look every few seconds; a host whose agent has just begun anew needs longer."""

_log = logging.getLogger(__name__)


async def rotate(service: ControllerService, own: Authority | None = None) -> dict[str, Any]:
    """Replace the authority, or go on with it; return the certificates when the old one counts nowhere any more.

    `own`: the site's, which takes its place; else a new one is made.
    """
    hosts = wanted_hosts(service, "")
    check_able(service, hosts, told_certificates(service))
    signing(service.cluster)  # which refuses on a host without the key
    keys = Path(service.cluster.tls)
    now, course = await asyncio.to_thread(read_authorities, keys), _course(service)
    new = course.new if course is not None else ""
    is_open = len(now) > 1 or _is_last_step_open(service)
    if own is not None:
        _check_own(own, now, is_open=is_open)
    if not is_open:
        _check_free(service)
        store = service.store  # a stolen token must not get a certificate of the new CA
        await store.write(lambda: invitations.delete(store.state, store.state.invitations.values()))
        now.append(own or Authority.new(service.cluster.name, time.strftime("%Y-%m-%d", time.gmtime())))
        new = short(now[-1].certificate)
    await _step(service, keys, now, new)
    while len(now) > 1:
        now = _next(now, new)
        await _step(service, keys, now, new)
    people = sorted(name for name, each in service.store.state.access.items() if each.expires_s > time.time())
    return {**listed(service), "people": people}


def _next(now: Sequence[Authority], new: str) -> list[Authority]:
    """Return what counts after that: the new one signs, then the old one is gone."""
    latest = max(now, key=lambda each: read_certificate(each.certificate).ends_s or 0)
    coming = next((each for each in now if short(each.certificate) == new), latest)
    return [coming, now[0]] if now[0] != coming else [coming]


def _check_own(own: Authority, now: Sequence[Authority], *, is_open: bool) -> None:
    """Raise Refused when the site's authority cannot be the next one."""
    is_there = any(are_pair(own.key, each.certificate) for each in now)
    if is_open and not is_there:
        hint = "`ovenbird cert rotate-ca` alone goes on with that; then the same command again"
        raise Refused("another authority is taking its place just now", code="busy", hint=hint)
    if is_there and not is_open:
        hint = "a renewed certificate needs a new key"
        raise Refused("the cluster's authority has that key already", code="same_authority", hint=hint)


def _is_last_step_open(service: ControllerService) -> bool:
    """Whether this host has replaced the authority, and others still trust the old one."""
    course, told = _course(service), told_certificates(service)
    if course is None or course.at != service.node or len(course.trusted) > 1:
        return False
    return not all(follows(told.get(host.name), course.trusted) for host in service.cluster.hosts)


def _check_free(service: ControllerService) -> None:
    """Raise Refused while another host replaces the authority, and this one has not heard of it."""
    course = _course(service)
    if course is None or len(course.trusted) == 1 or course.at == service.node:
        return
    if service.cluster.host(course.at) is not None:
        hint = f"the same command on {course.at} goes on with it; if {course.at} is lost, first remove it"
        raise Refused(f"{course.at} is replacing the authority", code="busy", subject=course.at, hint=hint)


def _course(service: ControllerService) -> Course | None:
    return course_of(service.store.state.marks)


async def _step(service: ControllerService, keys: Path, now: Sequence[Authority], new: str) -> None:
    """Have these authorities count on every host. Raises Timeout that names who has not followed."""
    course = Course(at=service.node, trusted=tuple(short(each.certificate) for each in now), new=new)
    text, store = json.dumps(asdict(course)), service.store
    comment = f"replaced the cluster's authority: {STEPS[len(now)]}"
    await store.write(lambda: put_mark(store.state, COURSE_MARK, text, comment))
    await asyncio.to_thread(write_authority, keys, *now)

    def behind() -> list[str]:
        told = told_certificates(service)
        return [host.name for host in service.cluster.hosts if not follows(told.get(host.name), course.trusted)]

    hint = "everything works meanwhile; once they are well, the same command goes on from here"
    await await_hosts(service, behind, "these hosts have not followed", timeout_s=STEP_S, subject="", hint=hint)
    _log.warning(AUTHORITY_STEP, extra={"trusted": course.trusted})


def certificate_routes(service: ControllerService) -> list[Call]:
    """Return the endpoints below /v1/certificates."""

    async def show(_: Request) -> Any:
        await service.store.ready(READY_S)
        return listed(service)

    async def renew(request: Request) -> Any:
        body = await json_body(request)
        await service.store.ready(READY_S)
        return await renewed(service, field(body, "host", str, default=""))

    under_way: list[asyncio.Task[dict[str, Any]]] = []

    async def rotated(own: Authority | None = None) -> Any:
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
        return await rotated(own_authority(field(body, "certificate", str), field(body, "key", str)))

    return [
        Call("/v1/certificates", show, Right.READ, timeout_s=READY_S + 1),
        Call(
            "/v1/certificates/renew", renew, Right.OPERATE, timeout_s=2 * RENEWED_S, method="POST", takes=bodies.Renew
        ),
        Call(
            "/v1/certificates/rotate-authority",
            replace,
            Right.OPERATE,
            timeout_s=None,
            method="POST",
            takes=bodies.Nothing,
        ),
        Call(
            "/v1/certificates/own-authority",
            adopt,
            Right.CENTRAL,
            timeout_s=None,
            method="POST",
            takes=bodies.OwnAuthority,
        ),
    ]
