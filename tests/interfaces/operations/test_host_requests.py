"""Requests to hosts, here for logs: who receives them, and who may answer."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from tests.interfaces.joining import JoinableCluster, NewHost, joinable, refusal
from tests.waiting import eventually, eventually_sync

from ovenbird.agent.cluster_config import read_cluster_config
from ovenbird.agent.status.reporter import Reporter
from ovenbird.agent.tasks.requests import ClusterRequests
from ovenbird.host.workloads.requests import MarkWatch
from ovenbird.model.cluster import Database
from ovenbird.model.records.bundle import MAX_PACKED_CHARS, PATH, LogReport, LogRequest, pack
from ovenbird.model.records.marks import LOGS_MARK
from ovenbird.model.records.requests import read_request
from ovenbird.model.reports.facts import HostFacts, read_facts
from ovenbird.ovsdb import Client, Replica
from ovenbird.process.tasks import first_of

WITHIN_S = 20


@pytest.fixture
def site(tmp_path: Path) -> Iterator[JoinableCluster]:
    with joinable(tmp_path) as found:
        yield found


@pytest.fixture
def joined(site: JoinableCluster) -> list[NewHost]:
    """Three compute hosts. The API is restarted, because no agent tells it of them."""
    found = [site.new_host() for _ in range(3)]
    for each in found:
        cluster = each.join(site.token(each.name), "compute")
    site.tier.stop_api()
    site.tier.start_api(cluster=replace(cluster, tls=str(site.tier.layout("c1").keys), declared=True))
    eventually_sync(site.is_listening, within_s=WITHIN_S)
    return found


def connect(site: JoinableCluster) -> Client:
    return Client(Database.OVENBIRD.value, site.tier.remotes[Database.OVENBIRD])


@asynccontextmanager
async def agent(new: NewHost, *, central_address: str = "") -> AsyncIterator[None]:
    """Run the tasks of a new host's agent that answer requests."""
    site, cluster = new.site, replace(read_cluster_config(new.layout).cluster, tls=str(new.layout.keys))
    if central_address:
        hosts = (replace(each, address=central_address) if each.is_central else each for each in cluster.hosts)
        cluster = replace(cluster, hosts=tuple(hosts))
    new.layout.ovn_log.mkdir(parents=True)
    (new.layout.ovn_log / "ovn-controller.log").write_text(f"a line of {new.name}\n")
    host, news = cluster.host(new.name), asyncio.Event()
    async with connect(site) as client, Replica(client, {"Node": ("name",)}) as nodes:
        watch = MarkWatch(client, host)
        requests = ClusterRequests(new.name, lambda: cluster, None, new.layout, watch, {}, news)

        async def gather() -> HostFacts:
            return requests.add_responses(HostFacts())

        tasks = asyncio.create_task(
            first_of(watch.run(), requests.run(), Reporter(host, client, gather, news=news).run())
        )
        await eventually(lambda: any(row["name"] == new.name for row in nodes.table("Node").values()), within_s=20)
        try:
            yield
        finally:
            tasks.cancel()
            await asyncio.gather(tasks, return_exceptions=True)


def collect(site: JoinableCluster) -> asyncio.Task[dict[str, Any]]:
    return asyncio.create_task(asyncio.to_thread(lambda: site.api.post("/v1/hosts/logs", {}, timeout_s=60)["hosts"]))


async def test_logs_go_to_the_central_host_and_not_into_the_database(
    site: JoinableCluster, joined: list[NewHost]
) -> None:
    one, blocked, _ = joined
    async with (
        agent(one),
        agent(blocked, central_address=site.address.removesuffix("1") + "9"),
        connect(site) as client,
        Replica(client, {"Node": ("facts",), "Cluster": ("marks",)}) as database,
    ):
        await database.ready(timeout_s=WITHIN_S)
        seen = list[Any]()

        async def record() -> None:
            async for changes in database.changes():
                seen.extend(row for row in changes.rows if row.new is not None)

        recording = asyncio.create_task(record())
        hosts = await collect(site)
        recording.cancel()
    assert hosts[one.name] == {"logs": {"ovn-controller.log": f"a line of {one.name}\n"}, "why": ""}
    assert "cannot send its logs to c1" in hosts[blocked.name]["why"]
    reports = [found for row in seen if row.table == "Node" and (found := read_facts(row.new["facts"]).logs)]
    assert reports
    assert not any(report.packed for report in reports)
    assert not any(LOGS_MARK in row.new["marks"] for row in seen if row.table == "Cluster")


async def test_only_the_host_that_was_asked_may_answer_and_its_report_can_carry_the_logs(
    site: JoinableCluster, joined: list[NewHost]
) -> None:
    old, new, stranger = joined
    old.report()
    async with agent(new), connect(site) as client, Replica(client, {"Request": ("value",)}) as database:

        def request() -> LogRequest | None:
            texts = [row["value"] for row in database.table("Request").values()]
            return read_request(LogRequest, "".join(texts))

        collecting = collect(site)
        asked = await eventually(request, within_s=WITHIN_S)
        forged = {"id": asked.id, "packed": pack({"forged.log": ""})}
        assert refusal(site.api.post, "/v1/hosts/logs", {}) == "busy"
        assert refusal(site.post, PATH, forged) == "not_known"
        assert refusal(site.api.post, PATH, forged) == "no_certificate"
        assert refusal(site.post, PATH, forged, stranger.layout.keys) == "not_requested"
        assert refusal(site.post, PATH, forged | {"id": "other"}, old.layout.keys) == "not_requested"
        assert (
            refusal(site.post, PATH, forged | {"packed": "0" * 2 * MAX_PACKED_CHARS}, old.layout.keys) == "bad_request"
        )
        site.put("Node", old.name, facts=HostFacts(logs=LogReport(id=asked.id, packed=pack({"a.log": "a"}))).to_text())
        hosts = await collecting
        await eventually(lambda: request() is None, within_s=WITHIN_S)
    assert hosts[old.name] == {"logs": {"a.log": "a"}, "why": ""}
    assert "ovn-controller.log" in hosts[new.name]["logs"]
    assert refusal(site.post, PATH, forged, old.layout.keys) == "not_requested"
