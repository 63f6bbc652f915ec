"""An externally managed Pacemaker is accepted only if it prevents split brain."""

from dataclasses import replace

import pytest
from tests.core.pacemaker.site_support import TWO

from ovenbird.model.errors import Refused
from ovenbird.plan.pacemaker.external import check_external_pacemaker
from ovenbird.plan.pacemaker.report import PacemakerReport
from ovenbird.plan.pacemaker.site import RISK

REPORT = PacemakerReport(
    has_quorum=True, online=("h1",), offline=("h2",), unclean=(), standby=(), promoted=(), address_at="",
    is_fencing=True, failed_fencing=None, in_maintenance=False, failures=(),
)  # fmt: skip


def test_fencing_a_quorum_device_or_a_third_host_is_sufficient():
    check_external_pacemaker(TWO, REPORT, "")
    unfenced = replace(REPORT, is_fencing=False)
    check_external_pacemaker(TWO, unfenced, "quorum {\n  device {\n")
    check_external_pacemaker(TWO, replace(unfenced, online=("h1", "h3")), "")
    check_external_pacemaker(replace(TWO, accepted_risk=RISK), unfenced, "")
    with pytest.raises(Refused) as error:
        check_external_pacemaker(TWO, unfenced, "# device {\n")
    assert "no fencing and no quorum device" in error.value.problems[0].message


def test_hosts_unknown_to_pacemaker_are_named():
    with pytest.raises(Refused) as error:
        check_external_pacemaker(TWO, replace(REPORT, offline=()), "")
    assert "does not know h2" in error.value.problems[0].message
