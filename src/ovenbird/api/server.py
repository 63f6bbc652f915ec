"""Serves the HTTP API on a unix socket until cancelled.

Who may open the socket may change the network: mode 0660, owned by root. uvicorn takes no signals here: the agent has
them. Starlette and uvicorn (0.3 s of imports) are loaded in a thread, so that nothing else of the agent waits for them.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import importlib
import os
import socket
import ssl
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ovenbird.model.cluster import JOIN_PORT, KEY_FILES, Host
from ovenbird.model.errors import Refused
from ovenbird.model.layout import Layout
from ovenbird.ovsdb.remotes import load_pair

if TYPE_CHECKING:
    from ovenbird.api.calls import Call
    from ovenbird.api.monitors import Monitors
    from ovenbird.controller.service import ControllerService

SOCKET_MODE = 0o660
BACKLOG = 128
SHUTDOWN_S = 3


async def load_calls(service: ControllerService, layout: Layout) -> Sequence[Call]:
    """Return what `serve` and `serve_door` answer; `layout` says where this host's control sockets are."""
    monitors = await load_monitors(service, layout)
    module = await asyncio.to_thread(importlib.import_module, "ovenbird.api.app")
    calls: Sequence[Call] = module.calls_of(service, monitors)
    return calls


async def load_monitors(service: ControllerService, layout: Layout) -> Monitors:
    """Return what tells how it is."""
    module = await asyncio.to_thread(importlib.import_module, "ovenbird.api.monitors")
    monitors: Monitors = module.Monitors(service, sys.modules["ovenbird.api.status"].StatusReporter(service, layout))
    return monitors


async def serve(
    service: ControllerService, *, socket_path: Path, layout: Layout | None = None, calls: Sequence[Call] = ()
) -> None:
    """Serve until cancelled; the socket file is removed at the end.

    A socket file that nobody listens on is replaced. Raises Refused when somebody listens on it. Without `calls` it
    has its own, for `layout`.
    """
    calls = calls or await load_calls(service, layout or Layout())
    app_module = await asyncio.to_thread(importlib.import_module, "ovenbird.api.app")
    uvicorn = await asyncio.to_thread(importlib.import_module, "uvicorn")
    connections = await asyncio.to_thread(importlib.import_module, "ovenbird.api.connections")
    app = app_module.make_app(calls)
    listener = listen(socket_path)
    try:
        await _run(uvicorn, app, listener, http=connections.Connection)
    finally:
        listener.close()
        remove(socket_path)


async def serve_network(service: ControllerService, host: Host, layout: Layout, calls: Sequence[Call]) -> None:
    """Serve people and monitors elsewhere, and hosts that join or leave, over TLS at this host's address.

    It ends when it is cancelled.
    """
    cluster = service.cluster
    if not cluster.tls:
        return
    outside = await asyncio.to_thread(importlib.import_module, "ovenbird.api.outside")
    app = outside.outside_app(service, calls, layout.monitor_token)
    if cluster.declared:
        door = await asyncio.to_thread(importlib.import_module, "ovenbird.api.hosts.join_endpoint")
        await door.declare_own(service)
        hosts = (await asyncio.to_thread(importlib.import_module, "ovenbird.api.hosts.hosts")).Hosts(service, layout)
        app = door.make_door(service, lambda name, force: hosts.remove(name, dry_run=False, force=force), app.routes)
    await serve_tls(app, host.address, Path(cluster.tls))


async def serve_tls(app: Any, address: str, keys: Path) -> None:
    """Serve with a host's keys at `DOOR_PORT` until cancelled. Clients may show a certificate of its authority.

    The keys are read again for each connection: they are replaced while this goes on.
    """
    uvicorn = await asyncio.to_thread(importlib.import_module, "uvicorn")
    connections = await asyncio.to_thread(importlib.import_module, "ovenbird.api.connections")
    with socket.create_server((address, JOIN_PORT), family=_family(address), backlog=BACKLOG) as listener:
        await _run(uvicorn, app, listener, tls=server_context(keys), http=connections.Connection)


def server_context(keys: Path) -> ssl.SSLContext:
    """Return a context that shows a host's certificate, read again for each connection. Raises OSError."""
    trusted, certificate, key = (keys / name for name in KEY_FILES)

    def present() -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        load_pair(context, certificate, key)
        context.load_verify_locations(trusted)
        context.verify_mode = ssl.CERT_OPTIONAL
        return context

    def renew(connection: ssl.SSLObject, _name: str | None, _context: ssl.SSLContext) -> None:
        connection.context = present()

    first = present()
    first.sni_callback = renew  # called for each connection, whether it names a server or not
    return first


def _family(address: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in address else socket.AF_INET


async def _run(
    uvicorn: Any, app: Any, listener: socket.socket, *, tls: ssl.SSLContext | None = None, **options: Any
) -> None:
    """Run uvicorn; on cancellation let it finish what it is answering, for a bounded time."""
    config = uvicorn.Config(
        app,
        log_config=None,
        access_log=False,
        proxy_headers=False,  # nobody says for another from where they come
        lifespan="off",
        ws="none",
        timeout_graceful_shutdown=SHUTDOWN_S,
        **options,
    )
    config.load()
    config.ssl = tls
    server = uvicorn.Server(config)
    server.capture_signals = _no_signals
    running = asyncio.create_task(server.serve(sockets=[listener]), name="api-server")
    try:
        await asyncio.shield(running)
    finally:
        server.should_exit = True
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(running, SHUTDOWN_S + 2)


@contextlib.contextmanager
def _no_signals() -> Iterator[None]:
    yield


def listen(path: Path) -> socket.socket:
    """Return a listening unix socket at a path, with the right mode from its first moment on."""
    path.parent.mkdir(parents=True, exist_ok=True)
    if _is_served(path):
        raise Refused(f"another process serves {path}", code="socket_in_use", hint="is another agent running?")
    # Bound under another name first: there is no moment without a socket, nor one with a wrong mode.
    early = path.with_name(f".{path.name}.{os.getpid()}")
    early.unlink(missing_ok=True)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        listener.bind(str(early))
        early.chmod(SOCKET_MODE)
        listener.listen(BACKLOG)
        early.rename(path)
    except OSError:
        listener.close()
        early.unlink(missing_ok=True)
        raise
    return listener


def remove(path: Path) -> None:
    """Remove our socket file."""
    path.unlink(missing_ok=True)


def _is_served(path: Path) -> bool:
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        probe.settimeout(1.0)
        try:
            probe.connect(str(path))
        except OSError as error:
            return error.errno not in (errno.ECONNREFUSED, errno.ENOENT)
        return True
