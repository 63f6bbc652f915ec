"""The connection over which hosts copy conntrack entries: a greeting with the version, then JSON lines over mutual TLS.

The active gateway sends rounds. A round has any number of `Update` messages and ends with a `Round`, which the standby
answers with a `Result` once its switch has the entries. A new connection starts from empty sets.

The destination of a live migration sends a `Round` with one port, and gets all its lines and then a `Result`.

A standby that prepares a takeover opens a connection of its own, sends a `FlowRequest`, and gets a `FlowCopy` for
each port.
"""

import asyncio
import json
import ssl
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from ovenbird.model.cluster import REPLICATION_PORT, Cluster, Host
from ovenbird.model.lenient_json import from_json, to_json
from ovenbird.model.untrusted_json import read_object
from ovenbird.ovsdb import Tls
from ovenbird.ovsdb.remotes import load_pair
from ovenbird.plan.replication.entries import MAX_LINE

GREETING = b"ovenbird-connections 1\n"
HANDSHAKE_S = 2.0
LINES_PER_UPDATE = 250
MAX_MESSAGE_BYTES = 4 * 1024 * 1024
BROKEN = (OSError, EOFError, ValueError)
"""The errors of a connection, including timeouts, TLS errors and invalid messages."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Update:
    """Lines that a port has gained or lost."""

    port: str
    add: tuple[str, ...] = ()
    remove: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Round:
    """Ends a round. The standby forgets the ports that it does not name, and leaves their entries in its table."""

    ports: tuple[str, ...]
    moving: tuple[str, ...] = ()
    """The ports that are about to move to the standby."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Result:
    """The standby's answer to a round."""

    replicated: Mapping[str, int]
    problems: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class FlowRequest:
    """Asks for the flows that gateway ports have only on their active gateway."""

    version: str
    """That of the standby's ovn-controller."""
    digests: Mapping[str, str]
    """Port -> how the standby sees it in SB."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FlowCopy:
    """The flows of one port, as OpenFlow 1.5 describes them, in Base64. It has none if the standby should ask again."""

    port: str
    flows: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()
    meters: Mapping[str, str] = field(default_factory=dict)
    """Number -> name."""
    problem: str = ""
    """Why the port's flows cannot be copied."""


Message = Update | Round | Result | FlowRequest | FlowCopy
_KINDS: dict[str, type[Message]] = {
    kind.__name__.lower(): kind for kind in (Update, Round, Result, FlowRequest, FlowCopy)
}


def encode(message: Message) -> bytes:
    """Return a message as it is sent."""
    return json.dumps({type(message).__name__.lower(): to_json(message)}).encode() + b"\n"


def decode(data: bytes) -> Message:
    """Parse a message. Raises ValueError."""
    for kind, fields in read_object(data.decode()).items():
        message = from_json(_KINDS[kind], fields) if kind in _KINDS else None
        if isinstance(message, Update) and any(len(line) > MAX_LINE for line in message.add):
            break
        if message is not None:
            return message
    raise ValueError("invalid message")


@dataclass(frozen=True, slots=True)
class Channel:
    """An authenticated connection. Every call may raise one of `BROKEN`."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter

    async def send(self, message: Message) -> None:
        """Send a message, and wait while the peer is not reading."""
        self.writer.write(encode(message))
        await self.writer.drain()

    async def receive(self) -> Message:
        """Return the next message."""
        if not (data := await self.reader.readline()):
            raise EOFError("the connection was closed")
        return decode(data)

    def close(self) -> None:
        """Close the connection without waiting for the peer."""
        self.writer.transport.abort()

    async def accept(self, cluster: Cluster, tls: Tls, peer: Host) -> None:
        """Greet a peer that has connected, and authenticate it."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.verify_mode = ssl.CERT_REQUIRED
        load_pair(context, tls.certificate, tls.private_key)
        context.load_verify_locations(tls.ca_certificate)
        self.writer.write(GREETING)
        await self.writer.start_tls(context, ssl_handshake_timeout=HANDSHAKE_S)
        self.require_identity(cluster, peer)

    def require_identity(self, cluster: Cluster, peer: Host) -> None:
        """Require the peer's host certificate. Those of chassis and clients have an organizational unit.

        With a cluster file, certificates may have any name, and only the address identifies the peer.
        """
        certificate: Any = self.writer.get_extra_info("peercert")
        subject = dict(pair for name in certificate["subject"] for pair in name)
        if cluster.declared and (subject.get("commonName") != peer.name or "organizationalUnitName" in subject):
            raise ValueError(f"the certificate is not the host certificate of {peer.name}")


async def connect(cluster: Cluster, tls: Tls, own: Host, peer: Host, port: int = REPLICATION_PORT) -> Channel:
    """Connect to another host and authenticate it. Raises one of `BROKEN`."""
    async with asyncio.timeout(HANDSHAKE_S):
        address, role = (own.address, 0), "a gateway" if port == REPLICATION_PORT else "a host"
        streams = asyncio.open_connection(peer.address, port, local_addr=address, limit=MAX_MESSAGE_BYTES)
        channel = Channel(*await streams)
        try:
            if (greeting := await channel.reader.readline()) != GREETING:
                raise ValueError("it uses another protocol" if greeting else f"it does not know {own.name} as {role}")
            await channel.writer.start_tls(tls.context())
            channel.require_identity(cluster, peer)
        except BaseException:
            channel.close()
            raise
    return channel
