"""The hosts' certificates as their agents tell of them, and the wish for new ones, which the agents carry out."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import asdict
from typing import Any

from ovenbird.api.hosts.unknown import unknown_host
from ovenbird.controller.declared.maintenance_requests import put_mark
from ovenbird.controller.declared.writer import Proposal
from ovenbird.controller.service import ControllerService
from ovenbird.model.errors import Problem, Refused, Timeout
from ovenbird.model.facts import CertificateReport
from ovenbird.plan.health.assessment import HEARTBEAT_STALE_S
from ovenbird.plan.health.certificates import DAY_S, MARK, rejoin_hint, remaining_validity_s, requested_serial

READY_S = 4.0
RENEWED_S = 30.0
"""Agents look for orders every few seconds."""


def reported_certificates(service: ControllerService) -> dict[str, CertificateReport]:
    """Return the certificate of each host of the cluster whose agent has told of one."""
    nodes = service.store.state.nodes
    told = {host.name: nodes[host.name].facts.certificate for host in service.cluster.hosts if host.name in nodes}
    return {name: one for name, one in told.items() if one is not None}


def list_certificates(service: ControllerService) -> dict[str, Any]:
    """Return what `GET /v1/certificates` answers."""
    told, now_s = reported_certificates(service), time.time()
    return {
        "cluster": service.cluster.name,
        "observer": service.node,
        "encrypted": bool(service.cluster.tls),
        "certificates": [
            _certificate_json(host.name, told.get(host.name), now_s) | {"current": _is_reporting(service, host.name)}
            for host in service.cluster.hosts
        ],
    }


def _is_reporting(service: ControllerService, host: str) -> bool:
    """Whether the host's agent still reports; otherwise the host may have another certificate by now."""
    age_s = service.realisation.heartbeat_age_s(host)
    return age_s is not None and age_s <= HEARTBEAT_STALE_S


def _certificate_json(host: str, told: CertificateReport | None, now_s: float) -> dict[str, Any]:
    """Return one host's certificate; null where nothing is known."""
    known = told or CertificateReport()
    shown = asdict(known)
    shown = {"issued_to": shown.pop("host"), "days_left": int(remaining_validity_s(known, now_s) // DAY_S), **shown}
    if not known.serial:
        shown = dict.fromkeys(shown) | {"trouble": known.trouble}
    return {"host": host, **shown}


async def renew_certificates(service: ControllerService, name: str) -> dict[str, Any]:
    """Have the agent of one host, or of all, renew its certificate; return the certificates once that is done."""
    hosts = select_hosts(service, name)
    before = reported_certificates(service)
    check_can_renew(service, hosts, before)
    wanted = {host: before[host].serial for host in hosts}
    await service.store.write(lambda: _propose_renewal(service, wanted))

    def waiting() -> list[str]:
        told = reported_certificates(service)
        return [host for host in hosts if host in told and told[host].serial == before[host].serial]

    hint = "the agents go on trying; `journalctl -u ovenbird` there says more"
    await wait_for_hosts(service, waiting, "no new certificate", timeout_s=RENEWED_S, subject=name, hint=hint)
    answer = list_certificates(service)
    return {**answer, "certificates": [one for one in answer["certificates"] if one["host"] in hosts]}


async def wait_for_hosts(
    service: ControllerService,
    waiting: Callable[[], list[str]],
    lack: str,
    *,
    timeout_s: float,
    subject: str,
    hint: str,
) -> None:
    """Return when no host is waited for. Raises Timeout that names those that are, with what their agents say."""
    try:
        await service.store.wait_for(lambda: not waiting(), timeout_s=timeout_s)
    except TimeoutError:
        told, late = reported_certificates(service), waiting()
        said = {one: (told[one].trouble or "no answer") if one in told else "its agent is silent" for one in late}
        problems = [Problem(message=message, kind="Host", name=one) for one, message in said.items()]
        message = f"{lack} within {timeout_s:g} s: {', '.join(late)}"
        raise Timeout(message, subject=subject, problems=problems, hint=hint) from None


def select_hosts(service: ControllerService, name: str) -> list[str]:
    """Return the host of that name, or all. Raises an OvenbirdError where certificates are not ours to renew."""
    cluster = service.cluster
    if not (cluster.declared and cluster.tls):
        raise Refused(
            "only clusters that `ovenbird init` has made renew their certificates",
            code="described_by_file",
            subject=cluster.name,
            hint=f"put a new key and certificate into {cluster.tls} on each host" if cluster.tls else "",
        )
    there = [host.name for host in cluster.hosts]
    if name and name not in there:
        raise unknown_host(name, there)
    return [name] if name else there


def check_can_renew(service: ControllerService, hosts: Collection[str], told: Mapping[str, CertificateReport]) -> None:
    """Raise Refused with every host whose agent could not do it; then nobody is asked."""
    now_s, problems = time.time(), []
    for host in hosts:
        age_s = service.realisation.heartbeat_age_s(host)
        if host in told and remaining_validity_s(told[host], now_s) < 0:
            message, hint = "its certificate has ended", rejoin_hint(host)
        elif age_s is None or age_s > HEARTBEAT_STALE_S:
            message, hint = "its agent is silent", f"`systemctl status ovenbird` on {host}"
        elif host not in told:
            message, hint = "its agent is of an older version", f"update the package on {host}"
        else:
            continue
        problems.append(Problem(message=message, kind="Host", name=host, hint=hint))
    if problems:
        message = f"{', '.join(each.name for each in problems)} cannot renew now; nothing was changed"
        raise Refused(message, code="no_agent", subject=problems[0].name, problems=problems)


def _propose_renewal(service: ControllerService, wanted: Mapping[str, str]) -> Proposal[None]:
    """Propose the order, beside those for other hosts of the cluster."""
    state = service.store.state
    if state.cluster is None or state.cluster.marks is None:
        raise Refused(
            "this cluster's Ovenbird database is of an older version, and has no place for orders",
            code="older_database",
            hint="certificates are renewed all the same when a third of their life is left",
        )
    marks = state.cluster.marks
    there = {host.name: requested_serial(marks, host.name) for host in service.cluster.hosts}
    text = json.dumps({host: serial for host, serial in {**there, **wanted}.items() if serial})
    return put_mark(state, MARK, text, f"ordered new certificates for {', '.join(wanted)}")
