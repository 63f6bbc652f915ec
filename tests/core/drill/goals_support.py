"""What `test_goals.py` shares with other tests."""

from tests.core.run_records import DRILL, FAULT_MS, record, stream

from ovenbird_lab.drill.benchmarks import figures
from ovenbird_lab.drill.judge.judge import judge
from ovenbird_lab.drill.results.judged import judged

CRASH = "ovs-vswitchd is killed on the active gateway"


def measured(*outages_ms, **meta):
    runs = []
    for outage_ms in outages_ms:
        made = record(stream("snat", (FAULT_MS, FAULT_MS + outage_ms)), stream("east-west"), **meta)
        runs.append((made.meta, judged(made, DRILL, judge(made, DRILL.expect))))
    return figures.measured(runs)


def row(text, event):
    return next(
        [cell.strip() for cell in line.split("|")[1:-1]] for line in text.splitlines() if f"| {event} |" in line
    )
