"""What `test_report_figures.py` shares with other tests."""

from tests.core.run_records import DRILL, FAULT_MS, record, stream

from ovenbird_lab.drill.judge.judge import judge
from ovenbird_lab.drill.results.judged import judged


def run(outage_ms=650, *, drill=DRILL, **meta):
    made = record(stream("snat", (FAULT_MS, FAULT_MS + outage_ms)), stream("east-west"), **meta)
    return made.meta, judged(made, drill, judge(made, drill.expect), checker="0.2.0")
