"""Finds the clients that need new files, new addresses or a restart. Pure.

| rule | triggers when |
|---|---|
| client.certificate | its certificate expires soon or has expired, or its CA and the cluster's no longer match |
| client.addresses | none of the addresses that it knows has the databases any more |
| client.restart | the databases were recovered since it was started |

These make the status DEGRADED. Whatever does not keep a client from working yet is a warning.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from ovenbird.model.records.clients import DatabaseClient, Servers
from ovenbird.model.reports.facts import CertificateReport
from ovenbird.plan.status.certificates import describe_expiry, is_renewal_overdue
from ovenbird.plan.status.reason import Finding, Reason, Remedy, StatusFinding, degraded, warning
from ovenbird.plan.status.rule import Rule


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientSite:
    """The state of the cluster that clients depend on."""

    servers: Servers
    """Without the cluster IDs that are unknown."""
    trusted: tuple[str, ...]
    """The CAs that this host trusts; empty if unknown."""
    next_ca: str = ""
    """The new CA during a rotation."""
    now_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Need(Finding):
    """Something that an operator must do for a client."""

    client: str
    is_urgent: bool


def needs(client: DatabaseClient, site: ClientSite) -> list[Need]:
    """Return what a client needs."""
    confirm = f"restart it, and run `ovenbird client confirm {client.name}`"
    found = (*_certificate(client, site), *_servers(client, site.servers))
    return [
        Need(
            client=client.name,
            rule=rule,
            message=f"client {client.name} {message}",
            hint=f"{step}, {confirm}" if step else confirm,
            is_urgent=is_urgent,
        )
        for rule, message, step, is_urgent in found
    ]


def client_reasons(found: Iterable[Need]) -> Iterator[Reason]:
    """Yield the urgent needs."""
    return (degraded(Rule(each.rule), each.client, each.message, Remedy(each.hint)) for each in found if each.is_urgent)


def client_warnings(found: Iterable[Need]) -> Iterator[StatusFinding]:
    """Yield the other needs."""
    return (warning(need.rule, need.client, need.message, Remedy(need.hint)) for need in found if not need.is_urgent)


def _certificate(client: DatabaseClient, site: ClientSite) -> Iterator[tuple[str, str, str, bool]]:
    own, signing_ca = client.certificate, next(iter(site.trusted), "")
    wanted_ca = site.next_ca or signing_ca
    report = CertificateReport(begins_s=own.begins_s, ends_s=own.ends_s)
    is_issued = client.renewed is not None and wanted_ca in ("", client.renewed.ca)
    if rejects_servers := bool(signing_ca) and client.only_trusted_ca not in ("", signing_ca):
        is_issued = client.renewed is not None and client.renewed.first_trusted == signing_ca
    step = "install its new files" if is_issued else f"run `ovenbird client renew {client.name}`, install the files"
    if site.trusted and own.ca not in site.trusted:
        yield (
            Rule.CLIENT_CERTIFICATE,
            "is locked out: the cluster no longer trusts the CA of its certificate",
            step,
            True,
        )
    elif rejects_servers:
        yield Rule.CLIENT_CERTIFICATE, "cannot reconnect: it trusts only the CA that the servers had before", step, True
    elif is_renewal_overdue(report, site.now_s):
        yield Rule.CLIENT_CERTIFICATE, f"has a certificate that {describe_expiry(report, site.now_s)}", step, True
    elif site.next_ca and own.ca != site.next_ca:
        message = "needs a certificate from the new CA before the rotation continues"
        again = ", and new files again right afterwards, because it reads only one CA" if client.only_trusted_ca else ""
        yield Rule.CLIENT_CERTIFICATE, message + again, step, False
    elif is_issued:
        yield Rule.CLIENT_CERTIFICATE, "has a new certificate that is not known to be installed", step, False


def _servers(client: DatabaseClient, now: Servers) -> Iterator[tuple[str, str, str, bool]]:
    known = client.servers
    if set(known.addresses) != set(now.addresses):
        message = f"connects to {', '.join(known.addresses)}, but the databases are at {', '.join(now.addresses)}"
        step = f"configure it as `ovenbird client show {client.name}` prints"
        yield Rule.CLIENT_ADDRESSES, message, step, set(known.addresses).isdisjoint(now.addresses)
    ids = [(known.cluster_ids.get(name), now.cluster_ids.get(name)) for name in client.databases]
    if any(before and after and before != after for before, after in ids):
        yield (
            Rule.CLIENT_RESTART,
            "rejects the databases as stale, because they were recovered since it started",
            "",
            True,
        )
