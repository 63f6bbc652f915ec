"""What `test_pacemaker.py` shares with other tests."""

from ovenbird.plan.pacemaker.report import PacemakerReport

FINE = PacemakerReport(
    has_quorum=True, online=("h1", "h2"), offline=(), unclean=(), standby=(), promoted=("h1",), address_at="h1",
    is_fencing=False, failed_fencing=None, in_maintenance=False, failures=(),
)  # fmt: skip
