"""Simulated compute hosts for `bench.hosts`: many in one process, each with its own certificate and connections.

A host runs the agent's own tasks for the Ovenbird database, on a chassis that has one workload and no switch. It also
has the agent's monitors of SB, and a third connection that stands for ovn-controller. It forwards no packets.

    python -m bench.simulated_hosts declare|run DIRECTORY COUNT        (in a lab's node)

While it runs, it answers each line of its input with what all hosts have received so far (`Traffic`).
"""

import asyncio
import gc
import json
import random
import resource
import sys
import time
from asyncio.sslproto import SSLProtocol
from collections import Counter
from collections.abc import Mapping
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from functools import cache, partial
from ipaddress import IPv4Address
from itertools import cycle
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

from ovenbird.agent import cluster_config
from ovenbird.agent.clients import agent_client
from ovenbird.agent.cluster_config import ConfigWatcher, read_cluster_config
from ovenbird.agent.status import reporter
from ovenbird.agent.tasks.requests import ClusterRequests
from ovenbird.controller.events import Events
from ovenbird.controller.store.store import Store
from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.chassis.forwarding import Forwarding
from ovenbird.host.conntrack import nat_sweep, security_group_sweep
from ovenbird.host.gateways.forwarding.planned_move import MoveRequests
from ovenbird.host.workloads import attachments, migration, next_hop_probes
from ovenbird.host.workloads.attachments import Attachments
from ovenbird.host.workloads.declared_port import ObjectWatch
from ovenbird.host.workloads.requests import MarkWatch
from ovenbird.model.cluster import Cluster, Database, Host, Role
from ovenbird.model.layout import Layout
from ovenbird.model.manifests.cluster_file import parse_cluster
from ovenbird.model.manifests.declared_cluster import objects_from_cluster
from ovenbird.model.manifests.documents import Document
from ovenbird.model.records.membership import Answer, Standing
from ovenbird.model.reports.facts import HostFacts, read_facts
from ovenbird.ovsdb import Backoff, OvsdbError, Replica, Transaction, remotes, session
from ovenbird.ovsdb.connection import Connection
from ovenbird.ovsdb.schema import ZERO_UUID
from ovenbird.ovsdb.server import ServerDatabase, judge
from ovenbird.ovsdb.session import Session
from ovenbird.pki import certificate_renewal
from ovenbird.plan.objects.rows import row_uuid
from ovenbird.process.system.keys import tls_of

TIMEOUT_S, AT_ONCE = 120.0, 32
HOSTS_PER_NETWORK = 25
WHOLE_TABLES = (
    *("SB_Global", "Chassis", "Encap", "Datapath_Binding", "HA_Chassis", "HA_Chassis_Group", "Gateway_Chassis"),
    *("Address_Set", "Port_Group", "Meter", "Meter_Band", "DHCP_Options", "DHCPv6_Options", "Service_Monitor", "BFD"),
)
"""The tables that ovn-controller monitors without a condition."""
OVN_BACKOFF, OVN_PROBE_MS = Backoff(first_ms=1000, cap_ms=8000, factor=2), 5000
SB = Database.SB.value


def simulated(count: int) -> list[Host]:
    """Return the first hosts. Nothing answers at their addresses."""
    roles, first = frozenset({Role.COMPUTE}), IPv4Address("198.18.0.1")
    return [Host(name=f"s{number}", address=str(first + number), roles=roles) for number in range(count)]


def port_of(host: Host) -> str:
    """Return the name of a host's workload."""
    return f"vm-{host.name}"


async def declare(count: int) -> None:
    """Declare the hosts as `join` would, and attach their ports. Runs on a central host."""
    cluster = read_cluster_config(Layout()).cluster
    objects = objects_from_cluster(replace(cluster, hosts=tuple(simulated(count))))
    documents = [Document(key.kind, key.name, spec) for key, spec in objects.items() if key.kind == "Host"]
    async with Store(cluster, Events("bench")) as store:
        await store.ready(TIMEOUT_S)
        await store.apply(documents, joining={each.name for each in documents})
        store.cluster = replace(cluster, hosts=tuple(simulated(count)))
        for host in store.cluster.hosts:
            await store.attach(port_of(host), host.name, {"type": "namespace"})


class Traffic:
    """Counts what the hosts receive, as `DATABASE_connections`, `_messages`, `_bytes` and `_keepalives`."""

    def __init__(self) -> None:
        self.counts = Counter[str]()

    def watch(self) -> None:
        """Count on all connections of this process from now on."""
        counts, opened = self.counts, Connection.__init__
        names = {each.client_port: each.short for each in Database}

        def counting(connection: Any, remote: remotes.Remote, reader: Any, *rest: Any) -> None:
            name, read, handle, pending_bytes = names[remote.port], reader.read, connection._handle, 0

            async def counted_read(most: int) -> Any:
                nonlocal pending_bytes
                data = await read(most)
                pending_bytes += len(data)
                return data

            async def counted_handle(message: dict[str, Any]) -> None:
                nonlocal pending_bytes
                if _is_keepalive(message):
                    counts[f"{name}_keepalives"] += 1
                else:
                    counts[f"{name}_messages"] += 1
                    counts[f"{name}_bytes"] += pending_bytes
                pending_bytes = 0
                await handle(message)

            counts[f"{name}_connections"] += 1
            reader.read, connection._handle = counted_read, counted_handle
            opened(connection, remote, reader, *rest)

        Connection.__init__ = counting  # type: ignore[method-assign,assignment]

    async def answer(self) -> None:
        """Print the counts for each line of input."""
        lines = asyncio.StreamReader()
        await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
        while await lines.readline():
            print(json.dumps({**self.counts, "simulator_cpu_s": time.process_time()}), flush=True)


def _is_keepalive(message: Mapping[str, Any]) -> bool:
    """Whether a message is an echo, or the reply to one or to `Session.ping`. No change causes those."""
    match message:
        case {"method": "echo"} | {"result": []}:
            return True
        case {"result": [{"rows": [{"index": _, **others}]}]}:
            return not others
    return False


class Controller:
    """Stands for ovn-controller: registers the chassis, claims its port, monitors SB and confirms nb_cfg.

    It tries one member at a time, receives the log index at every commit, and keeps no rows.
    """

    first_id, first_nb_cfg = ZERO_UUID, 0
    """Only the first one downloads SB at the start. The others continue from its transaction and nb_cfg."""

    def __init__(self, cluster: Cluster, host: Host, other_config: Mapping[str, str]) -> None:
        self._cluster, self._host, self._other_config = cluster, host, other_config
        self._datapath, self._last_id = "", ""
        self._wanted = self._confirmed = 0
        self._changed = asyncio.Event()
        self.is_registered, self.may_monitor, self.has_rows = asyncio.Event(), asyncio.Event(), asyncio.Event()

    async def run(self) -> None:
        """Stay connected until cancelled."""
        members, tls, failures = self._cluster.remotes(Database.SB), tls_of(self._cluster), 0
        for member in map(remotes.parse_remote, cycle(random.sample(members, len(members)))):
            with suppress(OSError, OvsdbError):
                own = await Session.open(
                    member, tls, SB, _accept, probe_interval_ms=OVN_PROBE_MS, timeout_s=TIMEOUT_S, polls_index=True
                )
                own.ended.add_done_callback(lambda _: self._changed.set())
                try:
                    await self._follow(own)
                    failures = 0
                finally:
                    await own.connection.close()
            failures += 1
            await asyncio.sleep(OVN_BACKOFF.delay_ms(failures, 0) / 1000)

    async def _follow(self, own: Session) -> None:
        name = self._host.name
        if not self.is_registered.is_set():
            await self._register(own)
        await self.may_monitor.wait()
        commits = ["_Server", "commits", {"Database": [{"columns": ["index"]}]}]
        own.connection.subscribe("commits", partial(_read_later, own.connection))
        await own.connection.call("monitor_cond", commits, timeout_s=TIMEOUT_S)
        datapath = ["uuid", self._datapath]
        where: dict[str, Any] = {table: [True] for table in WHOLE_TABLES} | {
            "Chassis_Private": [["name", "==", name]],
            "Port_Binding": [["datapath", "==", datapath], ["type", "==", "patch"], ["type", "==", "chassisredirect"]],
            "Multicast_Group": [["datapath", "==", datapath]],
            "Logical_Flow": [["logical_datapath", "==", datapath], ["logical_dp_group", "!=", ["set", []]]],
        }
        # Without `columns`, the server would also send `_version`.
        request = {
            table: [{"columns": list(own.schema.tables[table].columns), "where": conditions}]
            for table, conditions in where.items()
        }
        own.connection.subscribe("rows", self._on_update)
        params = [SB, "rows", request, self._last_id or Controller.first_id]
        await own.connection.call("monitor_cond_since", params, timeout_s=TIMEOUT_S, on_reply=self._on_reply)
        if not self.has_rows.is_set():
            self._wanted = max(self._wanted, Controller.first_nb_cfg)
            Controller.first_id, Controller.first_nb_cfg = self._last_id, self._wanted
            self.has_rows.set()
        while not own.is_over:
            self._changed.clear()
            if (wanted := self._wanted) != self._confirmed:
                txn, columns = Transaction(), {"nb_cfg": wanted, "nb_cfg_timestamp": int(1000 * time.time())}
                txn.update("Chassis_Private", columns, uuid=row_uuid("Chassis_Private", name))
                await _transact(own, txn)
                self._confirmed = wanted
            await self._changed.wait()

    async def _register(self, own: Session) -> None:
        name, query, txn = self._host.name, Transaction(), Transaction("register")
        query.select("Chassis", where=[("name", "==", name)], columns=["name"])
        query.select("Port_Binding", where=[("logical_port", "==", port_of(self._host))], columns=["datapath"])
        query.select("SB_Global", columns=["nb_cfg"])
        known, bindings, (counters,) = (each["rows"] for each in await _transact(own, query))
        if (binding := next(iter(bindings), None)) is None:
            raise OvsdbError("ovn-northd has not created the port yet")
        self._datapath, encap, chassis = binding["datapath"][1], row_uuid("Encap", name), row_uuid("Chassis", name)
        if not known:
            txn.insert("Encap", {"type": "geneve", "ip": self._host.address, "chassis_name": name}, uuid=encap)
            columns = {"name": name, "hostname": name, "encaps": [encap], "other_config": self._other_config}
            txn.insert("Chassis", columns, uuid=chassis)
            txn.insert("Chassis_Private", {"name": name, "chassis": chassis}, uuid=row_uuid("Chassis_Private", name))
            txn.update("Port_Binding", {"chassis": chassis, "up": True}, uuid=binding["_uuid"][1])
        self._wanted = self._confirmed = counters["nb_cfg"]
        txn.update("Chassis_Private", {"nb_cfg": self._wanted}, uuid=row_uuid("Chassis_Private", name))
        await _transact(own, txn)
        self.is_registered.set()

    async def _on_reply(self, result: list[Any]) -> None:
        await self._on_update("update3", result)

    async def _on_update(self, _method: str, params: list[Any]) -> None:
        _, self._last_id, tables = params
        for change in tables.get("SB_Global", {}).values():
            self._wanted = (next(iter(change.values())) or {}).get("nb_cfg", self._wanted)
            self._changed.set()


async def _read_later(connection: Connection, _method: str, _params: list[Any]) -> None:
    """Read the next announcements of commits together. One by one, they would keep this process busy for minutes."""
    transport = cast("asyncio.Transport", connection._writer.transport)
    if not connection.closed.done() and transport.is_reading():
        transport.pause_reading()
        asyncio.get_running_loop().call_later(1, lambda: connection.closed.done() or transport.resume_reading())


def _accept(server: ServerDatabase) -> None:
    judge(server, leader_only=False, cluster_id=None, min_index={})


async def _transact(own: Session, txn: Transaction) -> Any:
    operations = [json.loads(each) for part in txn.parts(own.schema) for each in part]
    answers = await own.connection.call("transact", [SB, *operations], timeout_s=TIMEOUT_S)
    if errors := [each for each in answers if each and "error" in each]:
        print(errors, file=sys.stderr)
        raise OvsdbError(str(errors))
    return answers


class SameHosts(ConfigWatcher):
    """Receives the declared hosts, but does not parse them: they do not change during a simulation."""

    def _read(self, replica: Replica) -> Cluster:
        return self._cluster


class Workloads(Attachments):
    """Follows its attachments and their settings, but creates no interfaces."""

    async def _attach(self, port: str, spec: Mapping[str, Any]) -> dict[str, Any]:
        settings = await self._declared.settings(port)
        address = settings.address.partition("/")[0]
        return {"state": "attached", "address": address, "detail": "simulated", "settings": settings.to_json()}


class SimulatedHost:
    """One host's three connections."""

    def __init__(self, cluster: Cluster, host: Host, layout: Layout, facts: HostFacts, config: dict[str, str]) -> None:
        certificate = facts.certificate and replace(facts.certificate, host=host.name, addresses=(host.address,))
        workloads = facts.workloads and replace(facts.workloads, plugged=1)
        self._cluster, self._host, self._layout = replace(cluster, tls=str(layout.keys)), host, layout
        self._facts = replace(facts, chassis=host.name, certificate=certificate, workloads=workloads, bfd=())
        self._own, self._sb = (agent_client(self._cluster, host, each) for each in (Database.OVENBIRD, Database.SB))
        self._controller = Controller(self._cluster, host, config)

    async def connect(self, stack: AsyncExitStack, group: asyncio.TaskGroup) -> None:
        """Connect, register the chassis, and start the agent's tasks."""
        cluster, host, layout, client = self._cluster, self._host, self._layout, self._own
        group.create_task(self._controller.run())
        for each in (client, self._sb):
            await stack.enter_async_context(each)
        await client.wait_connected(timeout_s=TIMEOUT_S)
        settled, news, marks = asyncio.Event(), asyncio.Event(), dict[str, str]()
        settled.set()
        ports = {port_of(host): "simulated"}
        plugged = SimpleNamespace(workloads=lambda: ports)
        parts = SimpleNamespace(settled=settled, news=news, replica=None, ports=plugged, forwarding=Forwarding())
        chassis = cast("Chassis", parts)
        watch, objects = MarkWatch(client, host), ObjectWatch(client)
        requests = ClusterRequests(host.name, lambda: cluster, None, layout, watch, marks, news)

        async def gather() -> HostFacts:
            return self._facts

        for task in (
            watch.run(),
            objects.run(),
            requests.run(),
            SameHosts(cluster, host.name, client, layout).run(),
            Workloads(cluster, host.name, chassis, objects, layout).run(),
            next_hop_probes.WorkloadHops(chassis, objects, cluster.underlay_mtu).run(),
            MoveRequests(host, chassis, client).run(),
        ):
            group.create_task(task)
        await self._controller.is_registered.wait()
        group.create_task(reporter.Reporter(host, client, gather, news=news, marks=marks).run())

    async def subscribe(self, stack: AsyncExitStack, _group: asyncio.TaskGroup) -> None:
        """Monitor SB as the agent and ovn-controller do."""
        self._controller.may_monitor.set()
        own_ports = {"Port_Binding": [("logical_port", "==", port_of(self._host))]}
        for tables, where in (
            (nat_sweep.TABLES, nat_sweep.WHERE),
            (security_group_sweep.TABLES, own_ports),
            (migration._TABLES, migration._where(self._host.name, row_uuid("Chassis", self._host.name))),
        ):
            replica = await stack.enter_async_context(Replica(self._sb, tables, where=where))
            await replica.ready(timeout_s=TIMEOUT_S)
        await self._controller.has_rows.wait()


def _share_work(cluster: Cluster) -> None:
    """Do once what each real host does on its own CPU, and drop timers that cause no traffic."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    gc.set_threshold(50_000, 5, 10**9)  # a full collection would stall all hosts at once
    schemas, parse = dict[str, Any](), vars(session)["parse_schema"]
    vars(session)["parse_schema"] = lambda data: (
        schemas.get(data["name"]) or schemas.setdefault(data["name"], parse(data))
    )
    texts, to_text = dict[object, str](), HostFacts.to_text

    def text(self: HostFacts) -> str:
        key = self.chassis, self.heartbeat_locks
        return texts.get(key) or texts.setdefault(key, to_text(self))

    HostFacts.to_text = text  # type: ignore[method-assign]
    started, ask = set[str](), vars(cluster_config)["ask_other_centrals"]

    async def ask_again(cluster: Cluster, host: str, layout: Layout) -> Any:
        """Skip the question that an agent asks once, at its start."""
        if host in started:
            return await ask(cluster, host, layout)
        started.add(host)
        return Answer(standing=Standing.MEMBER)

    vars(cluster_config)["ask_other_centrals"] = ask_again
    # An agent reads all hosts once, at its start, and then only these.
    where, shared = vars(cluster_config)["_where"], {host.name for host in cluster.hosts if not host.is_compute_only}
    vars(cluster_config)["_where"] = lambda hosts, *_kinds: where({*hosts, *shared})
    SSLProtocol.max_size = 16 * 1024  # each connection allocates a buffer of this size
    vars(certificate_renewal)["parse_cluster"] = lambda _: SimpleNamespace(cluster=None)
    remotes._context = cache(remotes._context.__wrapped__)
    reporter.STARTUP_S, next_hop_probes.IDLE_S, attachments.CHECK_S = 0.0, 60.0, 60.0


async def run(directory: Path, count: int) -> None:
    """Run the hosts until killed. The directory has their keys, and a real host's configuration and report."""
    cluster = replace(parse_cluster((directory / "cluster.yaml").read_text()).cluster, declared=True)
    _share_work(cluster)
    facts, config = read_facts((directory / "facts").read_text()), json.loads((directory / "config").read_text())
    hosts = [SimulatedHost(cluster, host, Layout(directory / host.name), facts, config) for host in simulated(count)]
    traffic = Traffic()
    traffic.watch()
    async with AsyncExitStack() as stack, asyncio.TaskGroup() as group:
        for step in (SimulatedHost.connect, SimulatedHost.subscribe):
            await step(hosts[0], stack, group)
            for at in range(1, count, AT_ONCE):
                await asyncio.gather(*(step(host, stack, group) for host in hosts[at : at + AT_ONCE]))
            print(f"{step.__name__} is done after {time.process_time():.0f} s of CPU time", file=sys.stderr)
        gc.freeze()
        await traffic.answer()


if __name__ == "__main__":
    asyncio.run(declare(int(sys.argv[3])) if sys.argv[1] == "declare" else run(Path(sys.argv[2]), int(sys.argv[3])))
