"""What `test_report.py` shares with other tests."""

from tests.core.run_records import FAULT_MS, record, stream

from ovenbird_lab.drill.catalogue.all import BY_NAME
from ovenbird_lab.drill.judge.judge import judge
from ovenbird_lab.drill.report.report import folder_name, write_report

DRILL = BY_NAME["gateway-crash"]


def write(folder, outage_ms, **meta):
    lost = (FAULT_MS, FAULT_MS + outage_ms)
    run = record(stream("snat", lost), stream("floating-ip", lost), stream("east-west"), **meta)
    target = folder / folder_name(run.meta)
    write_report(target, run, DRILL, judge(run, DRILL.expect))
    return target
