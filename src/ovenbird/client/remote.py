"""A central host as it is asked from another machine: over TLS, with a person's token, trusting one authority.

The token goes to nobody who has not shown a certificate of that authority for the address that was asked.
"""

from __future__ import annotations

import http.client
import ssl
from dataclasses import dataclass, field

from ovenbird.model.cluster import JOIN_PORT
from ovenbird.model.errors import Unavailable

CONNECT_TIMEOUT_S = 4.0
CONTEXT_HEADER = "Ovenbird-Context"
"""Header of answers to people: another one than last time says that `GET /v1/context` has changed."""
CUT_OFF_HEADER = "Ovenbird-Cut-Off"
"""Header of a page's answer from a central host that reaches no majority: another one may know more."""
_EXPIRED, _NOT_YET_VALID, _HOSTNAME_MISMATCH, _ADDRESS_MISMATCH = 10, 9, 62, 64
"""Why OpenSSL does not believe a certificate (openssl-verification-options(1), X509_V_ERR_...)."""


@dataclass(frozen=True, slots=True)
class RemoteServer:
    """One central host."""

    address: str
    trusted: str = field(default="", repr=False, compare=False)
    """Certificates of the authorities that count; "" is nobody's: then no token is told."""
    token: str = field(default="", repr=False, compare=False)
    relogin_hint: str = field(default="", compare=False)
    """What to do when the cluster has got another authority."""

    def __str__(self) -> str:
        return self.address

    @property
    def headers(self) -> dict[str, str]:
        """What each request says."""
        return {"Authorization": f"Bearer {self.token}"} if self.token and self.trusted else {}

    def connection(self, timeout_s: float) -> http.client.HTTPSConnection:
        """Return a connection that is not open yet; opening it may raise Unavailable."""
        if self.trusted:
            context = ssl.create_default_context(cadata=self.trusted)
        else:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        return _Connection(self, timeout_s, context)


class _Connection(http.client.HTTPSConnection):
    def __init__(self, server: RemoteServer, timeout_s: float, context: ssl.SSLContext) -> None:
        super().__init__(server.address, JOIN_PORT, timeout=min(CONNECT_TIMEOUT_S, timeout_s), context=context)
        self._server = server
        self._response_timeout_s = timeout_s

    def connect(self) -> None:
        """Connect, and see that it is a host of the cluster."""
        try:
            super().connect()
        except ssl.SSLCertVerificationError as error:
            raise _verification_error(self._server, error) from None
        self.sock.settimeout(self._response_timeout_s)


def _verification_error(server: RemoteServer, error: ssl.SSLCertVerificationError) -> Unavailable:
    """Return what it means, and what to do about it."""
    match error.verify_code:
        case code if code == _EXPIRED:
            message, hint = "its certificate has ended", "`ovenbird cert list` there; or is this machine's clock wrong?"
        case code if code == _NOT_YET_VALID:
            message, hint = "by this machine's clock, its certificate does not count yet", "set the clock"
        case code if code in (_HOSTNAME_MISMATCH, _ADDRESS_MISMATCH):
            message, hint = "its certificate is that of another host", server.relogin_hint
        case _:
            message = "its certificate is not of the authority that this context trusts"
            hint = f"if the authority was replaced (`ovenbird cert rotate-ca`), {server.relogin_hint}; if not, trust nobody there"
    return Unavailable(message, code="not_believed", subject=server.address, evidence=error.verify_message, hint=hint)
