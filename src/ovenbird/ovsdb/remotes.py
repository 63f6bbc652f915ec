"""Parses and connects to `tcp:`, `ssl:` and `unix:` remotes in the syntax of ovsdb(7).

Every connection reads its TLS files. So rotated certificates take effect with the next connection, and two clients in
one process can have different identities. This module knows nothing about the protocol.
"""

import asyncio
import os
import socket
import ssl
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path

from ovenbird.ovsdb.errors import OvsdbError

READ_BYTES = 128 * 1024
"""Maximum bytes read and decoded at a time, which blocks the event loop for about 5 ms."""
FIRST_ATTEMPT_S, LAST_ATTEMPT_S = 0.3, 2.4
"""Timeouts of the attempts to connect. Each is twice the previous one."""
UNACKNOWLEDGED_MS = 4000
"""The kernel of a slow server acknowledges the data of a connection in its queue. If the queue was full, it does not,
and retransmissions with their exponential backoff would take far longer than a new connection.
"""


class RemoteError(OvsdbError):
    """The remote has invalid syntax, or needs TLS settings that are missing."""


@dataclass(frozen=True, slots=True)
class Tls:
    """Credentials and trusted CA for `ssl:` remotes. The files are read again for each connection."""

    private_key: Path
    certificate: Path
    ca_certificate: Path
    check_hostname: bool = False
    """Whether the server's certificate must also contain the host name or address that we connect to (SAN).

    Off by default, as in the OVS tools, because ovs-pki certificates have no host name. The chain is always verified.
    """

    def context(self) -> ssl.SSLContext:
        """Build a context from the files. Raises OSError or ssl.SSLError if one is missing or invalid."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.check_hostname = self.check_hostname
        context.verify_mode = ssl.CERT_REQUIRED
        load_pair(context, self.certificate, self.private_key)
        context.load_verify_locations(self.ca_certificate)
        return context


def load_pair(context: ssl.SSLContext, certificate: Path, private_key: Path) -> None:
    """Load a certificate and its key, and retry once if the pair was replaced between the two reads."""
    try:
        context.load_cert_chain(certificate, private_key)
    except ssl.SSLError as error:
        if error.reason != "KEY_VALUES_MISMATCH":
            raise
        context.load_cert_chain(certificate, private_key)


@dataclass(frozen=True, slots=True)
class Remote:
    """One parsed remote."""

    text: str
    kind: str
    """tcp, ssl or unix."""
    host: str = ""
    port: int = 0
    path: str = ""


def parse_remote(text: str) -> Remote:
    """Parse `tcp:HOST:PORT`, `ssl:HOST:PORT` (IPv6 in brackets) or `unix:PATH`. Raises RemoteError."""
    kind, _, rest = text.partition(":")
    if kind == "unix" and rest:
        return Remote(text, kind, path=rest)
    host, _, port = rest.rpartition(":")
    bracketed = host.startswith("[") and host.endswith("]")
    is_port = port.isdecimal() and len(port) <= 5 and int(port) <= 0xFFFF
    if kind not in {"tcp", "ssl"} or not host or not is_port or (":" in host and not bracketed):
        raise RemoteError(f"invalid remote {text!r}: expected tcp:HOST:PORT, ssl:HOST:PORT or unix:PATH")
    return Remote(text, kind, host=host[1:-1] if bracketed else host, port=int(port))


def describe(error: OSError) -> str:
    """Return a plain description of a connection error, such as "connection refused"."""
    if isinstance(error, ssl.SSLError):  # its errno is OpenSSL's, not the system's
        return f"TLS: {getattr(error, 'reason', None) or error}"
    if isinstance(error, socket.gaierror):
        return f"cannot resolve the host name: {error.strerror}"
    text = os.strerror(error.errno).lower() if error.errno else str(error)
    return f"{text}: {error.filename}" if error.filename else text


async def open_streams(
    remote: Remote, tls: Tls | None, *, is_urgent: bool = True
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Connect. Raises OSError (ssl.SSLError is one) or RemoteError; the caller sets the deadline."""
    first_s = FIRST_ATTEMPT_S if is_urgent else LAST_ATTEMPT_S
    if remote.kind == "unix":
        return await asyncio.open_unix_connection(remote.path, limit=READ_BYTES)
    if remote.kind == "tcp":
        return await asyncio.open_connection(sock=await _connected(remote, first_s), limit=READ_BYTES)
    if tls is None:
        raise RemoteError(f"{remote.text} needs a private key, a certificate and a CA certificate")
    context = _context(tls, *(file.read_bytes() for file in (tls.certificate, tls.private_key, tls.ca_certificate)))
    sock = await _connected(remote, first_s)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 0 if is_urgent else UNACKNOWLEDGED_MS)
    streams = await asyncio.open_connection(sock=sock, limit=READ_BYTES, ssl=context, server_hostname=remote.host)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 0)
    return streams


@lru_cache(maxsize=4)
def _context(tls: Tls, *_contents: bytes) -> ssl.SSLContext:
    """Return the context for files with these contents. Building one costs as much as a handshake."""
    return tls.context()


async def _connected(remote: Remote, timeout_s: float) -> socket.socket:
    """Connect to a server whose address may be moving to another host.

    The kernel retransmits an unanswered SYN only after 1 s, 3 s and 7 s, whereas a new attempt sends one immediately.
    """
    while True:
        try:
            async with asyncio.timeout(timeout_s):
                return await _connect(remote)
        except TimeoutError:
            timeout_s = min(2 * timeout_s, LAST_ATTEMPT_S)


async def _connect(remote: Remote) -> socket.socket:
    loop, refused = asyncio.get_running_loop(), OSError("the host name has no address")
    try:  # an IP address needs no thread
        addresses = socket.getaddrinfo(remote.host, remote.port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
    except socket.gaierror:
        addresses = await loop.getaddrinfo(remote.host, remote.port, type=socket.SOCK_STREAM)
    for family, kind, protocol, _, address in addresses:
        found = socket.socket(family, kind, protocol)
        found.setblocking(False)
        try:
            await loop.sock_connect(found, address)
        except OSError as error:
            found.close()
            refused = error
        except BaseException:
            found.close()
            raise
        else:
            return found
    raise refused
