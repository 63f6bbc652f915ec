"""Hosts are removed and replaced although commands and agents are killed halfway, in a real cluster."""

import json
import os
import signal
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

import pytest
from tests.lab.cluster.hosts.operations_support import kill_agent
from tests.lab.labs import Topology
from tests.waiting import eventually_sync

from ovenbird.client.client import Client
from ovenbird.model.errors import OvenbirdError
from ovenbird_lab.lab.joining import is_member
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node, start_agent

GATEWAYS = ("c2", "c3", "c4")
ROLES = ["central", "gateway"]
LAB_FILE = """
nodes:
  - {name: c1, roles: [central]}
  - {name: c2, roles: [central, gateway]}
  - {name: c3, roles: [central, gateway]}
  - {name: c4, roles: [gateway]}  # a lab cannot start with four central hosts
"""
pytestmark = [pytest.mark.lab, pytest.mark.timeout(400), pytest.mark.topology(Topology.of(LAB_FILE))]
ROUTER = """
{kind: ExternalNetwork, name: public, spec: {physnet: ext, cidr: 172.16.0.0/24, gateway: 172.16.0.254}}
---
{kind: Router, name: r1, spec: {external: {network: public, address: 172.16.0.1}}}
"""


class ChangingCluster:
    """c1, which is never removed, and three central gateways that take turns in leaving."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.first = lab.node("c1")

    def ask(self, path: str, body: Any = None, on: str = "c1") -> dict[str, Any]:
        """Send a request, and repeat it while the agents restart."""
        api = Client([self.lab.node(on).path("/run/ovenbird/api.sock")])

        def once() -> dict[str, Any]:
            try:
                return api.get(path) if body is None else api.post(path, body)
            except OvenbirdError as error:
                raise AssertionError(error.to_json()) from None

        return eventually_sync(once, within_s=60, every_s=0.3)

    def run(self, *words: str, on: str = "c1") -> dict[str, Any]:
        return json.loads(self.lab.node(on).run(["ovenbird", *words, "-o", "json"], timeout_s=120).stdout)

    def refusal(self, *words: str) -> str:
        return self.run(*words).get("error", {}).get("code", "")

    def newest(self, on: str = "c1") -> dict[str, Any]:
        return next(iter(self.ask("/v1/operations", on=on)["operations"]), {"id": ""})

    def ended(self, id_: str, on: str = "c1") -> dict[str, Any]:
        def now() -> Any:
            found = self.ask(f"/v1/operations/{id_}", on=on)["operation"]
            assert found["ended_s"], found
            return found

        return eventually_sync(now, within_s=120, every_s=0.3)

    def hosts(self) -> dict[str, dict[str, Any]]:
        return {one["name"]: one["spec"] for one in self.ask("/v1/objects?kind=Host")["objects"]}

    def members(self) -> list[list[str]]:
        """Return the hosts of each database's members. A member of a removed host has no name."""
        return [sorted(one["host"] for one in each["members"]) for each in self.ask("/v1/hosts")["databases"].values()]

    def drained(self) -> list[str]:
        return [one["name"] for one in self.ask("/v1/gateways")["gateways"] if one["drained"]]

    def active(self) -> str:
        return eventually_sync(lambda: self.ask("/v1/gateways")["routers"][0]["active"], within_s=60, every_s=0.3)

    def declare(self, name: str, **changes: Any) -> dict[str, Any]:
        document = {"kind": "Host", "name": name, "spec": self.ask(f"/v1/objects/Host/{name}")["spec"] | changes}
        return json.loads(self.first.run(["ovenbird", "apply", "-f-", "-ojson"], stdin=json.dumps(document)).stdout)

    def settle(self) -> list[str]:
        """Wait until every host could be removed, and return the gateways."""

        def gateways() -> list[str]:
            found = self.ask("/v1/gateways")["gateways"]
            assert all(one["good"] for one in found), found
            assert self.members() == [["c1", *(one["name"] for one in found)]] * 3
            self.ask("/v1/hosts/remove", {"host": self.active(), "dry_run": True})
            return [one["name"] for one in found]

        return eventually_sync(gateways, within_s=120, every_s=1)

    def spare(self) -> Node:
        """Return a machine that has left the cluster, after removing one if necessary."""
        members = self.settle()
        name = next((each for each in GATEWAYS if each not in members), "c4")
        if name in members:
            assert self.run("host", "remove", name)["left"]["host"] == name
        eventually_sync(lambda: "agent" not in self.lab.node(name).pids(), within_s=60)
        return self.lab.node(name)

    def join(self, node: Node, command: str) -> None:
        node.run([*command.split(), "--address", node.address], timeout_s=120).checked(subject=node.name)
        start_agent(node)

    def add(self, node: Node) -> None:
        token = self.ask("/v1/hosts/invite", {"host": node.name, "roles": ROLES})["token"]
        self.join(node, f"ovenbird join {token} --uplink ext=eth1")

    def complete(self) -> list[str]:
        """Add the spare machine if there is one, and return the three gateways."""
        if len(self.settle()) < len(GATEWAYS):
            self.add(self.spare())
        return eventually_sync(lambda: len(found := self.settle()) == len(GATEWAYS) and found, within_s=60)

    @contextmanager
    def started(self, *words: str, on: str = "c1") -> Iterator[tuple[str, subprocess.Popen[str]]]:
        """Run a command in the background, yield its operation's ID, and kill the command."""
        earlier = self.newest(on)["id"]
        options = {"start_new_session": True, "stderr": subprocess.PIPE, "text": True}
        with self.lab.node(on).popen(["ovenbird", *words], **options) as command:
            try:
                yield eventually_sync(lambda: (now := self.newest(on)["id"]) != earlier and now, within_s=30), command
            finally:
                os.killpg(command.pid, signal.SIGKILL)


@contextmanager
def moves_held(site: ChangingCluster) -> Iterator[None]:
    """Keep routers where they are. An agent would restart a suspended daemon at once, but not a paused ovn-northd."""
    nodes = [site.lab.node(name) for name in site.hosts()]
    control = ["ovs-appctl", "-T", "5", "-t", "/run/ovn/ovn-northd.ctl"]
    try:
        for node in nodes:
            node.run([*control, "pause"]).checked(subject=node.name)
        yield
    finally:
        for node in nodes:
            node.run([*control, "resume"]).checked(subject=node.name)


@pytest.fixture(scope="module")
def site(shared_lab: Lab) -> ChangingCluster:
    """Every test starts and ends with two or three gateways."""
    made = ChangingCluster(shared_lab)
    made.ask("/v1/apply", {"documents": [{"text": ROUTER}]})
    eventually_sync(lambda: "error" not in made.declare("c4", roles=ROLES), within_s=30, every_s=1)
    return made


def test_removal_ends_with_the_last_member_although_its_command_and_its_agent_are_killed(site: ChangingCluster) -> None:
    staying = ["c1", *site.complete()]
    target = site.lab.node(site.active())
    staying.remove(target.name)
    with site.started("host", "remove", target.name) as (id_, _):
        pass
    eventually_sync(lambda: any("deleted" in step for step in site.newest()["steps"]), within_s=60)
    kill_agent(site.first)
    start_agent(site.first)
    ended = site.ended(id_)
    assert (ended["state"], site.members(), site.drained()) == ("done", [staying] * 3, []), ended
    assert (ended["result"]["left"]["routers"], site.active() in staying) == (["r1"], True)
    eventually_sync(lambda: not is_member(target), within_s=60)


def test_replacement_waits_without_its_command_excludes_other_changes_and_passes_the_settings_on(
    site: ChangingCluster,
) -> None:
    new = site.spare()
    old, other = site.settle()
    assert "error" not in site.declare(old, zone="east", weight=7)
    eventually_sync(lambda: "weight: 7" in site.first.path("/var/lib/ovenbird/cluster.yaml").read_text(), within_s=30)
    site.settle()
    with site.started("host", "replace", old, new.name) as (id_, command):
        join = next(line for line in command.stderr if line.startswith("ovenbird join"))
    eventually_sync(lambda: site.newest()["needs_operator"], within_s=30)
    assert site.refusal("host", "remove", other) == site.refusal("db", "restart", other) == "busy"
    assert site.declare(other, roles=["gateway"])["error"]["code"] == "busy"
    kill_agent(site.first)
    start_agent(site.first)
    site.join(new, join)
    ended = site.ended(id_)
    assert (ended["state"], site.members()) == ("done", [sorted(["c1", other, new.name])] * 3), ended
    assert {key: site.hosts()[new.name][key] for key in ("zone", "weight")} == {"zone": "east", "weight": 7}


def test_aborted_removal_undrains_its_host(site: ChangingCluster) -> None:
    gateways, target = site.settle(), site.active()
    with moves_held(site), site.started("host", "remove", target) as (id_, _):
        eventually_sync(lambda: site.drained() == [target], within_s=30)
        assert site.refusal("gateway", "undrain", target) == "busy"
        assert site.run("operation", "abort", id_)["operation"]["state"] == "aborted"
    assert (site.drained(), site.settle()) == ([], gateways)


def test_upgrade_excludes_the_removal_of_a_host_whose_agent_alone_is_down(site: ChangingCluster) -> None:
    upgraded, other = site.settle()[:2]
    assert "error" not in site.run("upgrade", "host", upgraded, "--again")
    id_ = site.newest()["id"]
    try:
        assert site.refusal("host", "remove", other) == "busy"
        kill_agent(site.lab.node(other))
        eventually_sync(lambda: any(one["subject"] == other for one in site.run("status")["reasons"]), within_s=40)
        assert site.refusal("host", "remove", other, "--force") == "busy"
    finally:
        start_agent(site.lab.node(other))
        site.run("operation", "abort", id_)


def test_of_two_crossed_removals_one_completes_and_nothing_stays_drained(site: ChangingCluster) -> None:
    spare = site.spare()
    pair = site.settle()
    with ThreadPoolExecutor(2) as pool:
        done = list(pool.map(lambda target, on: site.run("host", "remove", target, on=on), pair, reversed(pair)))
    assert sorted(one.get("error", {}).get("code", "") for one in done) == ["", "busy"], done
    assert (site.drained(), len(site.hosts())) == ([], 2)
    site.add(spare)


def test_another_host_finishes_a_removal_whose_agent_stays_down(site: ChangingCluster) -> None:
    gateways, target = site.complete(), site.active()
    executor = next(site.lab.node(name) for name in gateways if name != target)
    with moves_held(site), site.started("host", "remove", target, on=executor.name) as run:
        kill_agent(executor)
    try:
        ended = site.ended(run[0])
    finally:
        start_agent(executor)
    assert (ended["state"], ended["executor"] in (executor.name, target)) == ("done", False), ended


@pytest.mark.destructive
def test_dead_host_is_replaced_during_a_pause_and_the_wait_for_its_successor_blocks_nothing(
    site: ChangingCluster,
) -> None:
    new = site.spare()
    old, other = site.settle()
    site.declare(old, weight=9)
    site.settle()
    site.ask("/v1/pause", {"reason": "a test", "for_s": 600})
    began_ms = 1000 * time.time()
    site.lab.power_off(old)
    join = eventually_sync(lambda: site.run("host", "replace", old, new.name).get("join"), within_s=60, every_s=1)
    id_ = site.newest()["id"]
    assert site.members() == [["c1", other]] * 3
    eventually_sync(lambda: not site.refusal("resume"), within_s=30)
    eventually_sync(lambda: not site.refusal("db", "move-leader", other), within_s=30, every_s=1)
    kill_agent(site.first)
    start_agent(site.first)
    site.join(new, join)
    assert (site.ended(id_)["state"], site.hosts()[new.name]["weight"]) == ("done", 9)
    events = site.run("events", "--last", "5000")["events"]
    about_old = [one["kind"] for one in events if one["subject"] == old and one["at_ms"] >= began_ms]
    assert "host.back" not in about_old
