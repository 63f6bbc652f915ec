"""Serves the HTTP API on a Unix socket and over TLS.

Anyone who can open the socket can change the network, so it is owned by root with mode 0660. The agent handles signals,
not uvicorn. Starlette and uvicorn take 0.3 s to import and are loaded in a thread, so they do not block the agent.
"""

import asyncio
import contextlib
import errno
import importlib
import os
import socket
import ssl
import sys
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ovenbird.model.cluster import JOIN_PORT, KEY_FILES, Host
from ovenbird.model.errors import Refused
from ovenbird.model.layout import Layout
from ovenbird.ovsdb.remotes import load_pair
from ovenbird.process.web_import import import_web_module

if TYPE_CHECKING:
    from ovenbird.api.http.calls import Call
    from ovenbird.api.monitoring.monitors import Monitors
    from ovenbird.controller.service import ControllerService
    from ovenbird.host.workloads.containers.connector import Connector
    from ovenbird.host.workloads.inspection.counters import Interfaces

SOCKET_MODE = 0o660
BACKLOG = 128
SHUTDOWN_S = 3
DATABASE_WAIT_S = 5.0
"""Clients are better served by another host until this one has read the database, but monitoring must see why not."""


async def load_calls(service: ControllerService, layout: Layout, interfaces: Interfaces = dict) -> Sequence[Call]:
    """Return the endpoints for `serve` and `serve_network`. `layout` locates this host's control sockets."""
    monitors = await load_monitors(service, layout, interfaces)
    module = await asyncio.to_thread(importlib.import_module, "ovenbird.api.app")
    calls: Sequence[Call] = module.calls_of(service, monitors)
    return calls


async def load_monitors(service: ControllerService, layout: Layout, interfaces: Interfaces = dict) -> Monitors:
    """Return the handlers of the monitoring endpoints."""
    module = await import_web_module("ovenbird.api.monitoring.monitors")
    monitors: Monitors = module.Monitors(
        service, sys.modules["ovenbird.api.status.status"].StatusReporter(service, layout), interfaces
    )
    return monitors


async def serve(
    service: ControllerService, *, socket_path: Path, layout: Layout | None = None, calls: Sequence[Call] = ()
) -> None:
    """Serve on a Unix socket until canceled, then remove the socket file.

    A stale socket file is replaced. Raises Refused if another process listens on it. Without `calls`, the endpoints are
    built for `layout`.
    """
    calls = calls or await load_calls(service, layout or Layout())
    app_module = await asyncio.to_thread(importlib.import_module, "ovenbird.api.app")
    uvicorn = await asyncio.to_thread(importlib.import_module, "uvicorn")
    connections = await asyncio.to_thread(importlib.import_module, "ovenbird.api.http.connections")
    app = app_module.make_app(calls)
    listener = listen(socket_path)
    try:
        await _run(uvicorn, app, listener, http=connections.Connection)
    finally:
        listener.close()
        remove(socket_path)


async def serve_containers(connector: Connector, layout: Layout) -> None:
    """Serve the containers' socket until canceled. The web modules are loaded only when the first client connects."""
    with listen(layout.containers_socket) as listener:
        loop, has_client = asyncio.get_running_loop(), asyncio.Event()
        try:
            loop.add_reader(listener, has_client.set)
            await has_client.wait()
            loop.remove_reader(listener)
            module = await import_web_module("ovenbird.api.containers.app")
            uvicorn = await asyncio.to_thread(importlib.import_module, "uvicorn")
            await _run(uvicorn, module.containers_app(connector, layout), listener)
        finally:
            if not has_client.is_set():
                loop.remove_reader(listener)
            remove(layout.containers_socket)


async def serve_network(service: ControllerService, host: Host, layout: Layout, calls: Sequence[Call]) -> None:
    """Serve over TLS on this host's address until canceled.

    The clients are remote users, monitoring systems, and hosts that join or leave.
    """
    cluster = service.cluster
    if not cluster.tls:
        return
    remote_app = await asyncio.to_thread(importlib.import_module, "ovenbird.api.remote_app")
    app = remote_app.make_remote_app(service, calls, layout.monitor_token)
    async with asyncio.TaskGroup() as group:
        if cluster.declared:
            join_endpoint = await asyncio.to_thread(importlib.import_module, "ovenbird.api.hosts.join")
            declaring = group.create_task(join_endpoint.declare_initial_config(service))
            hosts = await asyncio.to_thread(importlib.import_module, "ovenbird.api.hosts.hosts")
            app = join_endpoint.make_join_app(service, partial(hosts.leave, service, layout), app.routes)
            await asyncio.wait((declaring,), timeout=DATABASE_WAIT_S)
        await serve_tls(app, host.address, Path(cluster.tls))


async def serve_tls(app: Any, address: str, keys: Path) -> None:
    """Serve on the API port with a host's keys until canceled. Clients may present a certificate from its CA.

    The keys are reloaded for each connection, because they are renewed while the server runs.
    """
    uvicorn = await asyncio.to_thread(importlib.import_module, "uvicorn")
    connections = await asyncio.to_thread(importlib.import_module, "ovenbird.api.http.connections")
    with socket.create_server((address, JOIN_PORT), family=_family(address), backlog=BACKLOG) as listener:
        await _run(uvicorn, app, listener, tls=server_context(keys), http=connections.Connection)


def server_context(keys: Path) -> ssl.SSLContext:
    """Return a TLS context that reloads the host's certificate for each connection. Raises OSError."""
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
    first.sni_callback = renew  # called for every connection, with or without SNI
    return first


def _family(address: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in address else socket.AF_INET


async def _run(
    uvicorn: Any, app: Any, listener: socket.socket, *, tls: ssl.SSLContext | None = None, **options: Any
) -> None:
    """Run uvicorn. On cancellation, give requests in progress a limited time to finish."""
    config = uvicorn.Config(
        app,
        log_config=None,
        access_log=False,
        proxy_headers=False,  # never trust X-Forwarded-For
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
            async with asyncio.timeout(SHUTDOWN_S + 2):
                await running


@contextlib.contextmanager
def _no_signals() -> Iterator[None]:
    yield


def listen(path: Path) -> socket.socket:
    """Return a listening Unix socket that has the right mode from the moment it appears at the path."""
    path.parent.mkdir(parents=True, exist_ok=True)
    if _is_served(path):
        raise Refused(
            f"another process is listening on {path}",
            code="socket_in_use",
            hint="check whether another agent is running",
        )
    # Bind under a temporary name and rename, so the socket is never missing and never has the wrong mode.
    # The name is no longer than "api.sock", because the length of a socket's path is limited.
    early = path.with_name(f".{os.getpid()}")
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
    """Remove the socket file."""
    path.unlink(missing_ok=True)


def _is_served(path: Path) -> bool:
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        probe.settimeout(1.0)
        try:
            probe.connect(str(path))
        except OSError as error:
            return error.errno not in (errno.ECONNREFUSED, errno.ENOENT)
        return True
