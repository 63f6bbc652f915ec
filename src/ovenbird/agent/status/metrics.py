"""Serves metrics on a host that is not central. Modules are loaded and the port is opened only on demand."""

import asyncio
import importlib
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING

from ovenbird.api.server import listen, remove, serve_tls, server_context
from ovenbird.host.workloads.inspection.counters import Interfaces, port_counters
from ovenbird.model.cluster import JOIN_PORT, Cluster, Database, Host
from ovenbird.model.layout import Layout
from ovenbird.model.reports.facts import HostFacts
from ovenbird.ovsdb import Client
from ovenbird.process.web_import import import_web_module

if TYPE_CHECKING:
    from ovenbird.api.monitoring.metrics import ChassisCollector

TOKEN_POLL_S = 2.0
DISCONNECTED_S = 8.0


class MetricsServer:
    """The agent's two metrics tasks: one for the TLS port and one for the local socket."""

    def __init__(
        self,
        cluster: Cluster,
        host: Host,
        layout: Layout,
        client: Client,
        facts: Callable[[], HostFacts],
        interfaces: Interfaces = dict,
    ) -> None:
        self._interfaces = interfaces
        self._cluster = cluster
        self._host = host
        self._layout = layout
        self._client = client
        self._facts = facts

    async def run_port(self) -> None:
        """Serve over TLS once this host has the monitoring token."""
        connected_s = time.monotonic()
        while not self._layout.monitor_token.exists():
            if self._client.connected:
                connected_s = time.monotonic()
            elif time.monotonic() - connected_s > DISCONNECTED_S:
                await self._serve_handshakes()
            await asyncio.sleep(TOKEN_POLL_S)
        module = await import_web_module("ovenbird.api.monitoring.chassis")
        app = module.chassis_app(self._collector, self._layout.monitor_token)
        await serve_tls(app, self._host.address, Path(self._cluster.tls))

    async def _serve_handshakes(self) -> None:
        """While the databases are unreachable, complete TLS handshakes and nothing else.

        This lets a central host check whether this host's certificate is the cause.
        """
        try:
            context = server_context(Path(self._cluster.tls))
            server = await asyncio.start_server(_close, self._host.address, JOIN_PORT, ssl=context)
        except OSError:  # unusable keys are logged by the task that renews them
            return
        async with server:
            while not (self._client.connected or self._layout.monitor_token.exists()):
                await asyncio.sleep(TOKEN_POLL_S)

    async def run_socket(self) -> None:
        """Write the metrics to every client of the local socket, for `ovenbird metrics`."""
        path = self._layout.metrics_socket
        server = await asyncio.start_unix_server(self._write, sock=listen(path))
        try:
            await server.serve_forever()
        finally:
            remove(path)

    async def _write(self, _reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer):
            metrics = await asyncio.to_thread(importlib.import_module, "ovenbird.api.monitoring.metrics")
            writer.write(metrics.render_metrics(self._collector()))

    def _collector(self) -> ChassisCollector:
        from ovenbird.api.monitoring.local_stats import read_expiry_s  # noqa: PLC0415
        from ovenbird.api.monitoring.metrics import ChassisCollector  # noqa: PLC0415 - both were loaded in a thread

        facts = self._facts()
        return ChassisCollector(
            cluster=self._cluster.name,
            name=self._host.name,
            facts=facts,
            reached={Database.OVENBIRD.short: self._client.connected, Database.SB.short: facts.is_connected},
            expiry_s=read_expiry_s(self._cluster),
            traffic=port_counters(self._interfaces()),
        )


def _close(_reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    writer.transport.abort()
