"""Databases of an older OVN are converted to the new schema once every host runs it, and ovn-northd waits for that."""

import asyncio
import json
import subprocess
import time
from pathlib import Path
from typing import Any

import pytest
from tests.controller_bench import SCHEMAS, databases, documents, network
from tests.daemons.hosts.upgrade_ovn_support import ADDED, older
from tests.daemons.site import CentralHosts, cluster_of
from tests.waiting import complete_lines, eventually

from ovenbird.api.status.snapshot import Observer
from ovenbird.controller.events import DATABASE_CONVERTED
from ovenbird.controller.reconcile import upgrade
from ovenbird.model.cluster import Database
from ovenbird.model.errors import Refused
from ovenbird.model.layout import Layout
from ovenbird.model.reports.facts import NorthdState
from ovenbird.operations.hosts.upgrade import HostUpgrade
from ovenbird.ovsdb import Client, Transaction
from ovenbird.plan.operations import upgrade as upgrade_plan
from ovenbird.process.daemons.schemas import packaged_schema, packaged_version

NEW = {"ovn": "25.03.0", "ovs": "3.5.0"}
OLD = {"ovn": "23.03.1", "ovs": "3.1.0"}


async def test_schemas_are_converted_when_the_last_host_has_the_newer_ovn(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(upgrade_plan, "STARTING_S", 2 * upgrade.CHECK_INTERVAL_S)
    schemas = SCHEMAS | {database: older(database, tmp_path) for database in ADDED}
    with databases(tmp_path, size=1, schemas=schemas, only=tuple(Database)) as dbs:
        remotes = dbs.remotes[Database.OVENBIRD]
        async with dbs.candidate("c1") as service, Client("Ovenbird", remotes) as agents:
            await service.store.ready(30)
            await service.store.apply(documents(network("blue", "192.168.1.0/24")))

            async def report(host: str, **versions: str) -> None:
                txn = Transaction()
                facts: dict[str, Any] = {"versions": versions, "reads_schema": packaged_version(Database.OVENBIRD)}
                if host == "c3":  # it never finishes starting
                    facts |= {"held": True, "daemons": {"ovs-vswitchd": {"alive": True}}}
                txn.delete("Node", where=[("name", "==", host)])
                txn.insert("Node", {"name": host, "heartbeat_s": int(time.time()), "facts": json.dumps(facts)})
                await agents.transact(txn, timeout_s=5)

            def forms() -> set[str]:
                return {client.schema.version for client in (service.nb.client, service.sb.client) if client.connected}

            for host in ("c1", "c2", "c3", "g1"):
                await report(host, **NEW)
            await report("h1", **OLD)  # and g2 is off
            await eventually(lambda: len(service.store.state.nodes) == 5, within_s=10)
            assert list(service.upgrade.blockers()) == ["h1 runs OVN 23.03.1"]
            assert forms() == {"5.0.0"}
            northd = await Observer(service, Layout(tmp_path)).local_northd()
            assert northd.state is NorthdState.STANDBY, "waiting for the schema is not a failure"
            began_s = time.monotonic()
            await report("h1", **NEW)
            await eventually(lambda: service.events.counts[DATABASE_CONVERTED] == 2, within_s=30)
            assert time.monotonic() - began_s >= upgrade_plan.STARTING_S
            wanted = {packaged_version(Database.NB), packaged_version(Database.SB)}
            await eventually(lambda: forms() == wanted, within_s=30)
            await service.store.apply(documents(network("green", "192.168.2.0/24")))
            await eventually(lambda: {"blue", "green"} <= {key.name for key in service.nb.index.owners()}, within_s=30)


async def test_rows_that_depend_on_the_version_follow_a_conversion_at_once(tmp_path: Path) -> None:
    schema = json.loads(json.dumps(packaged_schema(Database.NB)))
    schema["tables"]["QoS"]["columns"]["action"]["type"]["key"]["enum"] = ["set", ["dscp", "mark"]]
    del schema["tables"]["QoS"]["columns"]["action"]["type"]["value"]["maxInteger"]
    before, after = tmp_path / "before.ovsschema", tmp_path / "after.ovsschema"
    before.write_text(json.dumps({**schema, "version": "7.1.0"}))
    after.write_text(json.dumps({**schema, "version": "7.3.0"}))
    with databases(tmp_path, size=1, schemas=SCHEMAS | {Database.NB: before}, only=tuple(Database)) as dbs:
        async with dbs.candidate("c1") as service:
            await service.store.ready(30)
            await service.store.apply(
                documents(
                    "{kind: Router, name: r1, spec: {}}",
                    "{kind: Network, name: blue, spec: {cidr: 10.1.0.0/24, router: r1, domain: lan, dns: [9.9.9.9]}}",
                )
            )
            rows = service.nb.index.rows
            await eventually(lambda: len(rows("Logical_Router_Policy")) == 3, within_s=30)
            words = ["ovsdb-client", "convert", dbs.remotes[Database.NB][0], after]
            await asyncio.to_thread(subprocess.run, words, check=True, timeout=20)
            await eventually(lambda: (len(rows("Logical_Router_Policy")), len(rows("QoS"))) == (2, 1), within_s=20)
            assert service.reconciler.drift_repaired == 0


async def test_untested_version_jump_is_refused_unless_forced(tmp_path: Path) -> None:
    with databases(tmp_path, size=1, only=tuple(Database)) as dbs:
        async with dbs.candidate("c1") as service, Client("Ovenbird", dbs.remotes[Database.OVENBIRD]) as agents:
            await service.store.ready(30)
            txn = Transaction()
            for host in service.cluster.hosts:
                facts = json.dumps({"versions": {**NEW, "ovn": "26.03.2"} if host.name == "g1" else OLD})
                txn.insert("Node", {"name": host.name, "heartbeat_s": int(time.time()), "facts": facts})
            await agents.transact(txn, timeout_s=5)
            upgrades = HostUpgrade(service, Layout(tmp_path))
            await eventually(lambda: len(service.store.state.nodes) == len(service.cluster.hosts), within_s=10)
            with pytest.raises(Refused) as refused:
                await upgrades.request("h1", again=False, dry_run=True, force=False)
            (problem,) = refused.value.problems
            assert all(part in problem.message for part in ("23.03 to 26.03", "g1", "24.03", "25.03", "--force"))
            assert (await upgrades.request("h1", again=False, dry_run=True, force=True))["stage"] == "ready"


@pytest.mark.long
async def test_ovn_northd_starts_once_the_schemas_are_converted(tmp_path: Path) -> None:
    site = CentralHosts(tmp_path / "site", cluster_of(1))
    try:
        file = site.layout("c1").database_file(Database.NB)
        file.parent.mkdir(parents=True)
        words = ["ovsdb-tool", "create-cluster", file, older(Database.NB, tmp_path), "tcp:127.8.0.1:6643"]
        subprocess.run(words, check=True, timeout=20)
        site.start()
        await eventually(lambda: site.events("c1", "northd.waits_for_schema"), within_s=30)
        started = await eventually(lambda: begun(site, "ovn-northd"), within_s=60)
        lines = map(json.loads, complete_lines(site.log("c1")))
        assert next(one["at"] for one in lines if one["event"].startswith("database.converted")) < started
    finally:
        site.power_cut()


def begun(site: CentralHosts, daemon: str) -> str:
    """Return the start time of a daemon from the agent's log."""
    return next((one["at"] for one in site.events("c1", "daemon.started") if one["daemon"] == daemon), "")
