"""Who asks over the network, and what of the API is theirs: hosts by their certificates, monitors and people by tokens.

Whoever is not known, or may not do it, is told what to do, slowly and into the log. A person whose access ends while
an answer is awaited does not get it.
"""

from __future__ import annotations

import asyncio
import hmac
import logging
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ovenbird.api.boundary import drain_body, error_response
from ovenbird.api.calls import Call, Permission
from ovenbird.api.connections import PEER
from ovenbird.api.monitor_token import (
    ADDRESS_BURST,
    ADDRESS_RATE,
    REFUSAL_DELAY_S,
    bearer_token,
    client_address,
    is_monitor_token,
    token_hint,
)
from ovenbird.api.rate_limit import RateLimiter
from ovenbird.client.remote import CONTEXT_HEADER
from ovenbird.controller.declared.event_log import Requester, current_requester
from ovenbird.controller.declared.records import AccessRecord
from ovenbird.controller.declared.store import Store
from ovenbird.model.access import Role
from ovenbird.model.errors import OvenbirdError, Refused, Unavailable
from ovenbird.pki.token import hash_secret

ACCESS_REFUSED = "access.refused"
USER_RATE, USER_BURST = 20.0, 100
"""Calls a second that one person may make, and how many at once after a pause."""
MAX_CONCURRENT = 8
"""Requests of one person that are answered at the same time."""
RECHECK_S = 1.0

_log = logging.getLogger(__name__)
now_s = time.time


class Authenticator:
    """Lets calls in from the network."""

    def __init__(self, store: Store, monitor_token: Path, mark: Callable[[], str]) -> None:
        """`mark` tells people whether their context is still the present one."""
        self._store = store
        self._context_digest = mark
        self._monitor_token = monitor_token
        self._addresses = RateLimiter(ADDRESS_RATE, ADDRESS_BURST)
        self._users = RateLimiter(USER_RATE, USER_BURST)
        self._busy = Counter[str]()
        """Requests of each person that are being answered, without those that wait for something."""
        self._log_rates = RateLimiter(0.1, 5)
        """How often the log tells of one address."""

    def protect(self, call: Call) -> Route:
        """Return a call as somebody elsewhere may make it."""

        async def guarded(request: Request) -> Response:
            current_requester.set(None)
            try:
                person = await self._authorize(request, call.right)
                if person is None:
                    return await call.respond(request)
                may_change = person.role == Role.OPERATE
                current_requester.set(
                    Requester(name=person.name, address=client_address(request), may_change=may_change)
                )
                answer = await self._respond_while_valid(person, call, request)
                answer.headers[CONTEXT_HEADER] = self._context_digest()
                return answer
            except OvenbirdError as error:
                await drain_body(request)
                return error_response(error)

        return Route(call.path, guarded, methods=list(call.methods or ()))

    async def _authorize(self, request: Request, right: Permission) -> AccessRecord | None:
        """Return the person who asks, None where no person need be known. Raises why they may not."""
        address = client_address(request)
        self._addresses.acquire(address)
        if right is Permission.NONE:
            return None
        shown = bearer_token(request)
        if right is Permission.MONITOR and (
            self._is_cluster_host(getattr(request.state, PEER)) or is_monitor_token(shown, self._monitor_token)
        ):
            return None
        name, _, secret = shown.rpartition(":")
        try:
            person = self._authenticate(name, secret, right)
            _check_role(person, right)
        except Refused as error:
            if shown:
                await asyncio.sleep(REFUSAL_DELAY_S)
            if shown and self._log_rates.try_acquire(address):
                fields = {"by": name[:63], "address": address, "call": request.url.path, "error": error.message}
                _log.warning(ACCESS_REFUSED, extra=fields)
            raise
        self._users.acquire(person.name)
        return person

    def _authenticate(self, name: str, secret: str, right: Permission) -> AccessRecord:
        """Return the person with that secret. Raises Refused when there is none, or the access has ended."""
        if name and self._store.state.cluster is None:
            hint = "ask another central host; `ovenbird status` on this one says more"
            raise Unavailable("this host does not know yet who has access", code="store_unavailable", hint=hint)
        person = self._store.state.access.get(name)
        if person is None or not hmac.compare_digest(person.secret, hash_secret(secret)):
            raise self._unknown(name, right)
        if person.expires_s <= now_s():
            ended = time.strftime("%F", time.gmtime(person.expires_s))
            hint = _new_token_hint(name, person.role)
            raise Refused(f"the access of {name} ended on {ended}", code="access_ended", subject=name, hint=hint)
        return person

    def _unknown(self, name: str, right: Permission) -> Refused:
        if name:
            message = (
                f"this cluster does not know the token of {name[:63]!r}: it was taken back, or replaced by a newer one"
            )
            return Refused(message, code="access_unknown", hint=_new_token_hint(name[:63], "ROLE"))
        if right is Permission.MONITOR:
            return Refused(
                "only hosts of this cluster, and monitors with its token, are told how it is",
                code="not_known",
                hint=token_hint(self._monitor_token),
            )
        hint = "`ovenbird access add NAME --role ROLE` on a central host prints a token, which `ovenbird login` takes"
        return Refused("only people with a token may ask this over the network", code="not_known", hint=hint)

    async def _respond_while_valid(self, person: AccessRecord, call: Call, request: Request) -> Response:
        """Return the answer, unless the person's access ends before it is there."""
        if call.has_deadline and self._busy[person.name] >= MAX_CONCURRENT:
            raise Unavailable(
                f"{MAX_CONCURRENT} requests of {person.name} are being answered, and no more at once",
                code="too_many_requests",
                subject=person.name,
                hint="nothing was done; ask again once they are answered",
            )
        answer = asyncio.ensure_future(call.respond(request))
        self._busy[person.name] += call.has_deadline
        try:
            while not (await asyncio.wait((answer,), timeout=RECHECK_S))[0]:
                if self._store.state.access.get(person.name) != person or person.expires_s <= now_s():
                    hint = _new_token_hint(person.name, person.role)
                    raise Refused(f"the access of {person.name} has just ended", code="access_ended", hint=hint)
            return answer.result()
        finally:
            self._busy[person.name] -= call.has_deadline
            answer.cancel()
            await asyncio.wait((answer,))

    def _is_cluster_host(self, host: str) -> bool:
        """Whether that is a host of the cluster; where people make the certificates, these have names of theirs."""
        return bool(host) and (not self._store.cluster.declared or self._store.cluster.host(host) is not None)


def _check_role(person: AccessRecord, right: Permission) -> None:
    """Raise Refused where a person's role is not enough."""
    if right is Permission.CENTRAL:
        hint = "type the command on a central host, as root"
        raise Refused(
            "giving others access is for users of a central host", code="central_only", subject=person.name, hint=hint
        )
    if person.role == Role.OPERATE or (person.role == Role.READ and right is not Permission.OPERATE):
        return
    message = f"{person.name} may read, and this changes something; nothing was changed"
    raise Refused(message, code="role", subject=person.name, hint=_new_token_hint(person.name, Role.OPERATE))


def _new_token_hint(name: str, role: str) -> str:
    return f"`ovenbird access add {name} --role {role}` on a central host prints a new token for `ovenbird login`"
