"""Central hosts on loopback for CLI and API tests: real databases, and the real API over a real controller.

Each "host" has its own loopback address, so the standard ports can be used without conflicts. The database servers are
child processes. The APIs run in a thread with its own event loop, so that tests can run the CLI.
"""

import asyncio
import contextlib
import random
import re
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

from tests.waiting import eventually_sync

from ovenbird.api.server import load_calls, serve, serve_network
from ovenbird.central.databases.probes import probe_member
from ovenbird.controller.service import ControllerService
from ovenbird.model.cluster import Cluster, Database, Host, Role
from ovenbird.model.layout import Layout
from ovenbird.operations.procedures import run_operations

SCHEMAS = {
    Database.NB: Path("/usr/share/ovn/ovn-nb.ovsschema"),
    Database.SB: Path("/usr/share/ovn/ovn-sb.ovsschema"),
    Database.OVENBIRD: Path(__file__).parents[2] / "src/ovenbird/ovenbird.ovsschema",
}
DEADLINE_S = 20.0


def describe(centrals: int, *, name: str = "test") -> Cluster:
    """Return a cluster configuration whose central hosts have random loopback addresses."""
    net = f"127.{random.randint(1, 250)}.{random.randint(1, 250)}"
    hosts = [Host(name=f"c{n}", address=f"{net}.{n}", roles=frozenset({Role.CENTRAL})) for n in range(1, centrals + 1)]
    hosts += [
        Host(
            name="g1",
            address=f"{net}.101",
            roles=frozenset({Role.GATEWAY}),
            uplinks={"ext": "eth1"},
        ),
        Host(name="n1", address=f"{net}.102", roles=frozenset({Role.COMPUTE})),
    ]
    return Cluster(name=name, hosts=tuple(hosts))


class Central:
    """The databases and APIs of a cluster, with one directory per host."""

    def __init__(self, directory: Path, cluster: Cluster) -> None:
        self.cluster = cluster
        self.directory = directory
        self.servers: dict[tuple[str, Database], subprocess.Popen[bytes]] = {}
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="apis")
        self._apis: dict[str, asyncio.Task[None]] = {}

    def layout(self, host: str) -> Layout:
        return Layout(self.directory / host)

    def socket(self, host: str = "c1") -> Path:
        return self.layout(host).api_socket

    @property
    def remotes(self) -> dict[Database, tuple[str, ...]]:
        return {database: self.cluster.remotes(database) for database in Database}

    def __enter__(self) -> Central:
        self._thread.start()
        try:
            for database in Database:
                self._create(database)
            for host in self.cluster.centrals:
                for database in Database:
                    self.start(host.name, database)
            for host in self.cluster.centrals:
                for database in Database:
                    self._wait_settled(host.name, database)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        try:
            for host in list(self._apis):
                self.stop_api(host)
        finally:  # otherwise, a later test fails because of the leftover processes
            for process in self.servers.values():
                process.kill()
                process.wait(DEADLINE_S)
            self._loop.call_soon_threadsafe(self._loop.stop)
            self._thread.join(DEADLINE_S)
            self._loop.close()

    def _create(self, database: Database) -> None:
        first, *others = self.cluster.centrals
        for host in self.cluster.centrals:
            layout = self.layout(host.name)
            layout.database_file(database).parent.mkdir(parents=True, exist_ok=True)
            layout.database_run(database).parent.mkdir(parents=True, exist_ok=True)
        here = f"tcp:{first.address}:{database.raft_port}"
        self._tool(first, database, "create-cluster", str(SCHEMAS[database]), here)
        for other in others:
            self._tool(
                other, database, "join-cluster", database.value, f"tcp:{other.address}:{database.raft_port}", here
            )

    def _tool(self, host: Host, database: Database, verb: str, *rest: str) -> None:
        file = str(self.layout(host.name).database_file(database))
        subprocess.run(["ovsdb-tool", verb, file, *rest], check=True, timeout=DEADLINE_S, capture_output=True)

    def start(self, host: str, database: Database) -> None:
        """Start a member."""
        config, layout = self.cluster.host(host), self.layout(host)
        assert config is not None
        stem = layout.database_run(database)
        command = [
            "ovsdb-server",
            f"--remote=ptcp:{database.client_port}:{config.address}",
            f"--remote=punix:{stem}.sock",
            f"--unixctl={stem}.ctl",
            f"--log-file={stem}.log",
            "-vconsole:off",
            str(layout.database_file(database)),
        ]
        self.servers[host, database] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)

    def kill(self, host: str, database: Database) -> None:
        """Kill a member with SIGKILL."""
        process = self.servers.pop((host, database))
        process.kill()
        process.wait(DEADLINE_S)

    def _wait_settled(self, host: str, database: Database) -> None:
        control = f"{self.layout(host).database_run(database)}.ctl"
        command = ["ovs-appctl", "-T", "2", "-t", control, "cluster/status", database.value]

        def settled() -> bool:
            status = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, check=False).stdout
            has_leader = re.search(r"^Leader: (?!unknown)", status, re.M)
            assert "Status: cluster member" in status and has_leader, f"{database.value} on {host}: {status}"
            return True

        eventually_sync(settled, within_s=DEADLINE_S)

    def start_api(self, host: str = "c1", *, cluster: Cluster | None = None) -> Path:
        """Start a host's API, optionally with another configuration. Return its socket once it listens.

        If the configuration has keys, the API is also served over TLS. The databases always use plain TCP.
        """
        begun = threading.Event()
        config, layout = cluster or self.cluster, self.layout(host)
        remotes = {database: self.cluster.remotes(database) for database in Database}

        async def run() -> None:
            async with ControllerService(config, host, remotes=remotes) as service, asyncio.TaskGroup() as group:
                begun.set()
                calls = await load_calls(service, layout)
                own = next(each for each in config.hosts if each.name == host)
                group.create_task(serve(service, socket_path=self.socket(host), calls=calls))
                group.create_task(serve_network(service, own, layout, calls))
                group.create_task(run_operations(service, layout))

        def start() -> None:
            self._apis[host] = self._loop.create_task(run())

        self._loop.call_soon_threadsafe(start)
        assert begun.wait(DEADLINE_S)
        eventually_sync(
            lambda: self.socket(host).exists() or self._apis[host].done(), within_s=DEADLINE_S, every_s=0.02
        )
        assert not self._apis[host].done(), self._apis[host]
        return self.socket(host)

    @contextlib.contextmanager
    def overloaded(self) -> Iterator[None]:
        """Let each turn of the APIs' event loop take 0.6 s while it probes members, as on a host without CPU time."""
        is_over = threading.Event()

        def stall() -> None:
            is_probing = any(task.get_coro().__name__ == probe_member.__name__ for task in asyncio.all_tasks())
            if not is_over.wait(0.6 if is_probing else 0.001):
                self._loop.call_soon(stall)

        self._loop.call_soon_threadsafe(stall)
        try:
            yield
        finally:
            is_over.set()

    def stop_api(self, host: str = "c1") -> None:
        """Stop a host's API as the agent does."""
        task = self._apis.pop(host)

        async def stop() -> None:
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await task

        asyncio.run_coroutine_threadsafe(stop(), self._loop).result(DEADLINE_S)


@contextlib.contextmanager
def central(directory: Path, centrals: int = 1) -> Iterator[Central]:
    """Run central hosts, with the API on the first one."""
    with Central(directory, describe(centrals)) as running:
        running.start_api()
        yield running
