"""When certificates are renewed, and when the operator is warned."""

from dataclasses import replace

import pytest

from ovenbird.model.cluster import Host, Role
from ovenbird.model.records.marks import CA_ROTATION_MARK, RENEWAL_MARK
from ovenbird.model.reports.facts import CertificateReport
from ovenbird.plan.operations.ca_rotation import ca_rotation, is_rotated
from ovenbird.plan.status.certificates import (
    DAY_S,
    ca_source,
    certificate_problems,
    describe_expiry,
    is_renewal_overdue,
    is_renewal_requested,
    renewal_reason,
)

NOW_S = 20_000 * DAY_S
COMPUTE = Host(name="h2", address="10.0.0.2", roles=frozenset({Role.COMPUTE}))
CENTRAL = Host(name="h2", address="10.0.0.2", roles=frozenset({Role.CENTRAL}))


def of_days(left: int, *, life: int = 372, signs: bool = False) -> CertificateReport:
    begins_s = NOW_S + (left - life) * DAY_S
    return CertificateReport(
        host="h2", addresses=("10.0.0.2",), serial="ab", begins_s=begins_s, ends_s=begins_s + life * DAY_S, signs=signs
    )


@pytest.mark.parametrize(
    ("certificate", "host", "order", "why"),
    [
        (of_days(365), COMPUTE, "", ""),
        (of_days(125), COMPUTE, "", ""),
        (of_days(123), COMPUTE, "", "expires in 123 days"),
        (of_days(-3), COMPUTE, "", "expired 3 days ago"),
        (of_days(29 * 365, life=30 * 365), COMPUTE, "", ""),
        (of_days(380), COMPUTE, "", "not valid yet"),
        (of_days(365), COMPUTE, "ab", "cert renew"),
        (of_days(365), COMPUTE, "cd", ""),
        (
            of_days(365),
            Host(name="h2", address="10.0.0.9", roles=frozenset()),
            "",
            "does not include the address 10.0.0.9",
        ),
        (of_days(365), CENTRAL, "", "does not have the CA key"),
        (of_days(365, signs=True), CENTRAL, "", ""),
        (CertificateReport(trouble="cannot be read"), COMPUTE, "", "expired"),
    ],
)
def test_certificate_is_renewed_before_expiry_and_on_mismatch(
    certificate: CertificateReport, host: Host, order: str, why: str
) -> None:
    found = renewal_reason(
        certificate,
        host,
        NOW_S,
        is_requested=is_renewal_requested({RENEWAL_MARK + host.name: order}, host.name, certificate.serial),
    )
    assert why in found
    assert bool(why) == bool(found)


def test_operator_is_warned_only_when_renewal_is_long_overdue() -> None:
    assert [left for left in (365, 123, 61, 59, -1) if is_renewal_overdue(of_days(left), NOW_S)] == [59, -1]
    assert describe_expiry(of_days(1), NOW_S) == "expires in 1 day"


def test_renewal_request_applies_to_one_host_and_certificate() -> None:
    marks = {RENEWAL_MARK + "h2": "ab"}
    assert not is_renewal_requested(marks, "h1", "ab")
    assert [serial for serial in ("ab", "cd", "") if is_renewal_requested(marks, "h2", serial)] == ["ab"]


def trusting(*authorities: str, signed_by: str = "") -> CertificateReport:
    return replace(of_days(365), trusted=authorities, signed_by=signed_by or authorities[0])


@pytest.mark.parametrize(
    ("certificate", "why"),
    [
        (trusting("new", "old"), ""),
        (trusting("new", "old", signed_by="old"), "new CA is signing"),
        (trusting("old", "new"), "being rotated"),
        (trusting("old"), "being rotated"),
    ],
)
def test_hosts_follow_a_ca_rotation(certificate: CertificateReport, why: str) -> None:
    rotation = ca_rotation({CA_ROTATION_MARK: '{"at": "c1", "trusted": ["new", "old"]}'})
    found = renewal_reason(certificate, COMPUTE, NOW_S, rotation=rotation)
    assert why in found
    assert bool(found) == bool(why) == (not is_rotated(certificate, ("new", "old")))
    assert ca_source(certificate, COMPUTE, rotation) == ("c1" if "rotated" in why else "")
    assert ca_source(certificate, replace(COMPUTE, name="c1"), rotation) == "", "c1 is the source for the others"


@pytest.mark.parametrize("mark", ["", "[]", '{"at": "c1"}', '{"trusted": ["new"]}'])
def test_invalid_rotation_record_is_ignored(mark: str) -> None:
    assert ca_rotation({CA_ROTATION_MARK: mark}) is None
    assert renewal_reason(trusting("old"), COMPUTE, NOW_S, rotation=None) == ""


def test_host_awaiting_its_first_certificate_gets_no_rejoin_hint():
    reports = {
        "h1": CertificateReport(trouble="cannot be read"),
        "h2": CertificateReport(host="h2", trouble="files differ"),
    }
    hints = {host: remedy.text for _, host, _, remedy in certificate_problems(reports, NOW_S)}
    assert "`ovenbird join TOKEN` on h1" in hints["h1"]
    assert hints["h2"] == ""
