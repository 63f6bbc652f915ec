"""Whichever other task of the agent fails, every daemon is started and supervised."""

import signal
import sys
from pathlib import Path

import pytest
from tests.lab.labs import Topology, await_healthy
from tests.waiting import eventually_sync

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(1200),
    pytest.mark.topology(Topology.of("nodes: [{name: h1, roles: [central, gateway, compute]}]")),
]

SUPERVISORS = {
    **{"database-nb": "ovnnb_db", "database-sb": "ovnsb_db", "database-ovenbird": "db", "northd": "ovn-northd"},
    **{"conf-db": "ovsdb-server", "vswitchd": "ovs-vswitchd", "switch": "ovs-vswitchd"},
    **{"ovn-controller": "ovn-controller", "southbound": "ovnsb_relay"},
}
"""Task -> the daemon that cannot do without it."""
DAEMONS = set(SUPERVISORS.values())


def boot(lab, monkeypatch, failing):
    node, source = lab.node("h1"), Path(__file__).with_name("failing_agent.py").read_text()
    monkeypatch.setattr("ovenbird_lab.lab.node.agent_command", lambda: [sys.executable, "-c", source])
    lab.power_off("h1")
    lab.power_on("h1", agent=False)
    node.path("/run/failing").write_text(failing)
    lab.up()
    await_daemons(node, "the boot")
    return node


def await_daemons(node, after, killed=()):
    def are_running():
        assert not DAEMONS - {name for name, process in node.pids().items() if process not in killed}, after
        return True

    eventually_sync(are_running, within_s=20, every_s=0.1)


def assert_restarts(node, names, after):
    killed = [node.daemon(name) for name in names]
    for process in killed:
        process.signal(signal.SIGKILL)
    await_daemons(node, after, killed)


def test_daemons_start_and_restart_while_all_other_tasks_fail(lab, monkeypatch):
    node = boot(lab, monkeypatch, " -".join(["*", *SUPERVISORS]))
    assert_restarts(node, DAEMONS, "all failures")
    assert node.path("/run/tasks/nb-lineage").read_text() == "failed"
    node.path("/run/failing").write_text("")
    await_healthy(lab)


def test_daemons_restart_while_each_task_fails_in_turn(lab, monkeypatch):
    node = boot(lab, monkeypatch, "")
    await_healthy(lab)
    tasks = sorted(node.path("/run/tasks").iterdir())
    assert len(tasks) > 80
    for task in tasks:
        node.path("/run/failing").write_text(task.name)
        eventually_sync(lambda task=task: not task.exists() or task.read_text(), within_s=20)
        assert_restarts(node, DAEMONS - {SUPERVISORS.get(task.name)}, task.name)
    node.path("/run/failing").write_text("")
    await_healthy(lab)
