"""Connections to a remote central host: over TLS, with a login token, trusting only the cluster's CA.

The token is sent only to a server whose certificate that CA issued for the requested address.
"""

import http.client
import ssl
from dataclasses import dataclass, field

from ovenbird.model.cluster import JOIN_PORT
from ovenbird.model.errors import Unavailable

CONNECT_TIMEOUT_S = 4.0
CONTEXT_HEADER = "Ovenbird-Context"
"""Response header for remote users. A new value means that `GET /v1/context` has changed."""
CUT_OFF_HEADER = "Ovenbird-Cut-Off"
"""Header on web UI responses from a central host that cannot reach a quorum: another host may know more."""
_EXPIRED, _NOT_YET_VALID, _HOSTNAME_MISMATCH, _ADDRESS_MISMATCH = 10, 9, 62, 64
"""OpenSSL's verification error codes (X509_V_ERR_*; see openssl-verification-options(1))."""


@dataclass(frozen=True, slots=True)
class RemoteServer:
    """A central host that is reached over the network."""

    address: str
    trusted: str = field(default="", repr=False, compare=False)
    """The trusted CA certificates. If empty, the server is not verified and the token is not sent."""
    token: str = field(default="", repr=False, compare=False)
    relogin_hint: str = field(default="", compare=False)
    """Hint for when the cluster's CA has been replaced."""

    def __str__(self) -> str:
        return self.address

    @property
    def headers(self) -> dict[str, str]:
        """The headers to send with each request."""
        return {"Authorization": f"Bearer {self.token}"} if self.token and self.trusted else {}

    def connection(self, timeout_s: float) -> http.client.HTTPSConnection:
        """Return an unopened connection. Opening it may raise Unavailable."""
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
        """Connect, and verify that the server is a host of the cluster."""
        try:
            super().connect()
        except ssl.SSLCertVerificationError as error:
            raise _verification_error(self._server, error) from None
        self.sock.settimeout(self._response_timeout_s)


def _verification_error(server: RemoteServer, error: ssl.SSLCertVerificationError) -> Unavailable:
    """Return an error that explains a failed certificate verification."""
    match error.verify_code:
        case code if code == _EXPIRED:
            message, hint = (
                "its certificate has expired",
                "run `ovenbird cert list` on that host, and check this machine's clock",
            )
        case code if code == _NOT_YET_VALID:
            message, hint = "its certificate is not yet valid according to this machine's clock", "correct the clock"
        case code if code in (_HOSTNAME_MISMATCH, _ADDRESS_MISMATCH):
            message, hint = "its certificate was issued for another host", server.relogin_hint
        case _:
            message = "its certificate was not issued by the CA that this context trusts"
            hint = (
                f"if the CA was rotated (`ovenbird cert rotate-ca`), {server.relogin_hint}; otherwise do not "
                "trust this server"
            )
    return Unavailable(message, code="not_believed", subject=server.address, evidence=error.verify_message, hint=hint)
