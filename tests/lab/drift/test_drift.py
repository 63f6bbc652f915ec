"""Changes one thing at a time. If traffic stops or no guest can be plugged in, that must be repaired or named.

`OVENBIRD_DRIFT` is a regular expression that selects changes by name. `pytest -s` shows each outcome.
"""

import os
import random
import re
import time
from collections import Counter

import pytest
from tests.lab.cluster.site import RunningCluster
from tests.lab.drift.changes import AREAS, REINSTALL, RESTART
from tests.lab.drift.traffic import EVERYTHING, Traffic
from tests.waiting import eventually_sync

from ovenbird_lab.lab.node import restart_agent

pytestmark = [pytest.mark.lab, pytest.mark.topology(EVERYTHING), pytest.mark.timeout(2400)]
PROMISED_S, LASTING_S = 30, 4
"""A finding counts only if it lasts, because a repair in progress causes some too."""
UNRELATED = re.compile(r"CPU|BFD is slowed|failed over repeatedly|is lagging|hold-down|police or lose")


@pytest.fixture(scope="module")
def traffic(shared_lab):
    return Traffic(RunningCluster(shared_lab))


def findings(site):
    """Return what the status names, first things first, each with the host and the command of its repair."""
    status = site.status()
    repairs = {one["message"]: one.get("repair") for one in status["reasons"]}
    found = {one["title"]: repairs.get(one["title"]) for one in status["matters"]}
    found |= {warning["message"]: warning["repair"] for warning in status["warning_details"]}
    return {re.sub(r"\d+ s\b", "N s", text): repair for text, repair in found.items() if not UNRELATED.search(text)}


def shell(site, host, script):
    script = script.replace("systemctl restart ovenbird-ovn-controller", REINSTALL)  # labs have no systemd
    script = script.replace("systemctl restart ovenbird-ovs-vswitchd", RESTART)
    return site.lab.node(host or "c1").run(["sh", "-c", script], timeout_s=30)


def outcome(traffic, change):
    site = traffic.site
    known, since_s = findings(site), {}
    deadline_s = time.monotonic() + PROMISED_S
    shell(site, change.host, change.do)
    if not traffic.broken():
        return "harmless", ""
    while broken := traffic.broken():
        new = {text: repair for text, repair in findings(site).items() if text not in known}
        since_s = {text: since_s.get(text, time.monotonic()) for text in new}
        first = next(iter(new), None)
        if first and time.monotonic() - since_s[first] > LASTING_S:
            if repair := new[first]:
                done = shell(site, repair["host"], repair["command"])
                try:
                    traffic.await_all(within_s=10)
                except AssertionError as error:
                    return "missed", f"{first}: the command has not helped: {done.stderr} {error}"
            return "named", first
        if min(since_s.values(), default=time.monotonic()) > deadline_s:
            return "missed", ", ".join(broken)
    return "repaired", ""


def renew_budget(node):
    """An agent gives up after five restarts of ovn-controller."""
    log = node.path("/var/log/ovenbird/agent.log")
    before = log.read_text().count("switch.ready")
    restart_agent(node)
    eventually_sync(lambda: log.read_text().count("switch.ready") > before, within_s=15, every_s=0.5)


def recover(traffic, change):
    """Return what stays broken and unnamed after a change was undone. A restart of the switch lets the search go on."""
    try:
        traffic.await_all(within_s=10)
    except AssertionError as error:
        named = list(findings(traffic.site))
        line = f"{'named' if named else 'missed'} after the undo: {change.name}: {error}: {named}"
        print(line, flush=True)  # noqa: T201
        shell(traffic.site, change.host, RESTART)
        traffic.await_all()
        return [] if named else [line]
    return []


def search(traffic, changes):
    site, counts, missed = traffic.site, Counter(), []
    for change in (one for one in changes if re.search(os.environ.get("OVENBIRD_DRIFT", ""), one.name)):
        began_s = time.monotonic()
        result, detail = outcome(traffic, change)
        counts[result] += 1
        line = f"{result} after {time.monotonic() - began_s:.0f} s: {change.host}: {change.name}: {detail}"
        print(line, flush=True)  # noqa: T201
        missed += [line] if result == "missed" else []
        if change.undo != REINSTALL or result != "repaired":
            shell(site, change.host, change.undo)
        if is_sticky := "rstp_enable" in change.name:  # its ports stay blocked
            shell(site, change.host, RESTART)
        if re.search(r"ovs-ofctl .*(flows?|groups|meters) br-int\b", change.do):
            renew_budget(site.lab.node(change.host))
        if result != "harmless" or is_sticky or change.undo == REINSTALL:
            shell(site, "n1", "ovs-vsctl -t 5 --may-exist add-port br-int guest")
            missed += recover(traffic, change)
            site.reset_hold_downs()
            site.settled(within_s=30)
            eventually_sync(site.is_on_preferred, within_s=30, every_s=0.5)
    print(f"tried {counts.total()}: {dict(counts)}")  # noqa: T201
    traffic.await_all()
    assert missed == []


@pytest.mark.parametrize("area", AREAS)
def test_harmful_change_is_repaired_or_named(traffic, area):
    changes = list(AREAS[area](traffic.site))
    assert len(changes) > 10
    search(traffic, changes)


@pytest.mark.ci
def test_seeded_sample(traffic):
    changes = [one for area in ("northbound", "switch") for one in AREAS[area](traffic.site)]
    reported = [one for one in changes if one.name.startswith(("lrp-set-enabled", "bridge br-int"))]
    search(traffic, [*random.Random(1).sample(changes, 8), *reported])
