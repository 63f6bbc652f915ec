"""Each kind of lab fault is one problem in the status, and the repair that the status prints works.

Labs have no systemd, so tests/hosts/test_production_layout.py runs the repairs that need `systemctl`.
"""

import re
import time
from dataclasses import dataclass, field

import pytest
from tests.lab.cluster.site import CENTRALS, FULL, OUTSIDE, RunningCluster, ping
from tests.lab.guest_events import shell
from tests.lab.labs import or_skip
from tests.waiting import eventually_sync

from ovenbird.plan.status.reason import UNKNOWN_GRACE_S
from ovenbird_lab.drill.run.fault import make_fault
from ovenbird_lab.lab.faults import KINDS, heal

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600), pytest.mark.topology(FULL)]
SETTLED_S = UNKNOWN_GRACE_S + 7
"""By then, everything that a fault makes unknown is a reason too."""
RESTART_AGENT = "systemctl restart ovenbird"


@dataclass(frozen=True)
class Case:
    kind: str
    host: str
    parameters: dict[str, object] = field(default_factory=dict)
    title: str = ""
    """A pattern for the problem's title."""
    repair: str = ""

    def __str__(self) -> str:
        return "-".join(map(str, (self.kind, self.host, *self.parameters.values())))

    def inject(self, site: RunningCluster) -> None:
        fault = or_skip(make_fault(site.lab, self.kind, [self.host], **self.parameters))
        fault.inject()


LASTING = (
    Case("kill", "g1", {"daemon": "agent"}, "the agent on g1 is not reporting", RESTART_AGENT),
    Case("stop", "c3", {"daemon": "agent"}, "the agent on c3 is not reporting", RESTART_AGENT),
    Case("stand-still", "n1", title="n1 is down"),
    Case("power-off", "g1", title="g1 is down"),
    Case("link-down", "g1", {"interface": "eth1"}, "g1.*no carrier"),
    Case("link-flap", "g2", {"interface": "eth1", "times": 30}, "g2"),
    Case("partition", "g1", {"plane": "data"}, "g1 is up, but its tunnels"),
    Case("partition", "n1", {"plane": "control"}, "n1"),
    Case("loss", "g1", {"plane": "data", "percent": 20}, "g1: its tunnels .* lose"),
    Case("next-hop-cut", "g2", title="g2.*next hop"),
    Case("uplink-loss", "g1", title="g1: its uplink to ext loses"),
    Case("ip-drop", "g1", title="g1 does not forward"),
    Case("drain", "g1", title="drained: g1", repair="ovenbird gateway undrain g1"),
    Case("disk-full", "c3", title="c3.* is full"),
    Case("disk-stall", "c3", title="the database disk on c3"),
    Case("disk-replaced", "c3", title="c3 is down"),
)
TOLERATED = (
    Case("exit", "n1", {"daemon": "ovs-vswitchd"}),
    Case("stop", "g2", {"daemon": "ovn-controller"}),
    Case("crash-loop", "n2", {"daemon": "ovn-controller", "times": 4}),
    Case("flows-lost", "g1"),
    Case("db-damage", "c3", {"daemon": "ovnnb_db"}),
    Case("raft-failpoint", "c3", {"daemon": "ovnnb_db", "scenario": "stop-raft-rpc"}),
    Case("rate", "n1"),
    Case("delay", "n1"),
    Case("arp-policer", "g1"),
    Case("clock-jump", "n2"),
    Case("cpu-load", "n1", {"processes": 1}),
    Case("cpu-quota", "n1"),
)
"""The cluster repairs or withstands these, so the status may show no problem at all."""
PROCEDURES = {"rebalance", "move-leader", "recover", "backup", "restore", "central-role", "new-address"}
"""Kinds with which a drill acts as the operator. Nothing is broken when they have finished."""


def settled_problems(site: RunningCluster, title: str) -> list[dict]:
    """Return the problems once one of them has the title and all symptoms have had time to appear."""
    began_s, history = time.monotonic(), []

    def settled_status() -> dict:
        status, elapsed_s = site.status(), time.monotonic() - began_s
        titles = [problem["title"] for problem in status["matters"]]
        if titles not in history:
            history.append(titles)
            rules = sorted({f"{reason['rule']}({reason['subject']})" for reason in status["reasons"]})
            print(f"{elapsed_s:.0f} s: {titles}, from {' '.join(rules)}")  # noqa: T201 - shown after a failure
        assert elapsed_s > SETTLED_S
        assert re.search(title, "\n".join(titles)), titles
        return status

    return eventually_sync(settled_status, within_s=60, every_s=2)["matters"]


def run_repair(site: RunningCluster, problem: dict) -> None:
    if not (repair := problem["repair"]):
        return
    assert f"`{repair['command']}`" in " ".join(problem["steps"])
    if not repair["command"].startswith("systemctl"):
        shell(site.lab.node(repair["host"] or "c1"), repair["command"])
        site.settled()


def test_every_kind_of_fault_has_a_case() -> None:
    assert {case.kind for case in (*LASTING, *TOLERATED)} == KINDS.keys() - PROCEDURES


@pytest.mark.parametrize("case", LASTING, ids=str)
def test_lasting_fault_is_one_problem(breakable: RunningCluster, case: Case) -> None:
    case.inject(breakable)
    problems = settled_problems(breakable, case.title)
    assert len(problems) == 1, problems
    assert (problems[0]["repair"] or {}).get("command", "") == case.repair
    run_repair(breakable, problems[0])


@pytest.mark.parametrize("case", TOLERATED, ids=str)
def test_tolerated_fault_is_at_most_one_problem(breakable: RunningCluster, case: Case) -> None:
    case.inject(breakable)
    problems = settled_problems(breakable, case.title)
    assert len(problems) <= 1, problems
    for problem in problems:
        assert case.host in problem["title"]
        run_repair(breakable, problem)


GATEWAYS, COMMAND = ("g1", "g2"), "/etc/ovenbird/event-command"
ALL_LOST, NO_CHANGES = "all external traffic through the gateways is lost", "changes are blocked, at least on c1"


@pytest.mark.parametrize(
    ("kind", "hosts", "parameters", "impact"),
    [
        ("link-down", GATEWAYS, {"interface": "eth1"}, ALL_LOST),
        ("next-hop-cut", GATEWAYS, {}, ALL_LOST),
        ("power-off", GATEWAYS, {}, ALL_LOST),
        ("ip-drop", GATEWAYS, {}, "the external traffic on public may be lost"),
        ("kill", GATEWAYS, {"daemon": "agent"}, ""),
        ("power-off", ("c2", "c3"), {}, NO_CHANGES),
    ],
    ids=lambda value: "-".join(value) if isinstance(value, tuple) else str(value)[:12],
)
def test_impact_of_a_fault_on_all_hosts_of_a_role_agrees_with_packets(
    breakable: RunningCluster, kind, hosts, parameters, impact
):
    for host in hosts:
        Case(kind, host, parameters).inject(breakable)

    def has_impact() -> bool:
        status = breakable.status()
        assert (status["impact"], status["verdict"] != "healthy") == (impact, True), status["matters"]
        return status["verdict"] == ("down" if impact in (ALL_LOST, NO_CHANGES) else "degraded")

    eventually_sync(has_impact, within_s=45, every_s=1)
    assert ping(breakable.workload("vm1"), OUTSIDE) == ("lost" not in impact)


def test_loss_of_the_quorum_is_logged_afterwards_and_reaches_the_event_command(breakable: RunningCluster) -> None:
    began_s, script = time.monotonic(), "printf '#!/bin/sh\\ncat >> /tmp/events\\n' > $0; chmod 700 $0"
    for host in CENTRALS:
        breakable.lab.node(host).run(["sh", "-ec", script, COMMAND], timeout_s=10).checked(subject=host)
    try:
        for host in ("c2", "c3"):
            Case("power-off", host).inject(breakable)
        eventually_sync(lambda: time.monotonic() - began_s > 45, within_s=60, every_s=1)
        heal(breakable.lab)
        breakable.lab.up()

        def logged() -> list[str]:
            events = breakable.api.get("/v1/events")["events"]
            texts = [one["text"] for one in events if one["kind"] in ("database.quorum_back", "host.back")][:3]
            assert sorted(text.split()[0] for text in texts) == ["c2", "c3", "the"]
            return texts

        assert all(re.search(r"after (1 min |[3-5]\d s)", text) for text in eventually_sync(logged, within_s=60))
        breakable.settled()
        breakable.apply("{kind: SecurityGroup, name: told}")
        breakable.delete(("SecurityGroup", "told"))

        def given() -> str:
            return "".join(shell(breakable.lab.node(host), "cat /tmp/events || true") for host in CENTRALS)

        eventually_sync(lambda: "deleted SecurityGroup/told" in given(), within_s=20)
        assert given().count('"text": "created SecurityGroup/told"') == given().count("database.quorum_back") == 1
    finally:
        for host in CENTRALS:
            breakable.lab.node(host).run(["rm", "-f", COMMAND], timeout_s=10)
