"""The API for remote users, monitoring systems and hosts: the same endpoints, each behind authentication.

This module takes 0.3 s to import: load it in a thread.
"""

from collections.abc import Iterable
from pathlib import Path

from starlette.applications import Starlette
from starlette.exceptions import HTTPException

from ovenbird.api.access.users import context_digest, trust_call
from ovenbird.api.http.auth import Authenticator
from ovenbird.api.http.boundary import on_http_exception
from ovenbird.api.http.calls import Call
from ovenbird.controller.service import ControllerService


def make_remote_app(service: ControllerService, calls: Iterable[Call], monitor_token: Path) -> Starlette:
    """Return an application with these endpoints, and the CA endpoint that `ovenbird login` needs."""
    authenticator = Authenticator(service.store, monitor_token, lambda: context_digest(service.cluster))
    routes = [authenticator.protect(call) for call in (*calls, trust_call(service))]
    return Starlette(routes=routes, exception_handlers={HTTPException: on_http_exception})
