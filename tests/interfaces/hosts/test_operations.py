"""Removal, replacement, join and apply beside other operations: the real API and databases, without agents."""

import asyncio
import json
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from tests.api_contract import checking_responses
from tests.core.operations.removal_support import BGP
from tests.interfaces.command import Done, ovenbird
from tests.interfaces.joining import JoinableCluster, NewHost, joinable, refusal
from tests.waiting import eventually_sync

from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.store import Store
from ovenbird.model.manifests.documents import Document
from ovenbird.model.objects.kinds import Host
from ovenbird.model.records.operations import Activity, Kind, Operation
from ovenbird.operations.records import Records
from ovenbird.ovsdb import Transaction
from ovenbird.pki.tokens import read_token

SETTINGS = {"zone": "east", "weight": 7, "bgp": BGP}


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[JoinableCluster]:
    with checking_responses(), joinable(tmp_path_factory.mktemp("operations")) as running:
        yield running


def cli(site: JoinableCluster, *words: str) -> Done:
    return ovenbird(*words, "-o", "json", server=site.tier.socket())


def spec(site: JoinableCluster, name: str, kind: str = "Host") -> dict[str, Any]:
    return site.api.get(f"/v1/objects/{kind}/{name}")["spec"]


def declare(site: JoinableCluster, name: str, changes: dict[str, Any], kind: str = "Host") -> None:
    document = {"kind": kind, "name": name, "spec": spec(site, name, kind) | changes}
    site.api.post("/v1/apply", {"documents": [{"text": json.dumps(document)}], "force": True})


def gateway(site: JoinableCluster, *more_roles: str, address: str = "") -> NewHost:
    """Join a gateway that has all the settings that `join` has no options for."""
    host = site.new_host()
    host.address = address or host.address
    host.join(site.token(host.name), "gateway", *more_roles)
    declare(site, host.name, SETTINGS)
    return host


def settings(site: JoinableCluster, name: str) -> dict[str, Any]:
    return {key: spec(site, name).get(key) for key in SETTINGS}


def start_elsewhere(site: JoinableCluster, activity: Activity, host: str) -> str:
    """Start an upgrade that waits for a reboot, in any row of the conflict table, through another host."""

    async def start() -> str:
        async with ControllerService(site.tier.cluster, "c9") as service:
            request = Operation(kind=Kind.UPGRADE, activity=activity, host=host, executor="c1")
            return (await Records(service).start(request)).id

    return asyncio.run(start())


@contextmanager
def in_progress(site: JoinableCluster, activity: Activity, host: str) -> Iterator[None]:
    """Keep an operation open."""
    id_ = start_elsewhere(site, activity, host)
    site.api.get(f"/v1/operations/{id_}")
    try:
        yield
    finally:
        site.api.post(f"/v1/operations/{id_}/abort", {"force": True})


@contextmanager
def before_commit(purpose: str, interfere: Callable[[], object]) -> Iterator[None]:
    """Call `interfere` once, when c1 has checked a change and is about to send it. Its replica lags meanwhile."""
    sign, pending = Store.sign, [interfere]

    def interfere_and_sign(store: Store, txn: Transaction, *more: Any) -> None:
        if pending and store.events.node == "c1" and purpose in txn.purpose:
            with ThreadPoolExecutor(1) as pool:
                pool.submit(pending.pop()).result()
        sign(store, txn, *more)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Store, "sign", interfere_and_sign)
        yield
    assert not pending


@contextmanager
def overtaken(site: JoinableCluster, purpose: str, activity: Activity, host: str) -> Iterator[None]:
    """Start an operation between the checks and the commit of a change."""
    started: list[str] = []
    try:
        with before_commit(purpose, lambda: started.append(start_elsewhere(site, activity, host))):
            yield
    finally:
        for id_ in started:
            site.api.post(f"/v1/operations/{id_}/abort", {"force": True})


@pytest.mark.long
def test_successor_of_a_dead_host_inherits_its_settings_even_after_a_typo_in_its_name(site: JoinableCluster) -> None:
    old, new = gateway(site, "central"), site.new_host()
    declare(site, old.name, {"underlay_interface": "bond0"})
    before = settings(site, old.name)
    preview = cli(site, "host", "replace", old.name, new.name, "--dry-run", "--force").json
    assert (preview["inherited"], preview["join"], site.roles(old.name) is None) == ([*SETTINGS], "", False)

    typo = cli(site, "host", "replace", old.name, "typo", "--force").json
    assert typo.keys() >= {"old", "new", "old_lives", "dry_run", "join", "removed"}
    assert (typo["old_lives"], site.roles(old.name)) == (False, None)
    assert [each.partition(":")[0] for each in typo["not_inherited"]] == ["underlay_interface"]
    assert cli(site, "host", "replace", old.name, new.name).json["error"]["code"] == "busy"
    assert cli(site, "operation", "abort", site.api.get("/v1/operations")["operations"][0]["id"]).status == 0
    assert "typo" not in site.invited()

    first, second = (cli(site, "host", "replace", old.name, new.name).json["join"].split() for _ in range(2))
    assert second[3:] == ["--roles", "gateway,central"]
    shown = json.dumps([site.api.get(path) for path in ("/v1/operations", "/v1/events", "/v1/status")])
    assert not any(secret in shown for secret in ("s3cret", second[2], read_token(second[2]).secret))
    assert refusal(new.join, read_token(first[2])) == "token_unknown"
    new.join(read_token(second[2]))
    assert settings(site, new.name) == before
    assert cli(site, "operation", "abort", site.api.get("/v1/operations")["operations"][0]["id"]).status == 0
    site.remove(new.name)


def test_host_that_joins_again_keeps_its_settings_also_during_an_operation(site: JoinableCluster) -> None:
    host = gateway(site)
    before = settings(site, host.name)
    with in_progress(site, Activity.ROTATE_CA, "n1"):
        host.join(site.token(host.name))
    assert settings(site, host.name) == before


def test_commands_without_a_record_respect_an_open_operation(site: JoinableCluster) -> None:
    running, other = gateway(site, address="127.0.0.1"), site.new_host()  # the source of this test's requests
    token = site.token(other.name)
    with in_progress(site, Activity.UPGRADE, "n1"):
        assert refusal(other.join, token, "central") == "busy"
        assert refusal(declare, site, running.name, {"roles": ["central", "gateway"]}) == "busy"
        assert refusal(declare, site, "blue", {"election_timer_ms": 3000}, "Cluster") == "busy"
        declare(site, running.name, {"weight": 2})
        other.join(token, "compute")
    running.report()
    with in_progress(site, Activity.ROTATE_CA, "n1"):
        assert refusal(site.post, "/v1/leave", {"force": True}, running.layout.keys) == "busy"
        assert refusal(site.remove, running.name) == "busy"
    site.api.post("/v1/gateways/drain", {"node": "g1", "force": True})
    with in_progress(site, Activity.UPGRADE, "g1"):
        assert refusal(site.api.post, "/v1/gateways/undrain", {"node": "g1"}) == "busy"
    site.api.post("/v1/gateways/undrain", {"node": "g1"})


def test_apply_does_not_overtake_the_first_operation_of_a_cluster(tmp_path: Path) -> None:
    with joinable(tmp_path) as site:
        before = eventually_sync(lambda: site.roles("c1") and spec(site, "blue", "Cluster"), within_s=10)
        with overtaken(site, "revision", Activity.UPGRADE, "n1"):
            assert refusal(declare, site, "blue", {"election_timer_ms": 3000}, "Cluster") == "busy"
        assert spec(site, "blue", "Cluster") == before


def test_join_that_an_operation_overtakes_is_checked_again(site: JoinableCluster) -> None:
    host = site.new_host()
    token = site.token(host.name)
    with overtaken(site, "revision", Activity.UPGRADE, "n1"):
        assert refusal(host.join, token, "central") == "busy"
    assert site.roles(host.name) is None
    with overtaken(site, "revision", Activity.UPGRADE, "n1"):
        host.join(token, "compute")
    assert site.roles(host.name) == ["compute"]


def test_undrain_that_an_upgrade_overtakes_is_refused(site: JoinableCluster) -> None:
    site.api.post("/v1/gateways/drain", {"node": "g1", "force": True})
    with overtaken(site, "undrained", Activity.UPGRADE, "g1"):
        assert refusal(site.api.post, "/v1/gateways/undrain", {"node": "g1"}) == "busy"
    site.api.post("/v1/gateways/undrain", {"node": "g1"})


def test_rollback_that_a_conversion_overtakes_is_refused(site: JoinableCluster) -> None:
    text = "{kind: Network, name: kept, spec: {cidr: 10.1.0.0/24}}"
    revision = site.api.post("/v1/apply", {"documents": [{"text": text}]})["revision"]
    with overtaken(site, "revision", Activity.CONVERT, "n1"):
        assert refusal(site.api.post, "/v1/rollback", {"revision": revision - 1}) == "busy"
    assert spec(site, "kept", "Network")


def test_operation_does_not_start_if_its_host_became_central_after_the_checks(site: JoinableCluster) -> None:
    host = gateway(site)

    async def make_central() -> None:
        async with ControllerService(replace(site.tier.cluster, declared=True), "c9") as service:
            await service.store.ready(10)
            before = service.store.inventory.spec(Host, host.name)
            await service.store.apply([Document("Host", host.name, before.model_copy(update=roles))])

    roles = {"roles": ("central", "gateway")}
    with before_commit("started", lambda: asyncio.run(make_central())):
        assert refusal(site.remove, host.name) == "busy"
    assert site.roles(host.name) == ["central", "gateway"]
    site.remove(host.name)


def test_dead_host_is_removed_during_another_operation_and_a_pause(site: JoinableCluster) -> None:
    host = gateway(site)
    with in_progress(site, Activity.CONVERT, "n1"):
        site.api.post("/v1/pause", {"reason": "a test", "for_s": 60})
        try:
            done = cli(site, "host", "remove", host.name, "--force")
        finally:
            site.api.delete("/v1/pause")
    left = {"host": host.name, "routers": [], "workloads": [], "dry_run": False}
    assert (done.json, site.roles(host.name)) == ({"removed": [], "left": left, "dry_run": False}, None)
