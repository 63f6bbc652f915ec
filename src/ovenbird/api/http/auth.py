"""Authenticates and authorizes network clients: hosts by certificate, users and monitoring systems by token.

A refused token is logged, and the error, which includes a hint, is delayed. If a user's access ends while a request is
pending, the user does not get the response.
"""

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

from ovenbird.api.http.boundary import drain_body, error_response
from ovenbird.api.http.calls import Call, Permission, new_token_hint, read_only
from ovenbird.api.http.connections import PEER
from ovenbird.api.http.monitor_token import (
    ADDRESS_BURST,
    ADDRESS_RATE,
    REFUSAL_DELAY_S,
    bearer_token,
    client_address,
    is_monitor_token,
    token_hint,
)
from ovenbird.api.http.rate_limit import RateLimiter
from ovenbird.client.remote import CONTEXT_HEADER
from ovenbird.controller.store.event_log import Requester, current_requester
from ovenbird.controller.store.records import AccessRecord
from ovenbird.controller.store.store import Store
from ovenbird.model.errors import OvenbirdError, Problem, Refused, Unavailable
from ovenbird.model.records.users import Role
from ovenbird.pki.tokens import hash_secret
from ovenbird.plan.admission.ownership.limited_tokens import outside_sets

ACCESS_REFUSED = "access.refused"
USER_RATE, USER_BURST = 20.0, 100
"""Requests per second for one user, and the burst size."""
MAX_CONCURRENT = 8
"""Maximum number of concurrent requests of one user."""
RECHECK_S = 1.0

_log = logging.getLogger(__name__)
now_s = time.time


class Authenticator:
    """Admits requests from the network."""

    def __init__(self, store: Store, monitor_token: Path, mark: Callable[[], str]) -> None:
        """`mark` returns the digest that shows clients whether their context is up to date."""
        self._store = store
        self._context_digest = mark
        self._monitor_token = monitor_token
        self._addresses = RateLimiter(ADDRESS_RATE, ADDRESS_BURST)
        self._users = RateLimiter(USER_RATE, USER_BURST)
        self._busy = Counter[str]()
        """Number of requests in progress for each user, excluding those that wait for a condition."""
        self._log_rates = RateLimiter(0.1, 5)
        """Limits the log lines for each address."""

    def protect(self, call: Call) -> Route:
        """Return a route that checks the endpoint's permission before calling it."""

        async def guarded(request: Request) -> Response:
            current_requester.set(None)
            try:
                user = await self._authorize(request, call)
                if user is None:
                    return await call.respond(request)
                may_change, address = user.role == Role.OPERATE, client_address(request)
                current_requester.set(Requester(name=user.name, address=address, may_change=may_change, sets=user.sets))
                answer = await self._respond_while_valid(user, call, request)
                answer.headers[CONTEXT_HEADER] = self._context_digest()
                return answer
            except OvenbirdError as error:
                await drain_body(request)
                return error_response(error)

        return Route(call.path, guarded, methods=list(call.methods or ()))

    async def _authorize(self, request: Request, call: Call) -> AccessRecord | None:
        """Return the calling user, or None if the request needs no user. Raises an error if it is not allowed."""
        address, right = client_address(request), call.right
        self._addresses.acquire(address)
        if right is Permission.NONE:
            return None
        token = bearer_token(request)
        if right is Permission.MONITOR and (
            self._is_cluster_host(getattr(request.state, PEER)) or is_monitor_token(token, self._monitor_token)
        ):
            return None
        name, _, secret = token.rpartition(":")
        try:
            user = self._authenticate(name, secret, right)
            _check_role(user, call)
        except Refused as error:
            if token:
                await asyncio.sleep(REFUSAL_DELAY_S)
            if token and self._log_rates.try_acquire(address):
                fields = {"by": name[:63], "address": address, "call": request.url.path, "error": error.message}
                _log.warning(ACCESS_REFUSED, extra=fields)
            raise
        self._users.acquire(user.name)
        return user

    def _authenticate(self, name: str, secret: str, right: Permission) -> AccessRecord:
        """Return the user with this secret. Raises Refused if there is none, or if the access has expired."""
        if name and self._store.state.cluster is None:
            hint = "try another central host; run `ovenbird status` on this one for details"
            raise Unavailable("this host has not loaded the list of users yet", code="store_unavailable", hint=hint)
        user = self._store.state.access.get(name)
        if user is None or not hmac.compare_digest(user.secret, hash_secret(secret)):
            raise self._unknown(name, right)
        if user.expires_s <= now_s():
            ended = time.strftime("%F", time.gmtime(user.expires_s))
            hint = new_token_hint(name, user.role)
            raise Refused(f"the login token of {name} expired on {ended}", code="access_ended", subject=name, hint=hint)
        return user

    def _unknown(self, name: str, right: Permission) -> Refused:
        if name:
            message = f"the login token of {name[:63]!r} is not valid: it was revoked or replaced by a newer one"
            return Refused(message, code="access_unknown", hint=new_token_hint(name[:63], "ROLE"))
        if right is Permission.MONITOR:
            return Refused(
                "this endpoint requires a host certificate or the monitoring token",
                code="not_known",
                hint=token_hint(self._monitor_token),
            )
        hint = "run `ovenbird access add NAME --role ROLE` on a central host to get a token for `ovenbird login`"
        return Refused("remote access to this endpoint requires a login token", code="not_known", hint=hint)

    async def _respond_while_valid(self, user: AccessRecord, call: Call, request: Request) -> Response:
        """Return the response, unless the user's access ends before it is ready."""
        if call.has_deadline and self._busy[user.name] >= MAX_CONCURRENT:
            raise Unavailable(
                f"{user.name} has reached the limit of {MAX_CONCURRENT} concurrent requests",
                code="too_many_requests",
                subject=user.name,
                hint="nothing was changed; try again when they have finished",
            )
        answer = asyncio.ensure_future(call.respond(request))
        self._busy[user.name] += call.has_deadline
        try:
            while not (await asyncio.wait((answer,), timeout=RECHECK_S))[0]:
                if self._store.state.access.get(user.name) != user or user.expires_s <= now_s():
                    hint = new_token_hint(user.name, user.role)
                    raise Refused(
                        f"the access of {user.name} expired or was revoked during the request",
                        code="access_ended",
                        hint=hint,
                    )
            return answer.result()
        finally:
            self._busy[user.name] -= call.has_deadline
            answer.cancel()
            await asyncio.wait((answer,))

    def _is_cluster_host(self, host: str) -> bool:
        """Whether the name belongs to a cluster host. With a cluster file, operators name the certificates freely."""
        return bool(host) and (not self._store.cluster.declared or self._store.cluster.host(host) is not None)


def _check_role(user: AccessRecord, call: Call) -> None:
    """Raise Refused if the user's role does not have the permission."""
    if call.right is Permission.CENTRAL:
        hint = "run the command as root on a central host"
        raise Refused(
            "this operation can grant access to others, so it is allowed only on a central host",
            code="central_only",
            subject=user.name,
            hint=hint,
        )
    if user.role != Role.OPERATE and (user.role != Role.READ or (call.is_mutating and not call.plans_for_readers)):
        raise read_only(user.name)
    if user.sets and call.right is Permission.OPERATE:
        raise outside_sets(user.sets, [Problem(message="only administrators may run this operation")])


def access_check(store: Store) -> Callable[[], bool]:
    """Return a function that tells a stream whether the calling user's access is unchanged and unexpired."""
    caller = current_requester.get()
    if caller is None or not caller.address:
        return lambda: True
    user = store.state.access.get(caller.name)
    return lambda: user is not None and store.state.access.get(caller.name) == user and user.expires_s > time.time()
