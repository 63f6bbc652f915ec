"""The conversion between Raft and active-backup survives kills, and can be aborted and reversed.

The tests share one lab and run in order. Its Pacemaker is externally managed; `tests/hosts` covers the other case.
"""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from contextlib import suppress

import pytest
from tests.lab.conftest import unique_name
from tests.lab.operations import ended, kill_agent, killed, newest, refusal, warnings, write_mark
from tests.lab.test_joining import OVENBIRD, asked, ovenbird
from tests.waiting import eventually_sync

from ovenbird.client.client import Client
from ovenbird.model.errors import Timeout, Unavailable
from ovenbird_lab.lab.lab import Lab, remove
from ovenbird_lab.lab.node import Node, start_agent
from ovenbird_lab.lab.readiness import wait_ready
from ovenbird_lab.lab.spec import parse

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.skipif(shutil.which("pacemakerd") is None, reason="Pacemaker is not installed"),
]
HOSTS = ["c1", "c2", "c3"]
NETWORK = "{kind: Network, name: blue, spec: {cidr: 192.168.1.0/24}}"


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    name, nodes = unique_name(), [{"name": host, "roles": ["central", "compute"]} for host in HOSTS]
    try:
        made = Lab.create(parse({"name": name, "databases": "active-backup", "nodes": nodes}))
        wait_ready(made, timeout_s=240, progress=lambda _line: None)
        made.node("c1").run([OVENBIRD, "apply", "-f", "-"], stdin=NETWORK).checked(subject="apply")
        yield made
    finally:
        remove(name)


def assert_whole(node: Node, model: str) -> None:
    """Assert that all hosts serve the databases in a model, and that nothing is lost or left over."""
    (cluster,) = asked(node, "get", "clusters")["objects"]
    assert cluster["spec"].get("databases", "raft") == model
    assert {each["living"] for each in asked(node, "db", "members")["databases"].values()} == {len(HOSTS)}
    assert asked(node, "get", "network", "blue")["name"] == "blue"
    assert "conver" not in warnings(node)


def is_demoted(node: Node, host: str) -> bool:
    done = ovenbird(node, "get", "host", host, "-o", "json")
    return done.ok and "central" not in json.loads(done.stdout)["spec"]["roles"]


def await_step(node: Node, words: str) -> None:
    eventually_sync(lambda: any(words in step for step in newest(node)["steps"]), within_s=180)


def test_conversion_finishes_although_its_command_and_its_agent_are_killed(lab: Lab) -> None:
    active = lab.node(asked(lab.node("c1"), "status")["databases"]["nb"]["leader"])
    with killed(active, "db", "convert", "raft") as id_:
        await_step(active, "converting the databases")
    kill_agent(active)
    start_agent(active)
    await_step(active, "adding the databases back")
    eventually_sync(lambda: refusal(active, "operation", "abort", id_) == "too_late", within_s=20)
    assert ended(active)["state"] == "done"
    assert_whole(active, "raft")


@pytest.mark.parametrize("how", ["abort", "reverse"])
def test_conversion_is_rolled_back(lab: Lab, how: str) -> None:
    first = lab.node("c1")
    with killed(first, "db", "convert", "active-backup", "--address", lab.spec.address) as id_:
        eventually_sync(lambda: is_demoted(first, "c3"), within_s=60)
    words = ["operation", "abort", id_] if how == "abort" else ["db", "convert", "raft"]
    eventually_sync(lambda: first.run([OVENBIRD, *words], timeout_s=300).ok, within_s=30, every_s=1)
    assert (newest(first)["id"], newest(first)["state"]) == (id_, "aborted" if how == "abort" else "done")
    assert_whole(first, "raft")


def test_conversion_that_an_older_version_began_is_finished_while_its_command_polls(lab: Lab) -> None:
    first, earlier = lab.node("c1"), newest(lab.node("c1"))["id"]
    wanted = {"address": lab.spec.address, "accepted_risk": ""}
    write_mark(first, ":databases", {"to": "active-backup", "at": "c1", "hosts": HOSTS, "had": {}, **wanted})
    eventually_sync(lambda: newest(first)["id"] not in ("", earlier), within_s=20)
    api = Client([first.path("/run/ovenbird/api.sock")])

    def is_over() -> bool:
        with suppress(Unavailable, Timeout):
            step = api.post("/v1/databases", {"databases": "active-backup", "dry_run": False, **wanted})
            assert step.keys() == {"text", "waits", "is_over"}
            return bool(step["is_over"])
        return False

    eventually_sync(is_over, within_s=400, every_s=1)
    assert (newest(first)["state"], newest(first)["by"]) == ("done", "")
    assert_whole(first, "active-backup")
