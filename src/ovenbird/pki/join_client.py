"""Client for a cluster's join endpoints, for a host that has a join token but no certificate.

The first request is sent without verifying the server. The CA certificate in the response is trusted only if it matches
the fingerprint in the token. All later requests verify the server against that CA.
"""

import http.client
import json
import ssl
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from ovenbird.model import lenient_json
from ovenbird.model.cluster import JOIN_PORT
from ovenbird.model.errors import OvenbirdError, Problem, Unavailable, UserError, from_json
from ovenbird.model.reports.connectivity import Peer
from ovenbird.model.versions import too_old_error
from ovenbird.pki.tokens import Token, pinned_certificates
from ovenbird.process.waiting import retry

MAX_CLOCK_SKEW_S = 60.0
"""Maximum clock difference to the cluster. Beyond it, the cluster's timestamps are meaningless to this host."""
RESPONSE_TIMEOUT_S = 40.0
WITNESS_S = 300.0
"""A central host may have to install Corosync's tools first."""
RESTART_S = 10.0
"""How long a request is repeated. Central hosts restart their agents, and so this endpoint, when another host joins."""
RETRY_S = 0.2
_TRY_NEXT_CODES = ("no_authority", "not_found", "another_cluster")
"""Errors of a host that has no CA key yet or has missed a CA rotation; another may succeed."""
_Check = Callable[[Mapping[str, Any]], None]


def clock_problem(time_s: float) -> Problem | None:
    """Return a problem if this host's clock is too far from the cluster's time, `time_s`."""
    ahead_s = time.time() - time_s
    if abs(ahead_s) <= MAX_CLOCK_SKEW_S:
        return None
    message = f"this host's clock is {abs(ahead_s):.0f} s {'ahead of' if ahead_s > 0 else 'behind'} the cluster's"
    return Problem(message=message, hint="synchronize it: run `timedatectl set-ntp true`, or install chrony")


class JoinClient:
    """Sends requests to the first responding central host named in a join token."""

    def __init__(self, token: Token) -> None:
        self.token = token
        self._context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._context.check_hostname = False
        self._context.verify_mode = ssl.CERT_NONE

    def verify_cluster(self) -> dict[str, Any]:
        """Return the cluster's public information. Raises UserError if no central host has the token's CA."""
        return self._request("GET", "/v1/authority", None, self._trust)

    def _trust(self, greeting: Mapping[str, Any]) -> None:
        certificate = pinned_certificates(str(greeting.get("certificate", "")), [self.token.authority])
        if not certificate:
            raise UserError(
                "the central hosts that respond do not have the CA that this token was issued for",
                code="another_cluster",
                subject=self.token.cluster,
                evidence=f"the token names {', '.join(self.token.doors)}",
                hint=f"run `ovenbird host add {self.token.host}` on a central host to get a new token",
            )
        if "has_tunnel_network" not in greeting:
            raise too_old_error(["the central hosts"])
        self._context = ssl.create_default_context(cadata=certificate)

    def cluster_uuid(self) -> str:
        """Return the UUID of the token's cluster, or "" if it has none yet."""
        self.verify_cluster()
        answer = self._request("POST", "/v1/membership", {"host": self.token.host, "is_leaving": True})
        return str(answer.get("cluster_uuid", ""))

    def peers(self) -> list[Peer]:
        """Return the chassis that this host's tunnels must reach."""
        return [peer for each in self._ask_peers().get("peers", ()) if (peer := lenient_json.from_json(Peer, each))]

    def kept_tunnel_address(self, address: str) -> str:
        """Return the tunnel address that this host keeps if it joins again with this address, or ""."""
        return str(self._ask_peers().get("tunnel_addresses", {}).get(address, ""))

    def _ask_peers(self) -> dict[str, Any]:
        return self._request("POST", "/v1/peers", {"host": self.token.host, "secret": self.token.secret})

    def join(self, request: str, settings: Mapping[str, Any]) -> dict[str, Any]:
        """Join the cluster. Return this host's certificate and the cluster configuration."""
        own = {"host": self.token.host, "secret": self.token.secret}
        return self._request("POST", "/v1/join", {**own, "request": request, "settings": dict(settings)})

    def certificate(self, request: str) -> dict[str, Any]:
        """Request a new certificate for a host that is already in the cluster."""
        own = {"host": self.token.host, "secret": self.token.secret}
        return self._request("POST", "/v1/certificate", {**own, "request": request})

    def witness(
        self, address: str, authority: str, clients: Mapping[str, str], certificate: str = ""
    ) -> dict[str, Any]:
        """Register a witness. The first call returns the cluster's signing request; the second delivers the result."""
        own = {"host": self.token.host, "secret": self.token.secret, "address": address, "authority": authority}
        return self._request_once(
            "POST", "/v1/witness", {**own, "clients": dict(clients), "certificate": certificate}, WITNESS_S
        )

    def _request(self, method: str, path: str, body: Any, check: _Check | None = None) -> dict[str, Any]:
        """Send a request that is safe to repeat, until a central host serves it or `RESTART_S` have passed."""
        return retry(
            lambda: self._request_once(method, path, body, RESPONSE_TIMEOUT_S, check), Unavailable, RESTART_S, RETRY_S
        )

    def _request_once(
        self, method: str, path: str, body: Any, timeout_s: float, check: _Check | None = None
    ) -> dict[str, Any]:
        return request_central(
            self.token.cluster, self.token.doors, self._context, method, path, body, timeout_s=timeout_s, check=check
        )


def read_response(payload: bytes) -> dict[str, Any]:
    """Return a central host's response. Raises the error that it contains, or ValueError if it is malformed."""
    try:
        answer = json.loads(payload)
    except RecursionError:
        raise ValueError("the response is nested too deeply") from None
    if not isinstance(answer, dict) or not isinstance(answer.get("error", {}), dict):
        raise ValueError("the response is not from an Ovenbird agent")
    if "error" in answer:
        raise from_json(answer["error"])
    return answer


def request_central(
    cluster: str,
    addresses: Sequence[str],
    context: ssl.SSLContext,
    method: str,
    path: str,
    body: Any,
    *,
    timeout_s: float = RESPONSE_TIMEOUT_S,
    check: _Check | None = None,
) -> dict[str, Any]:
    """Return the response of the first central host that gives one. Raises its error, or Unavailable.

    An error that `check` raises for a response counts as that host's.
    """
    failures, refusals = [], []
    for address in addresses:
        connection = http.client.HTTPSConnection(address, JOIN_PORT, timeout=timeout_s, context=context)
        try:
            connection.request(method, path, None if body is None else json.dumps(body))
            response = read_response(connection.getresponse().read())
            if check:
                check(response)
            return response
        except (OSError, http.client.HTTPException, ValueError) as error:
            failures.append(f"{address}: {error}")
        except OvenbirdError as error:
            if not isinstance(error, Unavailable) and error.code not in _TRY_NEXT_CODES:
                raise
            failures.append(f"{address}: {error.message}")
            refusals += [error] if error.code in _TRY_NEXT_CODES else []
        finally:
            connection.close()
    if refusals and len(refusals) == len(addresses):
        raise refusals[-1]
    reach = f"check that this host can reach them on TCP port {JOIN_PORT}, then run the command again"
    raise Unavailable(
        f"no central host of cluster {cluster} could serve the request",
        subject=cluster,
        evidence="; ".join(failures),
        hint="; or ".join(dict.fromkeys([*(one.hint for one in refusals if one.hint), reach])),
    )
