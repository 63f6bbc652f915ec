"""Measures one ordinary event: first with the agents stopped, then with them."""

import contextlib
import re
import time
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace

from ovenbird.controller.events import GATEWAY_UNFIT, GATEWAYS_APART
from ovenbird.model.errors import Timeout
from ovenbird.plan.gateways.values import Cause
from ovenbird.plan.status.impact.outage_estimate import PREEMPTED, RESUMED
from ovenbird.process.waiting import attempts
from ovenbird_lab.drill.guarantees.ordinary.events import ACTIONS, UNMEASURED, setting
from ovenbird_lab.drill.guarantees.ordinary.site import CENTRAL, GATEWAYS, Site
from ovenbird_lab.drill.guarantees.ordinary.table import EVENTS, Case, Cell, Event, Measurement
from ovenbird_lab.drill.load.load import Load
from ovenbird_lab.drill.record.outage import SESSIONS, Record, loss
from ovenbird_lab.drill.report import environment
from ovenbird_lab.drill.run.baseline import Baseline

INTERVAL_MS = 100
FLOWING_S, POLL_S = 30.0, 0.25
LEAD_S = 2.0
"""An agent that has just started needs this long for its first results."""
RESUME_S = 15.0
"""TCP doubles its wait after each loss, so a download may resume well after the pings."""
BY_OVN = (Cause.FAILOVER.value, PREEMPTED, RESUMED)
"""Stock OVN makes these changes too, while BFD sessions return one by one. They count only if one lasts."""


def run_case(site: Site, case: Case) -> Cell:
    """Bring about an event under traffic, beside stock OVN."""
    event = EVENTS[case.event]
    with setting(site, event.name):
        site.settle(case.placement)
        with _agents_stopped(site):
            stock = _measure(site, event)
    with setting(site, event.name):  # it must also apply to the new agents
        site.settle(case.placement)
        log = site.lab.node(CENTRAL).logs()["agent"]
        before, began_ms, log_start = site.placement(), 1000 * time.time(), log.stat().st_size
        ours = _measure(site, event)
        moved = _moved(site, before, began_ms)
        blamed = _blamed(log.read_bytes()[log_start:].decode(errors="replace"))
    return Cell(case=case, ours=ours, stock=stock, moved=moved, blamed=blamed, machine=environment.summary())


@contextlib.contextmanager
def _agents_stopped(site: Site) -> Iterator[None]:
    baseline = Baseline(site.lab, same_timers=True)
    try:
        baseline.begin()
        yield
    finally:
        baseline.end()


def _measure(site: Site, event: Event) -> Measurement:
    streams = [stream for stream in site.streams() if not stream.name.startswith(UNMEASURED.get(event.name, ()))]
    windows: list[tuple[int, int]] = []
    lasts_s = event.lasts_s + (site.lab.spec.cluster().bfd.detect_ms / 1000 if event.outlasts_bfd else 0)
    with Load(site.lab, streams, interval_ms=INTERVAL_MS) as load:
        if silent := load.wait_flowing(timeout_s=FLOWING_S):
            raise Timeout(f"no traffic before the event: {', '.join(silent)}", subject=event.name)
        time.sleep(LEAD_S)
        for _ in range(event.repeats):
            began_ns = time.time_ns()
            with ACTIONS[event.name](site):
                time.sleep(lasts_s)
            time.sleep(event.after_s)
            period_ns = (time.time_ns() - began_ns) // event.periods
            windows += [(began_ns + at * period_ns, began_ns + (at + 1) * period_ns) for at in range(event.periods)]
        stalled = _stalled(load)
        records, _ = load.stop()

    sessions = [record for record in records if record.kind in SESSIONS]
    pings = [record for record in records if record.kind not in SESSIONS]
    return Measurement(
        outages_ms={record.name: [_outage_ms(record, *window) for window in windows] for record in pings},
        connections=len(sessions),
        broken=[record.name for record in sessions if record.name in stalled or not record.survived],
    )


def _stalled(load: Load) -> Collection[str]:
    """Wait until every stream has received something new, and return those that have not."""
    since_ns = time.time_ns()
    for _ in attempts(RESUME_S, POLL_S):
        if not (stalled := [name for name, at_ns in load.last_replies_ns().items() if at_ns < since_ns]):
            break
    return stalled


def _outage_ms(record: Record, began_ns: int, ended_ns: int) -> int:
    inside = replace(record, sent=[request for request in record.sent if request[1] >= began_ns])
    return round(loss(inside, began_ns, ended_ns).ms)


def _moved(site: Site, before: dict[str, str], began_ms: float) -> Sequence[str]:
    changes = [change for change in site.api.get("/v1/gateways/history")["changes"] if change["at_ms"] >= began_ms]
    moved = {change["router"] for change in changes if change["cause"] not in BY_OVN}
    return sorted(moved | {router for router, _ in before.items() - site.placement().items()})


def _blamed(log: str) -> Sequence[str]:
    """Return the gateways that the controller has avoided, or has taken out of the groups."""
    verdicts = "\n".join(re.findall(rf"(?:{re.escape(GATEWAY_UNFIT)}|{re.escape(GATEWAYS_APART)}) .*", log))
    return [gateway for gateway in GATEWAYS if f"'{gateway}'" in verdicts]
