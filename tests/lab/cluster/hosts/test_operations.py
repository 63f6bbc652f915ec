"""Restarts, leadership transfers and upgrades complete although their command or an agent is killed halfway."""

import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
from tests.lab.cluster.hosts.operations_support import kill_agent
from tests.lab.cluster.hosts.upgrade_support import has_rebooted
from tests.lab.cluster.site import CENTRALS, FULL, RunningCluster, quiet
from tests.waiting import eventually_sync

from ovenbird.client.client import Client
from ovenbird_lab.lab.node import Node, start_agent

pytestmark = [pytest.mark.lab, pytest.mark.topology(FULL)]
COMMANDS = {"restart": ("db", "restart"), "move-leader": ("db", "move-leader"), "upgrade": ("upgrade", "host")}


def newest(node: Node) -> dict[str, Any]:
    """Return the most recent operation according to one central host."""
    api = Client([node.path("/run/ovenbird/api.sock")])
    return next(iter(quiet(lambda: api.get("/v1/operations"))["operations"]), {"id": "", "state": "done"})


@contextmanager
def held_halfway(executor: Node, target: Node, words: tuple[str, ...]) -> Iterator[subprocess.Popen[bytes]]:
    """Start an operation, and keep it waiting for its target by suspending that host's agent."""
    earlier = eventually_sync(lambda: newest(executor), within_s=10)["id"]  # its agent may have just been restarted
    agent = target.daemon("agent")
    agent.signal(signal.SIGSTOP)
    command = executor.popen(["ovenbird", *words, target.name], start_new_session=True, stderr=subprocess.DEVNULL)
    try:
        eventually_sync(lambda: (now := newest(executor))["id"] != earlier and now["waiting"], within_s=20)
        yield command
    finally:
        os.killpg(command.pid, signal.SIGKILL)
        command.wait(10)
        agent.signal(signal.SIGCONT)


def leaders(site: RunningCluster) -> set[str | None]:
    return {one["leader"] for one in site.status()["databases"].values()}


def roles(site: RunningCluster) -> tuple[Node, Node, Node]:
    """Return the leader of NB as the target, and the two other central hosts."""
    target = site.status()["databases"]["nb"]["leader"]
    executor, observer = (site.lab.node(name) for name in CENTRALS if name != target)
    return site.lab.node(target), executor, observer


@pytest.mark.parametrize(
    ("kind", "victim"),
    [(kind, victim) for kind in COMMANDS for victim in ("command", "target", "executor", "executor-for-good")],
)
def test_operation_completes_after_a_kill(breakable: RunningCluster, kind: str, victim: str) -> None:
    site = breakable
    target, executor, observer = roles(site)
    servers = {name: target.daemon(name) for name in ("nb", "sb", "ovenbird")}
    words = COMMANDS[kind] + (("--again",) if kind == "upgrade" else ())
    with held_halfway(executor, target, words):
        if victim != "command":
            kill_agent(node := target if victim == "target" else executor)
            if victim != "executor-for-good":
                start_agent(node)
    if kind == "upgrade":
        eventually_sync(lambda: newest(observer)["needs_operator"], within_s=90)
        assert any("backup" in step for step in newest(observer)["steps"])
        eventually_sync(lambda: not leaders(site) & {target.name, None}, within_s=10)
        has_rebooted(site)
    eventually_sync(lambda: newest(observer)["state"] != "running", within_s=120)
    ended = newest(observer)
    assert (ended["kind"], ended["host"], ended["state"]) == (kind, target.name, "done"), ended
    assert (ended["executor"] != executor.name) == (victim == "executor-for-good"), ended
    eventually_sync(lambda: not leaders(site) & {target.name, None}, within_s=10)
    assert {server.is_alive for server in servers.values()} == {kind != "restart"}


def test_aborted_restart_restarts_nothing(breakable: RunningCluster) -> None:
    target, executor, observer = roles(breakable)
    server = target.daemon("sb")
    with held_halfway(executor, target, COMMANDS["restart"]) as command:
        assert observer.run(["ovenbird", "operation", "abort", newest(executor)["id"]]).ok
        eventually_sync(lambda: os.waitid(os.P_PID, command.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT), within_s=10)
    assert command.returncode == 3
    assert executor.run(["ovenbird", "db", "move-leader", target.name], timeout_s=60).ok
    assert server.is_alive
