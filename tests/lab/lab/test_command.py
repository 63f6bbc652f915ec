"""The `ovenbird lab` command as a user runs it, with the production agent on every node."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.interfaces.command import ovenbird
from tests.lab.labs import unique_name
from tests.waiting import eventually_sync

from ovenbird_lab.lab.lab import Lab, remove
from ovenbird_lab.lab.state import StateFile

pytestmark = [pytest.mark.lab, pytest.mark.daemons]

OVENBIRD = str(Path(sys.executable).with_name("ovenbird"))


class User:
    """Runs `ovenbird lab` commands against one lab."""

    def __init__(self, name: str) -> None:
        self.name = name

    def run(self, *words: str) -> subprocess.CompletedProcess[str]:
        environment = {**os.environ, "OVENBIRD_LAB": self.name}
        return subprocess.run(
            [OVENBIRD, "lab", *words], capture_output=True, text=True, timeout=90, env=environment, check=False
        )


@pytest.fixture(scope="module")
def user() -> Iterator[User]:
    """A user with a small lab that is ready."""
    user = User(unique_name())
    try:
        up = user.run("up", "--central", "1", "--gateways", "1", "--computes", "1")
        assert up.returncode == 0, up.stderr
        assert up.stderr.splitlines()[-1].endswith(f"lab {user.name} is ready")
        yield user
    finally:
        remove(user.name)


def test_ps(user: User) -> None:
    nodes = json.loads(user.run("ps", "--name", user.name, "-o", "json").stdout)["nodes"]
    assert [(node["node"], node["state"], node["roles"]) for node in nodes] == [
        ("c1", "up", ["central"]),
        ("g1", "up", ["gateway"]),
        ("n1", "up", ["compute"]),
        ("outside", "up", []),
    ]
    assert all(node["processes"] >= 6 for node in nodes[:3]), "init, the agent, the daemons and their monitors"


def test_exec_gives_output_and_exit_status(user: User) -> None:
    done = user.run("exec", "g1", "--", "sh", "-c", "hostname; exit 7")
    assert (done.returncode, done.stdout) == (7, "g1\n")
    assert user.run("exec", "g1", "--").returncode == 2
    assert "has no node g7" in user.run("exec", "g7", "--", "true").stderr


def test_bundle_and_db_exec_run_on_a_central_node(user: User, tmp_path: Path) -> None:
    listed = ovenbird("--lab", user.name, "db", "exec", "ovn-sbctl", "--bare", "--columns=name", "list", "Chassis")
    assert {"g1", "n1"} <= set(listed.out.split()), listed
    assert ovenbird("--lab", user.name, "db", "exec", "ovn-nbctl", "lsp-list", "none").status == 1
    file = tmp_path / "bundle.tar.gz"
    made = ovenbird("--lab", user.name, "bundle", file, "-o", "json", timeout_s=100).json
    assert (made["host"], made["file"], made["bytes"]) == ("c1", str(file), file.stat().st_size)
    assert "hosts/g1/ovn-controller.log" in made["files"]
    assert (file.stat().st_mode & 0o777, list(tmp_path.iterdir())) == (0o600, [file])
    assert ovenbird("--bundle", file, "status", "-o", "json").json["cluster"] == user.name
    assert not list(Lab.open(user.name).node("c1").path("/tmp").glob("*.tar.gz"))


def test_logs(user: User) -> None:
    assert "ovs-vswitchd" in user.run("logs", "g1").stdout
    assert "ovs_numa" in user.run("logs", "g1", "vswitchd", "-n", "500").stdout
    missing = user.run("logs", "g1", "northd")
    assert missing.returncode == 2
    assert "g1 has no log for northd" in missing.stderr


def test_kill_of_a_real_daemon(user: User) -> None:
    lab = Lab.open(user.name)
    victim = lab.nodes["g1"].daemon("ovs-vswitchd")
    done = user.run("fault", "kill", "g1", "ovs-vswitchd")
    assert (done.returncode, done.stderr) == (0, "SIGKILL to ovs-vswitchd on g1\n")
    assert not victim.is_alive
    eventually_sync(lambda: lab.nodes["g1"].pids().get("ovs-vswitchd"), within_s=20)


def test_faults_are_listed_and_healed_by_later_commands(user: User) -> None:
    assert user.run("fault", "stop", "c1", "nb").returncode == 0
    assert user.run("fault", "partition", "g1", "--plane", "data").returncode == 0
    kinds = [fault["kind"] for fault in json.loads(user.run("fault", "list", "-o", "json").stdout)["faults"]]
    assert kinds == ["stop", "partition"]
    assert user.run("fault", "heal").stderr.splitlines() == [
        "healed: partition g1 <-x-> all others, data plane only",
        "healed: stop of nb on c1",
    ]
    assert user.run("fault", "heal").stderr == "no fault is active\n"


@pytest.mark.parametrize(
    ("node", "daemon"),
    [("g1", "ovn-controller"), ("g1", "ovs-vswitchd"), ("g1", "ovsdb-server"), ("c1", "northd"), ("c1", "ovenbird")],
)
def test_every_daemon_exits_gracefully_and_is_restarted(user: User, node: str, daemon: str) -> None:
    lab = Lab.open(user.name)
    victim = lab.nodes[node].daemon(daemon)
    name = next(name for name, process in lab.nodes[node].pids().items() if process == victim)
    done = user.run("fault", "inject", "exit", node, "--set", f"daemon={daemon}")
    assert (done.returncode, done.stderr) == (0, f"graceful exit of {daemon} on {node}\n")
    assert not victim.is_alive
    eventually_sync(lambda: lab.nodes[node].pids().get(name), within_s=20)
    chassis = (
        lab.nodes["c1"].run(["ovn-sbctl", "--timeout=10", "--bare", "--columns=name", "list", "Chassis"]).checked()
    )
    assert "g1" in chassis.stdout.split(), "a restart keeps the chassis registered"


def test_any_kind_of_fault_can_be_injected_by_name(user: User) -> None:
    done = user.run("fault", "inject", "loss", "g1", "--set", "percent=50", "--set", "peers=c1,n1", "--limit", "60")
    assert (done.returncode, done.stderr) == (
        0,
        "loss of 50% g1 <-x-> c1,n1; heal with `ovenbird lab fault heal`\n",
    )
    listed = json.loads(user.run("fault", "list", "-o", "json").stdout)["faults"]
    assert [(fault["kind"], fault["limit_s"], fault["percent"]) for fault in listed] == [("loss", 60.0, 50)]
    assert user.run("fault", "heal").stderr == "healed: loss of 50% g1 <-x-> c1,n1\n"


def test_fault_kinds_lists_available_and_unavailable_faults(user: User) -> None:
    found = json.loads(user.run("fault", "kinds", "-o", "json").stdout)
    by_kind = {item["kind"]: item["parameters"] for item in found["kinds"]}
    assert by_kind["crash-loop"] == {"daemon": "", "times": "5"}
    assert {"kill", "stop", "power-off", "partition", "delay", "disk-full", "db-damage"} <= set(by_kind)
    assert "netem" in found["unavailable"]["reorder"]
    assert not set(by_kind) & set(found["unavailable"])


def test_power_cycle_and_repair(user: User) -> None:
    assert user.run("fault", "power-off", "c1").returncode == 0
    refused = user.run("exec", "c1", "--", "true")
    assert refused.returncode == 3
    assert "node c1 is off" in refused.stderr
    up = user.run("up")
    assert up.returncode == 0, up.stderr
    assert "c1 is on" in up.stderr


def test_up_restarts_an_agent_that_exited(user: User) -> None:
    assert user.run("fault", "kill", "n1", "agent").returncode == 0
    up = user.run("up")
    assert up.returncode == 0, up.stderr
    assert "restarted the agent on n1" in up.stderr
    assert user.run("fault", "heal").stderr == "no fault is active\n"


def test_up_timeout_reports_why_the_lab_is_not_ready(user: User) -> None:
    assert user.run("fault", "stop", "c1", "sb").returncode == 0
    late = user.run("up", "--timeout", "2")
    assert late.returncode == 75
    assert "is not ready after 2 s" in late.stderr
    assert "logs c1 agent" in late.stderr
    assert user.run("fault", "heal").returncode == 0
    assert user.run("up").returncode == 0


def test_bad_input(user: User) -> None:
    for words, part in (
        (("up", "--name", "Bad_Name"), "invalid lab name"),
        (("up", "--central", "2"), "1, 3 or 5 central"),
        (("up", "--central", "3"), "different topology"),
        (("fault", "kill", "g1", "nothing"), "daemon nothing is not running on g1"),
        (("fault", "inject", "earthquake", "g1"), "unsupported fault earthquake"),
        (("fault", "inject", "loss", "g1", "--set", "percent=lots"), "percent must be a number, not 'lots'"),
        (("fault", "inject", "loss", "g1", "--set", "colour=red"), "colour"),
        (("fault", "inject", "partition", "g1", "--set", "plane=moral"), "plane moral"),
        (("fault", "inject", "slow-fsync", "c1"), "dm-delay"),
        (("ps", "--name", "nowhere"), "there is no lab nowhere"),
    ):
        done = user.run(*words)
        assert done.returncode in (2, 3), words
        assert part in done.stderr, words


def test_down_twice() -> None:
    user = User(unique_name())
    assert user.run("up", "--central", "1", "--gateways", "0", "--computes", "0", "--no-wait").returncode == 0
    assert user.run("down").stderr == f"lab {user.name} was removed\n"
    again = user.run("down")
    assert (again.returncode, again.stderr) == (0, f"there is no lab {user.name}\n")


def test_global_lab_option_selects_the_lab() -> None:
    name = unique_name()

    def run(*words: str) -> str:
        clean = {key: value for key, value in os.environ.items() if key != "OVENBIRD_LAB"}
        done = subprocess.run([OVENBIRD, *words], capture_output=True, text=True, timeout=90, env=clean, check=True)
        return done.stdout + done.stderr

    try:
        run("--lab", name, "lab", "up", "--central", "1", "--gateways", "0", "--computes", "0", "--no-wait")
        nodes = json.loads(run("--lab", name, "lab", "ps", "-o", "json"))["nodes"]
        assert {node["lab"] for node in nodes} == {name}
        assert name in run("lab", "list")
        # Simulate the state file of a newer version. Listing must still work, and the lab must be removable.
        state = StateFile(name)
        data = json.loads(state.path.read_text())
        state.path.write_text(json.dumps({**data, "spec": {**data["spec"], "gizmos": 3}}))
        labs = {one["name"]: one for one in json.loads(run("lab", "list", "-o", "json"))["labs"]}
        assert labs[name] == {"name": name, "nodes": None, "up": None}
        assert "created by a newer version of Ovenbird" in run("lab", "list")
        assert run("lab", "down", name) == f"lab {name} was removed\n"
    finally:
        remove(name)
