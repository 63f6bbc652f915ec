"""Lists the host certificates that agents report, and asks agents to renew them."""

import time
from collections.abc import Collection, Mapping

from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.marks import propose_marks
from ovenbird.controller.store.writer import Proposal
from ovenbird.model.errors import Problem, Refused, Timeout
from ovenbird.model.records.marks import RENEWAL_MARK
from ovenbird.model.reports.facts import CertificateReport
from ovenbird.operations.records import Records, unknown_host
from ovenbird.plan.operations.progress import Requirements
from ovenbird.plan.status.certificates import rejoin_hint, remaining_validity_s

RENEWED_S = 30.0
"""How long to wait for a renewal. Agents poll for requests every few seconds."""


def reported_certificates(service: ControllerService) -> dict[str, CertificateReport]:
    """Return the certificate of each cluster host whose agent has reported one."""
    nodes = service.store.state.nodes
    reported = {host.name: nodes[host.name].facts.certificate for host in service.cluster.hosts if host.name in nodes}
    return {name: one for name, one in reported.items() if one is not None}


async def renew_certificates(service: ControllerService, name: str) -> list[str]:
    """Renew the certificate of one host, or of all hosts if `name` is empty, and return the hosts."""
    hosts = select_hosts(service, name)
    before = reported_certificates(service)
    check_can_renew(service, hosts)
    wanted = {host: before[host].serial for host in hosts}
    await service.store.write(lambda: _propose_renewal(service, wanted))

    def waiting() -> list[str]:
        reported = reported_certificates(service)
        return [host for host in hosts if host in reported and reported[host].serial == before[host].serial]

    try:
        await service.store.wait_for(lambda: not waiting(), timeout_s=RENEWED_S)
    except TimeoutError:
        reported, late = reported_certificates(service), waiting()
        raise Timeout(
            f"no new certificate was issued within {RENEWED_S:g} s: {', '.join(late)}",
            subject=name,
            problems=[Problem(message=reported[one].trouble or "no response", kind="Host", name=one) for one in late],
            hint="the agents keep retrying; run `journalctl -u ovenbird` on those hosts for details",
        ) from None
    return hosts


def select_hosts(service: ControllerService, name: str) -> list[str]:
    """Return the named host, or all hosts. Raises an OvenbirdError if Ovenbird does not manage the certificates."""
    cluster = service.cluster
    if not (cluster.declared and cluster.tls):
        raise Refused(
            "certificate renewal is only available in clusters created with `ovenbird init`",
            code="described_by_file",
            subject=cluster.name,
            hint=f"install a new key and certificate in {cluster.tls} on each host" if cluster.tls else "",
        )
    existing = [host.name for host in cluster.hosts]
    if name and name not in existing:
        raise unknown_host(name, existing)
    return [name] if name else existing


def check_can_renew(service: ControllerService, hosts: Collection[str]) -> None:
    """Raise Refused, listing every host that cannot renew its certificate, before any request is sent."""
    now_s, reported, problems = time.time(), reported_certificates(service), []
    silent = {each.name: each for each in Records(service).problems(Requirements(reporting=hosts))}
    for host in hosts:
        if host in reported and remaining_validity_s(reported[host], now_s) < 0:
            message, hint = "its certificate has expired", rejoin_hint(host)
        elif host in silent:
            message, hint = silent[host].message, silent[host].hint
        elif host not in reported:
            message, hint = "its agent is too old to renew certificates", f"upgrade the ovenbird package on {host}"
        else:
            continue
        problems.append(Problem(message=message, kind="Host", name=host, hint=hint))
    if problems:
        message = f"certificates cannot be renewed on {', '.join(each.name for each in problems)}; nothing was changed"
        raise Refused(message, code="no_agent", subject=problems[0].name, problems=problems)


def _propose_renewal(service: ControllerService, wanted: Mapping[str, str]) -> Proposal[None]:
    """Propose a renewal request, keeping the pending requests for other hosts."""
    state = service.store.state
    changes = {RENEWAL_MARK + host: serial for host, serial in wanted.items()}
    return propose_marks(state, changes, f"requested certificate renewal for {', '.join(wanted)}")
