"""Tokens and connections of remote users."""

import contextlib
import socket
import ssl
from collections.abc import Iterator
from http.client import HTTPSConnection

from tests.interfaces.central import Central
from tests.interfaces.command import ovenbird

from ovenbird.api.app import calls_of
from ovenbird.api.http.calls import Call
from ovenbird.api.monitoring.monitors import Monitors
from ovenbird.api.status.status import StatusReporter
from ovenbird.controller.service import ControllerService
from ovenbird.model.cluster import JOIN_PORT, KEY_FILES


def answers(address: str) -> bool:
    with contextlib.suppress(ConnectionRefusedError), socket.create_connection((address, JOIN_PORT), timeout=10):
        return True
    return False


def token(tier: Central, name: str, role: str, *more: str) -> str:
    printed = ovenbird("access", "add", name, "--role", role, *more, server=tier.socket())
    assert printed.status == 0, printed
    program, verb, word = printed.out.split()
    assert (program, verb) == ("ovenbird", "login")
    return word


@contextlib.contextmanager
def connected(tier: Central) -> Iterator[HTTPSConnection]:
    """Connect to the central host over TLS."""
    context = ssl.create_default_context(cafile=tier.directory / "keys" / KEY_FILES[0])
    address = tier.cluster.hosts[0].address
    with contextlib.closing(HTTPSConnection(address, JOIN_PORT, timeout=60, context=context)) as connection:
        yield connection


def asked(connection: HTTPSConnection, method: str, path: str, shown: str = "") -> int:
    """Send a request with a token, and return the status."""
    connection.request(method, path, headers={"Authorization": f"Bearer {shown}"} if shown else {})
    response = connection.getresponse()
    response.read()
    return response.status


def every_call(tier: Central) -> list[Call]:
    service = ControllerService(tier.cluster, "c1")
    return calls_of(service, Monitors(service, StatusReporter(service, tier.layout("c1"))))
