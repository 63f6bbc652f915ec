"""Starts, interrupts and follows operations in a lab."""

import json
import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

from tests.lab.hosts.join_support import OVENBIRD, ovenbird
from tests.waiting import eventually_sync

from ovenbird.client.client import Client
from ovenbird.model.errors import Timeout, Unavailable
from ovenbird_lab.lab.node import Node

NONE = {"id": "", "state": "", "steps": [], "waiting": ""}


def newest(node: Node) -> dict[str, Any]:
    """Return the most recent operation other than a removal; `NONE` if there is none or the API is restarting."""
    with suppress(Unavailable, Timeout):
        listed = Client([node.path("/run/ovenbird/api.sock")]).get("/v1/operations")["operations"]
        return next((each for each in listed if each["kind"] != "remove-host"), NONE)
    return NONE


def ended(node: Node, after: str = "", within_s: float = 240) -> dict[str, Any]:
    """Wait until the most recent operation has ended, unless its ID is `after`, and return it."""

    def has_ended() -> dict[str, Any]:
        now = newest(node)
        assert now["id"] != after, now
        assert now["state"] in ("done", "failed", "aborted"), now
        return now

    return eventually_sync(has_ended, within_s=within_s, every_s=0.5)


@contextmanager
def killed(node: Node, *words: str) -> Iterator[str]:
    """Run a command until it has started an operation, yield the ID, and then kill the command."""
    earlier = newest(node)["id"]
    command = node.popen([OVENBIRD, *words], start_new_session=True, stdout=subprocess.DEVNULL)
    try:
        yield eventually_sync(lambda: (now := newest(node)["id"]) != earlier and now, within_s=30)
    finally:
        os.killpg(command.pid, signal.SIGKILL)
        command.wait(10)


def kill_agent(node: Node) -> None:
    agent = node.daemon("agent")
    agent.signal(signal.SIGKILL)
    assert agent.wait_gone(timeout_s=10)


def refusal(node: Node, *words: str) -> str:
    """Return the code of the error with which a command is refused."""
    done = ovenbird(node, *words, "-o", "json")
    assert done.status == 3, (done.stdout, done.stderr)
    return str(json.loads(done.stdout)["error"]["code"])


def warnings(node: Node) -> str:
    """Return the warnings of `ovenbird status` as one text."""
    return "\n".join(json.loads(ovenbird(node, "status", "-o", "json").stdout)["warnings"])


def remove_dead(node: Node, name: str) -> None:
    """Remove a host that has just been powered off, as soon as it counts as down."""

    def remove() -> bool:
        done = node.run([OVENBIRD, "host", "remove", name], timeout_s=180)
        assert done.ok, done.stderr
        return True

    eventually_sync(remove, within_s=90, every_s=3)


def write_mark(node: Node, key: str, value: object) -> None:
    """Set a key in `Cluster.marks` to a JSON value, through a central host's own database server."""
    mutations = [["marks", "delete", ["set", [key]]], ["marks", "insert", ["map", [[key, json.dumps(value)]]]]]
    change = {"op": "mutate", "table": "Cluster", "where": [], "mutations": mutations}
    words = ["ovsdb-client", "transact", "unix:/run/ovenbird/db.sock", json.dumps(["Ovenbird", change])]
    assert json.loads(node.run(words).checked(subject=key).stdout) == [{"count": 1}]
