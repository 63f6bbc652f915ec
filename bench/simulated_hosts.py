"""Simulated compute hosts for `bench.hosts`: many in one process, each with its own certificate and connections.

Each uses the agent's clients and reporter, and has the agent's subscriptions. On a third connection it registers a
chassis, subscribes like an ovn-controller without workloads, and confirms nb_cfg. It forwards no packets.

    python -m bench.simulated_hosts declare|run DIRECTORY COUNT        (in a lab's node)
"""

from __future__ import annotations

import asyncio
import gc
import json
import resource
import sys
import time
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from functools import cache
from ipaddress import IPv4Address
from pathlib import Path

from ovenbird.agent.clients import agent_client
from ovenbird.agent.cluster_config import read_cluster_config
from ovenbird.agent.reporter import Reporter
from ovenbird.controller.declared.store import Store
from ovenbird.controller.events import Events
from ovenbird.host.chassis import nat_sweep
from ovenbird.host.workload import attachments, next_hops
from ovenbird.model.cluster import Cluster, Database, Host, Role
from ovenbird.model.cluster_file import parse_cluster
from ovenbird.model.declared_cluster import objects_from_cluster
from ovenbird.model.documents import Document
from ovenbird.model.facts import HostFacts, read_facts
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Backoff, Client, OvsdbError, Replica, Transaction, remotes
from ovenbird.plan.declared.rows import row_uuid
from ovenbird.process.keys import tls_of

TIMEOUT_S, AT_ONCE = 120.0, 8
WHOLE_TABLES = (
    *("SB_Global", "Chassis", "Encap", "Datapath_Binding", "HA_Chassis", "HA_Chassis_Group", "Gateway_Chassis"),
    *("Address_Set", "Port_Group", "Meter", "Meter_Band", "DHCP_Options", "DHCPv6_Options", "Service_Monitor", "BFD"),
)
"""The tables that ovn-controller monitors without a condition."""
OVN_BACKOFF = Backoff(first_ms=1000, cap_ms=8000, factor=2)


def simulated(count: int) -> list[Host]:
    """Return the first hosts. Nothing answers at their addresses."""
    roles, first = frozenset({Role.COMPUTE}), IPv4Address("198.18.0.1")
    return [Host(name=f"s{number}", address=str(first + number), roles=roles) for number in range(count)]


async def declare(count: int) -> None:
    """Declare the hosts as `join` would, on a central host."""
    cluster = read_cluster_config(Layout()).cluster
    objects = objects_from_cluster(replace(cluster, hosts=tuple(simulated(count))))
    documents = [Document(key.kind, key.name, spec) for key, spec in objects.items() if key.kind == "Host"]
    async with Store(cluster, Events("bench")) as store:
        await store.ready(TIMEOUT_S)
        await store.apply(documents, joining={each.name for each in documents})


class SimulatedHost:
    """One host's three connections."""

    def __init__(self, cluster: Cluster, host: Host, facts: HostFacts, other_config: dict[str, str]) -> None:
        certificate = facts.certificate and replace(facts.certificate, host=host.name, addresses=(host.address,))
        self._host, self._other_config = host, other_config
        self._facts = replace(facts, chassis=host.name, certificate=certificate, bfd=())
        self._own, self._sb = (agent_client(cluster, host, each) for each in (Database.OVENBIRD, Database.SB))
        members, tls = cluster.remotes(Database.SB), tls_of(cluster)
        self._ovn = Client(Database.SB.value, members, tls=tls, leader_only=False, backoff=OVN_BACKOFF, patience_s=5)
        """With patience, it tries one member at a time, as ovn-controller does."""
        self._marks: dict[str, str] = {}

    async def connect(self, stack: AsyncExitStack, group: asyncio.TaskGroup) -> None:
        """Connect, register the chassis, and start to report."""
        for client in (self._own, self._sb, self._ovn):
            await stack.enter_async_context(client)
            await client.wait_connected(timeout_s=TIMEOUT_S)
        name, query = self._host.name, Transaction()
        query.select("Chassis", where=[("name", "==", name)], columns=["name"])
        if not (await self._ovn.transact(query, timeout_s=TIMEOUT_S)).rows(0):
            txn, encap, chassis = Transaction("register"), row_uuid("Encap", name), row_uuid("Chassis", name)
            txn.insert("Encap", {"type": "geneve", "ip": self._host.address, "chassis_name": name}, uuid=encap)
            columns = {"name": name, "hostname": name, "encaps": [encap], "other_config": self._other_config}
            txn.insert("Chassis", columns, uuid=chassis)
            txn.insert("Chassis_Private", {"name": name, "chassis": chassis})
            await self._ovn.transact(txn, timeout_s=TIMEOUT_S)
        marks = await stack.enter_async_context(Replica(self._own, {"Cluster": ("marks",)}))
        group.create_task(self._follow_marks(marks))
        await marks.ready(timeout_s=TIMEOUT_S)
        group.create_task(Reporter(self._host, self._own, self._gather, marks=self._marks).run())

    async def subscribe(self, stack: AsyncExitStack, group: asyncio.TaskGroup) -> None:
        """Monitor what the agent and ovn-controller do."""
        name = self._host.name
        shared_ports = [("type", "==", kind) for kind in ("patch", "chassisredirect", "external")]
        ovn = Replica(
            self._ovn,
            dict.fromkeys((*WHOLE_TABLES, "Chassis_Private", "Port_Binding")),
            where={"Chassis_Private": [("name", "==", name)], "Port_Binding": shared_ports},
        )
        hosts = {"Object": [("kind", "==", "Host"), ("kind", "==", "Cluster")]}
        for replica in (
            Replica(self._own, {"Object": ("kind", "name", "spec")}, where=hosts),
            Replica(self._own, attachments.TABLES, where={"Attachment": [("node", "==", name)]}),
            Replica(self._own, next_hops.TABLES, where=next_hops.WHERE),
            Replica(self._own, {"Handover": None}),
            Replica(self._sb, nat_sweep.TABLES, where=nat_sweep.WHERE),
            ovn,
        ):
            await stack.enter_async_context(replica)
            await replica.ready(timeout_s=TIMEOUT_S)
        group.create_task(self._confirm(ovn))
        group.create_task(self._receive_commits())

    async def _receive_commits(self) -> None:
        """Have the server announce its log index at every commit, as it does to ovn-controller, and discard that."""
        session, request = None, ["_Server", "commits", {"Database": [{"columns": ["index"]}]}]
        while True:
            session = await self._ovn.session_after(session)
            with suppress(OvsdbError):
                await self._ovn.call("monitor_cond", request, timeout_s=TIMEOUT_S)

    async def _gather(self) -> HostFacts:
        return self._facts

    async def _follow_marks(self, replica: Replica) -> None:
        async for _ in replica.changes():
            self._marks.clear()
            self._marks.update(next((row["marks"] for row in replica.table("Cluster").values()), {}))

    async def _confirm(self, replica: Replica) -> None:
        async for _ in replica.changes():
            wanted = next((row["nb_cfg"] for row in replica.table("SB_Global").values()), 0)
            for uuid in [uuid for uuid, row in replica.table("Chassis_Private").items() if row["nb_cfg"] != wanted]:
                txn = Transaction()
                txn.update(
                    "Chassis_Private", {"nb_cfg": wanted, "nb_cfg_timestamp": int(1000 * time.time())}, uuid=uuid
                )
                with suppress(OvsdbError):  # a reconnect yields a change, which retries
                    await self._ovn.transact(txn, timeout_s=TIMEOUT_S)


async def run(directory: Path, count: int) -> None:
    """Run the hosts until killed. The directory has their keys, and a real host's configuration and report."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    gc.set_threshold(100_000, 100, 1000)  # a full collection would stall all hosts at once
    remotes._context = cache(remotes._context.__wrapped__)  # each real host has its own cache of TLS contexts
    cluster = parse_cluster((directory / "cluster.yaml").read_text()).cluster
    facts, config = read_facts((directory / "facts").read_text()), json.loads((directory / "config").read_text())
    hosts = [
        SimulatedHost(replace(cluster, tls=str(directory / host.name)), host, facts, config)
        for host in simulated(count)
    ]
    async with AsyncExitStack() as stack, asyncio.TaskGroup() as group:
        for step in (SimulatedHost.connect, SimulatedHost.subscribe):
            for at in range(0, count, AT_ONCE):
                await asyncio.gather(*(step(host, stack, group) for host in hosts[at : at + AT_ONCE]))
        (directory / "ready").touch()


if __name__ == "__main__":
    asyncio.run(declare(int(sys.argv[3])) if sys.argv[1] == "declare" else run(Path(sys.argv[2]), int(sys.argv[3])))
