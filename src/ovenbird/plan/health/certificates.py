"""When a host's certificate is renewed, and when people must hear of it. Pure.

An agent renews its host's certificate while a third of its life is left: months in which it tries again, whatever
is away meanwhile. People are told when it has tried in vain for long, with the command that helps.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from ovenbird.model.cluster import Host
from ovenbird.model.facts import CertificateReport
from ovenbird.model.lenient_json import from_json
from ovenbird.model.untrusted_json import read_object

DAY_S = 86400
WARN_S = 60 * DAY_S
MARK = ":renew"
"""Mark in the row `Cluster`: host -> serial number of the certificate that an operator wants to be replaced.

An order that names what it replaces is carried out once, whatever clocks say and however often it is read.
"""
CA_ROTATION_MARK = ":authority"
"""Mark in the row `Cluster` once the authority has been replaced, or is being: the `Course` as JSON."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CaRotation:
    """Whom all hosts are to trust by now."""

    at: str
    """Central host from which the others get that."""
    trusted: tuple[str, ...]
    """As `CertificateReport.trusted`."""
    new: str = ""
    """Which of them is to stay; "" where an older version began: the one that ends last."""


def ca_rotation(marks: Mapping[str, str]) -> CaRotation | None:
    """Return the course that a cluster is on; None while it has its first authority."""
    return from_json(CaRotation, read_object(marks.get(CA_ROTATION_MARK, "")))


def is_rotated(certificate: CertificateReport | None, trusted: tuple[str, ...]) -> bool:
    """Whether a host trusts these authorities, and has its certificate from the one that signs."""
    return certificate is not None and certificate.trusted == trusted and certificate.signed_by == trusted[0]


def remaining_validity_s(certificate: CertificateReport, now_s: float) -> float:
    """Return for how long a certificate still counts; negative once it has ended."""
    return (certificate.ends_s or 0) - now_s


def is_valid_at(certificate: CertificateReport, now_s: float) -> bool:
    """Whether others accept it now."""
    return (certificate.begins_s or 0) <= now_s < (certificate.ends_s or 0)


def ca_source(certificate: CertificateReport, host: Host, course: CaRotation | None) -> str:
    """Return the central host that a host must ask for the authorities that count now; "" when it has them."""
    if course is None or course.at == host.name or certificate.trusted == course.trusted:
        return ""
    return course.at


def renewal_reason(
    certificate: CertificateReport, host: Host, now_s: float, *, ordered: str = "", course: CaRotation | None = None
) -> str:
    """Return why a host needs a new certificate; "" when it does not.

    `ordered`: serial number of the one that an operator wants to be replaced.
    """
    life_s = (certificate.ends_s or 0) - (certificate.begins_s or 0)
    reasons = (
        (ca_source(certificate, host, course), "the cluster's authority is being replaced"),
        (certificate.trusted and certificate.signed_by != certificate.trusted[0], "another authority signs now"),
        (ordered and certificate.serial == ordered, "`ovenbird cert renew`"),
        (remaining_validity_s(certificate, now_s) < life_s / 3, f"it {describe_expiry(certificate, now_s)}"),
        (now_s < (certificate.begins_s or 0), "it does not count yet"),
        (certificate.host != host.name, f"it is of {certificate.host}"),
        (host.address not in certificate.addresses, f"it does not name {host.address}"),
        (host.is_central and not certificate.signs, "this central host has no key of the cluster's authority yet"),
    )
    return next((why for applies, why in reasons if applies), "")


def requested_serial(marks: Mapping[str, str], host: str) -> str:
    """Return the serial number of the certificate that a host is to replace; "" for none."""
    return str(read_object(marks.get(MARK, "")).get(host, ""))


def rejoin_hint(host: str) -> str:
    """Return what brings back a host whose certificate has ended."""
    return f"`ovenbird host add {host}` on a central host, then `ovenbird join TOKEN` on {host}: it keeps all it has"


def replace_ca_hint(host: str) -> str:
    """Return what brings back a host whose certificate or CA is not the cluster's any more."""
    return f"Run `ovenbird host add {host}` on a central host, then `ovenbird join TOKEN --replace-ca` on {host}"


def certificate_problems(
    certificates: Mapping[str, CertificateReport], now_s: float, own_keys: str = ""
) -> Iterator[tuple[str, str, str, str]]:
    """Yield rule, host, message and hint for each certificate that people must see to.

    `own_keys`: directory of the keys, where people make and renew them themselves.
    """
    for host, one in sorted(certificates.items()):
        by_hand = f"put a new key and certificate into {own_keys} on {host}" if own_keys else ""
        if not one.serial:
            waits = bool(one.host)  # for its first one, and says itself what to do
            yield "certificate.unusable", host, f"{host}: {one.trouble}", "" if waits else by_hand or rejoin_hint(host)
        elif remaining_validity_s(one, now_s) < 0:
            message = f"the certificate of {host} {describe_expiry(one, now_s)}: no other host speaks to it any more"
            yield "certificate.ended", host, message, by_hand or rejoin_hint(host)
        elif one.host != host and not own_keys:
            yield "certificate.other_host", host, f"{host} has the certificate of {one.host}", rejoin_hint(host)
        elif is_renewal_overdue(one, now_s):
            why = f", and could not be renewed: {one.trouble}" if one.trouble else ""
            message = f"the certificate of {host} {describe_expiry(one, now_s)}{why}"
            yield "certificate.ending", host, message, by_hand or f"`ovenbird cert renew {host}`"


def is_renewal_overdue(certificate: CertificateReport, now_s: float) -> bool:
    """Whether people must see to it: it has long been due, and ends soon."""
    life_s = (certificate.ends_s or 0) - (certificate.begins_s or 0)
    return remaining_validity_s(certificate, now_s) < min(WARN_S, life_s / 4)


def describe_expiry(certificate: CertificateReport, now_s: float) -> str:
    """Return when it ends, in words that follow "it"."""
    days = remaining_validity_s(certificate, now_s) / DAY_S
    if days < 0:
        return f"ended {_days(-days)} ago"
    return f"ends in {_days(days)}"


def _days(days: float) -> str:
    return "less than a day" if days < 1 else "1 day" if days < 2 else f"{days:.0f} days"
