"""The text output of `ovenbird status` for a healthy and a degraded snapshot."""

import json
import time
from dataclasses import replace

import click
from tests.core.status.health_support import DEAD_G1, healthy, router, with_bfd

from ovenbird.api.http.boundary import json_text
from ovenbird.api.status.render import render_status, render_summary
from ovenbird.cli.status.status import as_text
from ovenbird.model.reports.facts import NO_FACTS, NorthdState
from ovenbird.plan.election.heartbeat import ControllerHeartbeat, takeover_evidence
from ovenbird.plan.status.assessment import evaluate_health
from ovenbird.plan.status.observation import Member, MemberState, Report

REPORTS = {name: Report(facts=NO_FACTS, host_now_s=0.0) for name in ("g1", "g2")}

HEALTHY = """\
HEALTHY  cluster lab, as seen from c1 at 13:46:40

DATABASE  LEADER  TERM  QUORUM  MEMBERS
nb        c1      3     yes     c1 leader, c2 follower, c3 follower
sb        c1      3     yes     c1 leader, c2 follower, c3 follower
ovenbird  c1      3     yes     c1 leader, c2 follower, c3 follower

northd:      c1 active, c2 standby, c3 standby
controller:  c2, epoch 7, last confirmed write 1 s ago; revision declared 4, in NB 4

CHASSIS  REGISTERED  NB_CFG   HEARTBEAT  BFD
g1       yes         current  2 s ago    2 up
g2       yes         current  2 s ago    2 up
n1       yes         current  2 s ago    2 up
n2       yes         current  2 s ago    -

ROUTER  MODE            ACTIVE GATEWAY  SINCE            STANDBYS
r1      active-standby  g1              3 h ago (unfit)  g2 (99)"""

DEGRADED = """\
DEGRADED  cluster lab, as seen from c1 at 13:46:40
   ! g1 is down or unreachable
       r1 is active on g2 instead of its preferred gateway g1
       r1 has no standby gateway (down: g1)
     > Run `ping g1` to check whether it is reachable
     > Power on g1 or repair its network; it rejoins automatically
     > Only if it is permanently lost: run `ovenbird host remove g1`
   ! nb: no response from c3 (no response within 1 s)
     > If c3 is up, check that its firewall accepts the database ports on the interface that has its address. \
If it does, and c3 is not overloaded, its server is hung: run `systemctl restart 'ovenbird-*_db.service'` on c3

DATABASE  LEADER  TERM  QUORUM  MEMBERS
nb        c1      3     yes     c1 leader, c2 follower, c3 unknown
sb        c1      3     yes     c1 leader, c2 follower, c3 follower
ovenbird  c1      3     yes     c1 leader, c2 follower, c3 follower

northd:      c1 active, c2 standby, c3 unknown (no heartbeat for 40 s)
controller:  unknown, epoch unknown, last confirmed write unknown; revision declared unknown, in NB unknown

CHASSIS  REGISTERED  NB_CFG   HEARTBEAT  BFD
g1       yes         current  2 s ago    UNREACHABLE from its peers
g2       yes         current  2 s ago    1 up, DOWN to g1
n1       yes         current  2 s ago    1 up, DOWN to g1
n2       yes         current  2 s ago    -

ROUTER  MODE            ACTIVE GATEWAY  SINCE            STANDBYS
r1      active-standby  g2              3 h ago (unfit)  g1 (100) DOWN"""


def response_to(snapshot) -> dict:
    health = evaluate_health(snapshot)
    activity = {"pause": None, "operations": [], "backup": {"host": snapshot.observer, "made_s": None}}
    summary = render_summary(snapshot, health, {"c3": "10.0.0.3"}, activity)
    response = json.loads(json_text(render_status(snapshot, health, summary, {}, ())))
    del response["backup"], response["tasks"]  # as from an older server
    return response


def text_of(snapshot, monkeypatch) -> str:
    monkeypatch.setattr(time, "localtime", time.gmtime)
    seen = response_to(snapshot)
    for each in seen["routers"] or ():
        each |= {"since_ms": 1000 * (seen["at_s"] - 3 * 3600), "cause": "unfit"}
    return click.unstyle(as_text(seen))


def test_healthy_cluster(monkeypatch):
    assert text_of(healthy(reports=REPORTS), monkeypatch) == HEALTHY


def test_a_standby_without_a_recent_report_is_unknown(monkeypatch):
    assert text_of(healthy(), monkeypatch).endswith("g2 (99) unknown")


def test_wide_output_shows_who_performs_each_task(monkeypatch):
    tasks = [
        {"what": "remember neighbors", "by": "ovenbird", "why": "OVN forgets them"},
        {"what": "forward", "by": "ovn", "why": ""},
    ]
    seen = response_to(healthy()) | {"tasks": tasks}
    text = click.unstyle(as_text(seen, is_wide=True))
    assert text.endswith("""
TASK                DONE BY   WHY NOT OVN
remember neighbors  Ovenbird  OVN forgets them
forward             OVN       -""")
    assert as_text(seen, is_wide=True).startswith(as_text(seen))
    assert as_text(response_to(healthy()), is_wide=True).endswith("unknown"), "an older server does not report tasks"


def test_degraded_cluster_lists_its_problems_first(monkeypatch):
    seen = with_bfd(**DEAD_G1)
    unknown = Member(host="c3", remote="tcp:10.0.0.3:6641", state=MemberState.UNKNOWN, why="no response within 1 s")
    first, *others = seen.databases
    trouble = replace(
        seen,
        databases=(replace(first, members=(*first.members[:2], unknown)), *others),
        northds=(
            *seen.northds[:2],
            replace(seen.northds[2], state=NorthdState.UNKNOWN, why="no heartbeat for 40 s"),
        ),
        controller=type(seen.controller)(why="the Ovenbird database cannot be reached"),
        routers=(router(active="g2"),),
    )
    assert text_of(trouble, monkeypatch) == DEGRADED


def test_controller_takeover_is_reported_in_one_line(monkeypatch):
    pulse = ControllerHeartbeat(epoch=12345, holder="central-1", beat=12_345_678, since_s=100.0)
    seen = replace(healthy(), controller=replace(healthy().controller, taken=takeover_evidence(pulse, 103.04)))
    lines = text_of(seen, monkeypatch).splitlines()
    (line,) = [line for line in lines if "takeover:" in line]
    assert line.startswith("takeover:    from central-1: heartbeat 12345678 of epoch 12345 stalled for 3.0 s")
    assert len(line) <= 120


def test_unknown_routers_are_shown_as_unknown(monkeypatch):
    text = text_of(replace(healthy(), routers=None, routers_why="SB: no response"), monkeypatch)
    assert text.endswith("routers: unknown")
    assert "the routers' active gateways are unknown (SB: no response)" in text


def test_every_line_fits_a_terminal_of_120_columns(monkeypatch):
    assert all(len(line) <= 120 for line in text_of(healthy(), monkeypatch).splitlines())
