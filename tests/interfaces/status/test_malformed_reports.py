"""A malformed host report does not block changes to NB, API requests, or the reports of other hosts."""

import asyncio
import json
import subprocess
import time

import pytest
from tests.core.odd_facts import FACTS, TOO_DEEP
from tests.waiting import eventually_sync

from ovenbird.model.cluster import Database
from ovenbird.model.reports.facts import HostFacts
from ovenbird.model.reports.raft_status import parse_raft_status
from ovenbird.ovsdb import Client, Transaction
from ovenbird.plan.objects.rows import row_uuid
from ovenbird.plan.raft import peer_reports

NETWORK = "kind: Network\nname: blue\nspec: {cidr: 192.168.1.0/24}\n"
FLAP = {"peer": "g1", "at_s": "x", "waited_ms": 150}


@pytest.fixture
def report(tier):
    """Yield a function that writes a host's row as its agent would, or deletes it. The rows are deleted afterwards."""
    remote = f"unix:{tier.layout('c1').database_run(Database.OVENBIRD)}.sock"
    written = set()

    async def transact(txn):
        async with Client(Database.OVENBIRD.value, (remote,)) as client:
            await client.wait_connected(timeout_s=10)
            await client.transact(txn, timeout_s=10)

    def delete(*names):
        txn = Transaction("no agents")
        for name in names:
            txn.delete("Node", uuid=row_uuid("Node", name))
            written.discard(name)
        asyncio.run(transact(txn))

    def write(name, facts, *, age_s=0):
        if name in written:
            delete(name)
        if facts is None:
            return
        txn = Transaction("as an agent")
        row = {"name": name, "heartbeat_s": int(time.time()) - age_s, "facts": facts}
        txn.insert("Node", row, uuid=row_uuid("Node", name))
        written.add(name)
        asyncio.run(transact(txn))

    yield write
    delete(*written)


def test_malformed_report_of_one_host_blocks_nothing(api, report):
    odd = [json.dumps({**FACTS, "strain": {"waited_ms": 75, "flaps": [FLAP]}}), TOO_DEEP, '{"bfd": [NaN], "held": 7}']
    for number, facts in enumerate(odd):
        report("g1", facts)
        report("n1", json.dumps({**FACTS, "bfd": [{"chassis": f"peer{number}", "state": "up"}]}))
        seen = eventually_sync(
            lambda: [one for one in api.get("/v1/status")["bfd"] if one["peer"] == f"peer{number}"],  # noqa: B023
            within_s=10,
        )
        assert [one["host"] for one in seen] == ["n1"]
        api.get("/v1/check")
        api.get("/v1/gateways")
        files = [{"file": "a.yaml", "text": NETWORK.replace("blue", f"blue{number}").replace(".1.0", f".{number}.0")}]
        api.post("/v1/apply", {"documents": files})
        path = f"/v1/objects/Network/blue{number}"
        eventually_sync(lambda: api.get(path)["realised"]["nb"], within_s=10)  # noqa: B023


@pytest.mark.long
def test_deleted_row_no_longer_marks_a_host_as_unresponsive(api, report):
    port = f"{NETWORK}---\nkind: Port\nname: vm1\nspec: {{network: blue, address: 192.168.1.11}}\n"
    api.post("/v1/apply", {"documents": [{"file": "a.yaml", "text": port}]})
    api.post("/v1/attachments", {"port": "vm1", "node": "n1", "spec": {"type": "namespace"}})

    def status():
        return api.get("/v1/attachments")["attachments"][0]["status"]

    def is_silent_while_another_reports():
        report("g1", json.dumps(FACTS))
        return "no heartbeat" in status().get("detail", "")

    report("n1", json.dumps(FACTS), age_s=100)
    eventually_sync(is_silent_while_another_reports, within_s=25, every_s=1)
    report("n1", None)
    eventually_sync(lambda: status() == {}, within_s=10)


def test_long_raft_log_is_reported_with_the_command_that_compacts_it(api, report, tier, monkeypatch):
    monkeypatch.setattr(peer_reports, "LONG_LOG", 100)

    def run(command):
        words = command.replace("/run/", f"{tier.layout('c1').root}/run/").split()
        return subprocess.run(words, check=True, capture_output=True, text=True, timeout=30).stdout

    def warnings():
        status = parse_raft_status(run("ovs-appctl -t /run/ovenbird/db.ctl cluster/status Ovenbird"))
        report("c1", HostFacts(databases={"ovenbird": peer_reports.member_report(status, {})}).to_text())
        return [each for each in api.get("/v1/status")["warning_details"] if each["rule"] == "database.long_log"]

    for _ in range(60):
        report("n1", "{}")
    (warning,) = eventually_sync(warnings, within_s=10)
    assert (warning["subject"], warning["repair"]["host"]) == ("ovenbird", "c1")
    run(warning["repair"]["command"])
    eventually_sync(lambda: not warnings(), within_s=10)
