"""Guards for hosts with guests or foreign gateway ports: real databases, with SB rows written as OVN writes them."""

import asyncio
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import pytest
from tests.interfaces.central import Central, describe
from tests.interfaces.command import Done, ovenbird
from tests.waiting import eventually_sync

from ovenbird.client.client import Client
from ovenbird.controller.events import Events
from ovenbird.controller.store.store import Store
from ovenbird.model.cluster import Cluster, Database
from ovenbird.model.manifests.declared_cluster import objects_from_cluster
from ovenbird.model.manifests.documents import Document

DECLARED = """
{kind: Network, name: blue, spec: {cidr: 192.168.1.0/24}}
---
{kind: Port, name: web, spec: {network: blue}}
---
{kind: Port, name: vm, spec: {network: blue}}
"""
BOUND = """
--id=@e1 create Encap type=geneve ip=10.0.0.1 chassis_name=n1 -- --id=@n1 create Chassis name=n1 encaps=@e1
-- --id=@e2 create Encap type=geneve ip=10.0.0.2 chassis_name=g1 -- --id=@g1 create Chassis name=g1 encaps=@e2
-- --id=@s create Datapath_Binding tunnel_key=1
-- --id=@r create Datapath_Binding tunnel_key=2 external_ids:logical-router=x external_ids:name=their-router
-- create Port_Binding logical_port=web datapath=@s tunnel_key=1 chassis=@n1 up=true
-- create Port_Binding logical_port=cr-theirs type=chassisredirect datapath=@r tunnel_key=1 chassis=@g1
"""


async def declare_hosts(cluster: Cluster) -> None:
    async with Store(cluster, Events("test")) as store:
        await store.ready(20)
        documents = [Document(key.kind, key.name, spec) for key, spec in objects_from_cluster(cluster).items()]
        await store.apply(documents, joining={host.name for host in cluster.hosts})


@pytest.fixture
def tier(tmp_path: Path) -> Iterator[Central]:
    with Central(tmp_path, replace(describe(1), declared=True)) as running:
        running.start_api()
        asyncio.run(declare_hosts(running.cluster))
        assert cli(running, "apply", "-f", "-", given=DECLARED).status == 0
        remote = running.cluster.central_remotes(Database.SB)[0]
        subprocess.run(["ovn-sbctl", f"--db={remote}", *BOUND.split()], check=True, capture_output=True, timeout=20)
        eventually_sync(lambda: Client([running.socket()]).get("/v1/guests")["guests"], within_s=10)
        yield running


def cli(tier: Central, *words: str, given: str = "") -> Done:
    return ovenbird(*words, "-o", "json", given=given, server=tier.socket())


def refusals(tier: Central, *commands: tuple[str, str]) -> list[str]:
    """Run commands concurrently, because each waits before it refuses. Return their error codes."""
    with ThreadPoolExecutor(len(commands)) as pool:
        done = list(pool.map(lambda each: cli(tier, *each[0].split(), given=each[1]), commands))
    assert all(each.status == 3 and "--force" in each.json["error"]["hint"] for each in done), done
    return [each.json["error"]["code"] for each in done]


def host(tier: Central, name: str, rest: str) -> str:
    address = next(one.address for one in tier.cluster.hosts if one.name == name)
    return f"{{kind: Host, name: {name}, spec: {{address: {address}, {rest}}}}}"


def test_host_with_workloads_is_not_removed_or_stripped_of_roles_unless_forced(tier: Central) -> None:
    no_compute = host(tier, "n1", "roles: [gateway], uplinks: {ext: eth1}")
    assert refusals(
        tier,
        ("host remove n1", ""),
        ("host remove g1 --dry-run", ""),
        ("plan -f -", no_compute),
        ("apply -f -", host(tier, "g1", "roles: [compute]")),
    ) == ["has_workloads", "has_workloads", "cuts_off_workloads", "cuts_off_workloads"]
    assert cli(tier, "plan", "--force", "-f", "-", given=no_compute).status == 0

    assert cli(tier, "port", "attach", "vm", "--node", "n1").status == 0
    assert cli(tier, "host", "remove", "n1", "--force").json["left"]["workloads"] == ["vm", "web"]
    assert Client([tier.socket()]).get("/v1/attachments")["attachments"] == []


@pytest.mark.long
def test_guards_refuse_while_sb_cannot_be_read(tier: Central) -> None:
    tier.kill("c1", Database.SB)
    eventually_sync(lambda: Client([tier.socket()]).get("/v1/gateways")["foreign_routers_unknown"], within_s=10)
    assert refusals(tier, ("delete port vm", ""), ("port attach vm --node n1", ""), ("host remove n1", "")) == [
        "workloads_unknown",
        "workloads_unknown",
        "has_workloads",
    ]
    assert cli(tier, "apply", "-f", "-", given=DECLARED.replace("vm", "new")).status == 0
    assert cli(tier, "delete", "port", "vm", "--force").status == 0
