"""The endpoints behind `ovenbird ipsec`."""

import asyncio
from functools import partial

from starlette.requests import Request

from ovenbird.api.http.calls import Call, Permission
from ovenbird.api.http.replies import Body, DryRun
from ovenbird.api.operations.host_requests import RequestKind, request_from_hosts
from ovenbird.api.operations.operations import OneOperation, Wait, respond
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.event_log import current_requester
from ovenbird.model.cluster import ESP_OVERHEAD_BYTES, IpsecStage
from ovenbird.model.errors import Problem
from ovenbird.model.layout import Layout
from ovenbird.model.records.marks import IPSEC_CHECK_MARK
from ovenbird.model.replies import Progress
from ovenbird.model.reports.ipsec import IpsecCheckRequest
from ovenbird.operations.ipsec.procedure import SwitchIpsec
from ovenbird.plan.ipsec.stages import check_problems

RESPONSE_TIMEOUT_S = 30.0
CHECK = RequestKind(
    mark=IPSEC_CHECK_MARK,
    started_text="started the preflight checks for IPsec",
    finished_text="finished the preflight checks for IPsec",
    busy_message="the preflight checks for IPsec are already running",
)


class _Switch(Body):
    dry_run: DryRun = False
    wait: Wait = True


class EnableIpsec(_Switch):
    """How to turn the encryption of tunnels on."""

    force: bool = False
    """Proceed although running guests may have an MTU that leaves no room for ESP."""


class DisableIpsec(_Switch):
    """How to turn the encryption of tunnels off."""

    force: bool = False
    """Do not wait for hosts whose agents are not reporting."""


def ipsec_routes(service: ControllerService, layout: Layout) -> list[Call]:
    """Return the routes that turn the encryption of tunnels on and off."""
    procedure = SwitchIpsec(service, layout)

    async def check_hosts() -> list[Problem]:
        return await asyncio.create_task(_ask_hosts(service))  # so that the operation keeps its requester

    async def enable_ipsec(_: Request, body: EnableIpsec) -> Progress | OneOperation:
        """Start or join the operation that encrypts all tunnels. See `ovenbird docs encrypt-tunnels`."""
        started = await procedure.request(IpsecStage.ON, check_hosts, dry_run=body.dry_run, force=body.force)
        return await respond(service, started, wait=body.wait)

    async def disable_ipsec(_: Request, body: DisableIpsec) -> Progress | OneOperation:
        """Start or join the operation that returns all tunnels to plaintext."""
        started = await procedure.request(IpsecStage.OFF, check_hosts, dry_run=body.dry_run, force=body.force)
        return await respond(service, started, wait=body.wait)

    return [
        Call("/v1/ipsec/enable", enable_ipsec, Permission.CENTRAL, timeout_s=None, method="POST"),
        Call("/v1/ipsec/disable", disable_ipsec, Permission.CENTRAL, timeout_s=None, method="POST"),
    ]


async def _ask_hosts(service: ControllerService) -> list[Problem]:
    current_requester.set(None)
    endpoints = {host.name: host.endpoint for host in service.cluster.hosts if host.is_chassis}
    packet_bytes = service.cluster.underlay_mtu + ESP_OVERHEAD_BYTES
    request = partial(IpsecCheckRequest, endpoints=endpoints, packet_bytes=packet_bytes)
    reports = await request_from_hosts(
        service.store, CHECK, request, endpoints, lambda facts: facts.ipsec_check, timeout_s=RESPONSE_TIMEOUT_S
    )
    return list(check_problems(reports, packet_bytes))
