"""Asks the door of a cluster, with a token and without a certificate of one's own.

The first question is put to whoever answers. What it tells is believed only if it is the authority that the token
names; from then on only hosts with a certificate of that authority are spoken to.
"""

from __future__ import annotations

import http.client
import json
import ssl
import time
from collections.abc import Mapping, Sequence
from typing import Any

from ovenbird.model.cluster import JOIN_PORT
from ovenbird.model.errors import Problem, Unavailable, UserError, from_json
from ovenbird.pki.ca import fingerprint
from ovenbird.pki.token import Token

MAX_CLOCK_SKEW_S = 60.0
"""Clocks of two hosts; what a cluster tells of times is of no use otherwise."""
RESPONSE_TIMEOUT_S = 40.0
WITNESS_S = 300.0
"""A central host may have to install Corosync's tools first."""
_TRY_NEXT_CODES = ("no_authority", "not_found")
"""Errors of a host that has no key to sign with yet, or is of an older version: another one may do it."""


def clock_problem(time_s: float) -> Problem | None:
    """Return what is wrong with this host's clock, when the cluster's says `time_s`."""
    ahead_s = time.time() - time_s
    if abs(ahead_s) <= MAX_CLOCK_SKEW_S:
        return None
    message = f"this host's clock is {abs(ahead_s):.0f} s {'ahead of' if ahead_s > 0 else 'behind'} the cluster's"
    return Problem(message=message, hint="set it: `timedatectl set-ntp true`, or install chrony")


class JoinClient:
    """The central hosts that a token names, of which the first that answers is asked."""

    def __init__(self, token: Token) -> None:
        self.token = token
        self._context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._context.check_hostname = False
        self._context.verify_mode = ssl.CERT_NONE

    def verify_cluster(self) -> dict[str, Any]:
        """Return what the cluster tells everybody. Raises UserError when it is another one than the token's."""
        told = self._request("GET", "/v1/authority", None)
        certificate = str(told.get("certificate", ""))
        try:
            known = fingerprint(certificate) == self.token.authority
        except ValueError:
            known = False
        if not known:
            raise UserError(
                f"the hosts at {', '.join(self.token.doors)} are of another cluster than this token",
                code="another_cluster",
                subject=self.token.cluster,
                hint=f"`ovenbird host add {self.token.host}` on a central host prints a new one",
            )
        self._context = ssl.create_default_context(cadata=certificate)
        return told

    def join(self, request: str, settings: Mapping[str, Any]) -> dict[str, Any]:
        """Have the cluster take this host in; return its certificate and the cluster's description."""
        own = {"host": self.token.host, "secret": self.token.secret}
        return self._request("POST", "/v1/join", {**own, "request": request, "settings": dict(settings)})

    def certificate(self, request: str) -> dict[str, Any]:
        """Have the cluster certify a host anew that is part of it; return what `issued` tells."""
        own = {"host": self.token.host, "secret": self.token.secret}
        return self._request("POST", "/v1/certificate", {**own, "request": request})

    def witness(self, address: str, authority: str, certificate: str = "") -> dict[str, Any]:
        """Offer the cluster a witness; return its request for a certificate, or, with that, that it is taken in."""
        own = {"host": self.token.host, "secret": self.token.secret, "address": address, "authority": authority}
        return self._request("POST", "/v1/witness", {**own, "certificate": certificate}, timeout_s=WITNESS_S)

    def _request(self, method: str, path: str, body: Any, *, timeout_s: float = RESPONSE_TIMEOUT_S) -> dict[str, Any]:
        return request_central(
            self.token.cluster, self.token.doors, self._context, method, path, body, timeout_s=timeout_s
        )


def request_central(
    cluster: str,
    doors: Sequence[str],
    context: ssl.SSLContext,
    method: str,
    path: str,
    body: Any,
    *,
    timeout_s: float = RESPONSE_TIMEOUT_S,
) -> dict[str, Any]:
    """Return the answer of the first central host that gives one. Raises the error that it tells, or Unavailable."""
    failures, refusals = [], []
    for address in doors:
        connection = http.client.HTTPSConnection(address, JOIN_PORT, timeout=timeout_s, context=context)
        try:
            connection.request(method, path, None if body is None else json.dumps(body))
            answer = json.loads(connection.getresponse().read())
        except (OSError, http.client.HTTPException, ValueError) as error:
            failures.append(f"{address}: {error}")
            continue
        finally:
            connection.close()
        if "error" not in answer:
            return dict(answer)
        told = from_json(answer["error"])
        if not isinstance(told, Unavailable) and told.code not in _TRY_NEXT_CODES:
            raise told
        failures.append(f"{address}: {told.message}")
        refusals += [told] if told.code in _TRY_NEXT_CODES else []
    if refusals and len(refusals) == len(doors):
        raise refusals[-1]
    raise Unavailable(
        f"no central host of {cluster} lets this host in",
        subject=cluster,
        evidence="; ".join(failures),
        hint=f"can this host reach them at TCP port {JOIN_PORT}? The same command may be repeated",
    )
