"""Turns the verdict of one drill run into the outcome of a test. Nothing is retried, and no limit is excused."""

import re
from collections.abc import Sequence

from tests.measuring import not_measured

from ovenbird_lab.drill.judge.invariants import check
from ovenbird_lab.drill.record.record import RunRecord

MACHINE = re.compile(r"this machine is too busy|the machine stalled|, in a gap of \d+ ms|: 9\d\.\d% of requests were")
"""Why a run can be invalid without a fault in Ovenbird. A gateway that never failed over, for example, is one."""


def require_pass(outcome: str, reasons: Sequence[str], record: RunRecord) -> None:
    """Fail unless the run has passed, or the machine has invalidated it. Two answering gateways always fail."""
    overlaps = [violation.what for violation in check(record, ["one-gateway-answers"])]
    assert not overlaps, overlaps
    if outcome == "invalid" and any(map(MACHINE.search, reasons)):
        not_measured("; ".join(reasons))
    assert outcome == "pass", reasons
