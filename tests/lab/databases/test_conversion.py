"""A database conversion survives kills until it is rolled back.

Converting the files needs systemd and is tested in `tests/hosts/test_conversion.py`.
"""

import json
import shutil
import signal
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import pytest
from tests.lab.hosts.join_support import OVENBIRD, asked, ovenbird
from tests.lab.labs import Topology
from tests.lab.operations import ended, kill_agent, killed, newest, refusal, warnings
from tests.waiting import eventually_sync

from ovenbird.client.client import Client
from ovenbird.model.errors import Timeout, Unavailable
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node, start_agent
from ovenbird_lab.lab.spec import parse

HOSTS = ["c1", "c2", "c3"]
NODES = [{"name": host, "roles": ["central", "compute"]} for host in HOSTS]
ADDRESS = "10.99.0.200"
NETWORK = "{kind: Network, name: blue, spec: {cidr: 192.168.1.0/24}}"


pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(900),
    pytest.mark.skipif(shutil.which("pacemakerd") is None, reason="Pacemaker is not installed"),
    pytest.mark.topology(Topology(parse({"name": "unnamed", "nodes": NODES}))),
]


@pytest.fixture(scope="module")
def lab(shared_lab: Lab) -> Lab:
    first = shared_lab.node("c1")
    # The conversion asks dpkg whether Pacemaker is installed, and a node has a /var/lib of its own.
    first.path("/var/lib/dpkg").mkdir()
    shutil.copyfile("/var/lib/dpkg/status", first.path("/var/lib/dpkg/status"))
    first.run([OVENBIRD, "apply", "-f", "-"], stdin=NETWORK).checked(subject="apply")
    return shared_lab


def assert_whole(node: Node, model: str) -> None:
    """Assert that all hosts serve the databases in a model, and that nothing is lost or left over."""
    (cluster,) = asked(node, "get", "clusters")["objects"]
    assert cluster["spec"].get("databases", "raft") == model
    assert "access.changed" not in node.logs()["agent"].read_text(), "RBAC stays on"
    assert {each["living"] for each in asked(node, "db", "members")["databases"].values()} == {len(HOSTS)}
    assert asked(node, "get", "network", "blue")["name"] == "blue"
    assert "conver" not in warnings(node)


def is_demoted(node: Node, host: str) -> bool:
    done = ovenbird(node, "get", "host", host, "-o", "json")
    return done.ok and "central" not in json.loads(done.stdout)["spec"]["roles"]


@contextmanager
def held_halfway(lab: Lab) -> Iterator[None]:
    """Once c3 has lost its role, keep the conversion from its next step by suspending a member on c2."""
    eventually_sync(lambda: is_demoted(lab.node("c1"), "c3"), within_s=60)
    held = [lab.node("c2").daemon(name) for name in ("agent", "nb")]
    for each in held:
        each.signal(signal.SIGSTOP)
    try:
        yield
    finally:
        for each in held:
            each.signal(signal.SIGCONT)


def is_over(node: Node, model: str) -> bool:
    """Poll as the commands of earlier versions do."""
    body = {"databases": model, "address": "", "accepted_risk": "", "dry_run": False}
    with suppress(Unavailable, Timeout):
        step = Client([node.path("/run/ovenbird/api.sock")]).post("/v1/databases", body)
        assert step.keys() == {"text", "waits", "is_over"}
        return bool(step["is_over"])
    return False


def test_conversion_is_aborted_after_its_command_and_its_agent_were_killed(lab: Lab) -> None:
    first = lab.node("c1")
    with killed(first, "db", "convert", "active-backup", "--address", ADDRESS) as id_:
        pass
    with held_halfway(lab):
        kill_agent(first)
        start_agent(first)
        eventually_sync(lambda: "waiting for the databases" in newest(first)["waiting"], within_s=30)
        assert refusal(first, "db", "convert", "active-backup", "--address", "10.99.0.201") == "busy"
        Client([first.path("/run/ovenbird/api.sock")]).post(f"/v1/operations/{id_}/abort", {})
    assert ended(first)["state"] == "aborted"
    assert_whole(first, "raft")
