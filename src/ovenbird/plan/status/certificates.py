"""Decides when a host's certificate is renewed, and when the operator is warned. Pure.

An agent renews its host's certificate when a third of the lifetime is left, which leaves months for retries. The
operator is warned only after renewal has failed for a long time, and is given the command that fixes it.
"""

from collections.abc import Iterator, Mapping

from ovenbird.model.cluster import Host
from ovenbird.model.records.marks import RENEWAL_MARK
from ovenbird.model.reports.facts import CertificateReport
from ovenbird.plan.operations.ca_rotation import CaRotation
from ovenbird.plan.status.reason import Remedy
from ovenbird.plan.status.rule import Rule

DAY_S = 86400
WARN_S = 60 * DAY_S


def remaining_validity_s(certificate: CertificateReport, now_s: float) -> float:
    """Return a certificate's remaining validity, which is negative after it has expired."""
    return (certificate.ends_s or 0) - now_s


def is_valid_at(certificate: CertificateReport, now_s: float) -> bool:
    """Whether the certificate is within its validity period."""
    return (certificate.begins_s or 0) <= now_s < (certificate.ends_s or 0)


def ca_source(certificate: CertificateReport, host: Host, rotation: CaRotation | None) -> str:
    """Return the central host from which a host must fetch the current CAs; "" if it already has them."""
    if rotation is None or rotation.at == host.name or certificate.trusted == rotation.trusted:
        return ""
    return rotation.at


def renewal_reason(
    certificate: CertificateReport,
    host: Host,
    now_s: float,
    *,
    is_requested: bool = False,
    rotation: CaRotation | None = None,
) -> str:
    """Return why a host needs a new certificate; "" if it does not."""
    life_s = (certificate.ends_s or 0) - (certificate.begins_s or 0)
    reasons = (
        (ca_source(certificate, host, rotation), "the cluster's CA is being rotated"),
        (certificate.trusted and certificate.signed_by != certificate.trusted[0], "a new CA is signing certificates"),
        (is_requested, "`ovenbird cert renew`"),
        (remaining_validity_s(certificate, now_s) < life_s / 3, f"it {describe_expiry(certificate, now_s)}"),
        (now_s < (certificate.begins_s or 0), "it is not valid yet"),
        (certificate.host != host.name, f"it was issued to {certificate.host}"),
        (host.address not in certificate.addresses, f"it does not include the address {host.address}"),
        (host.is_central and not certificate.signs, "this central host does not have the CA key yet"),
    )
    return next((why for applies, why in reasons if applies), "")


def is_renewal_requested(marks: Mapping[str, str], host: str, serial: str) -> bool:
    """Whether an operator wants a host's certificate replaced.

    Because a request names the certificate, it is executed exactly once, regardless of clocks and repeated reads.
    """
    return bool(serial) and marks.get(RENEWAL_MARK + host) == serial


def rejoin_hint(host: str) -> str:
    """Return the hint for a host whose certificate has expired."""
    return (
        f"Run `ovenbird host add {host}` on a central host, then `ovenbird join TOKEN` on {host}; the host keeps "
        "its data"
    )


def replace_ca_hint(host: str) -> str:
    """Return the hint for a host whose certificate was not issued by the cluster's current CA."""
    return (
        f"If {host} was reinstalled and has a cluster of its own, reset it: see `ovenbird docs reset-host`. If it has "
        f"missed a CA rotation, run `ovenbird host add {host}` on a central host, then `ovenbird join TOKEN "
        f"--replace-ca` on {host}"
    )


def certificate_problems(
    certificates: Mapping[str, CertificateReport], now_s: float, own_keys: str = ""
) -> Iterator[tuple[Rule, str, str, Remedy]]:
    """Yield the rule, host, message and remedy for each certificate that needs an operator's attention.

    `own_keys` is the key directory if the operator issues and renews the certificates manually.
    """
    for host, one in sorted(certificates.items()):
        by_hand = f"install a new key and certificate in {own_keys} on {host}" if own_keys else ""
        replacement = Remedy(by_hand or rejoin_hint(host))
        if not one.serial:
            waits = bool(one.host)  # for its first certificate; its message includes the hint
            yield Rule.CERTIFICATE_UNUSABLE, host, f"{host}: {one.trouble}", Remedy("") if waits else replacement
        elif remaining_validity_s(one, now_s) < 0:
            message = f"the certificate of {host} {describe_expiry(one, now_s)}: other hosts reject its connections"
            yield Rule.CERTIFICATE_ENDED, host, message, replacement
        elif one.host != host and not own_keys:
            yield Rule.CERTIFICATE_OTHER_HOST, host, f"{host} is using the certificate of {one.host}", replacement
        elif is_renewal_overdue(one, now_s):
            why = f", and renewal has failed: {one.trouble}" if one.trouble else ""
            message = f"the certificate of {host} {describe_expiry(one, now_s)}{why}"
            renewal = Remedy.ending_in("Run", f"ovenbird cert renew {host}")
            yield Rule.CERTIFICATE_ENDING, host, message, replacement if own_keys else renewal


def is_renewal_overdue(certificate: CertificateReport, now_s: float) -> bool:
    """Whether an operator must act: renewal is long overdue and the certificate expires soon."""
    life_s = (certificate.ends_s or 0) - (certificate.begins_s or 0)
    return remaining_validity_s(certificate, now_s) < min(WARN_S, life_s / 4)


def describe_expiry(certificate: CertificateReport, now_s: float) -> str:
    """Describe the expiry as a predicate, such as "expires in 3 days"."""
    days = remaining_validity_s(certificate, now_s) / DAY_S
    if days < 0:
        return f"expired {_days(-days)} ago"
    return f"expires in {_days(days)}"


def _days(days: float) -> str:
    return "less than a day" if days < 1 else "1 day" if days < 2 else f"{days:.0f} days"
