"""Has hosts check their new tunnel addresses before a change is stored."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial

from ovenbird.api.operations.host_requests import RequestKind, request_from_hosts
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.event_log import current_requester
from ovenbird.model.errors import Problem, Refused
from ovenbird.model.manifests.documents import Document
from ovenbird.model.objects.kinds import Host
from ovenbird.model.records.marks import ENDPOINTS_MARK
from ovenbird.model.reports.connectivity import EndpointRequest, Peer

RESPONSE_TIMEOUT_S = 20.0
CHECK = RequestKind(
    mark=ENDPOINTS_MARK,
    started_text="started to check tunnel addresses",
    finished_text="finished checking tunnel addresses",
    busy_message="tunnel addresses are being checked for another change",
)


def tunnel_peers(service: ControllerService, changed: Mapping[str, str]) -> tuple[Peer, ...]:
    """Return the chassis that are not known to be down, with the `changed` endpoints."""
    away = service.gateways.unreachable()
    return tuple(
        Peer(name=host.name, address=host.address, endpoint=changed.get(host.name, host.endpoint))
        for host in service.cluster.hosts
        if host.is_chassis and host.name not in away
    )


async def check_endpoints(
    service: ControllerService, documents: Sequence[Document], admit: Callable[[], Awaitable[object]]
) -> None:
    """Raise Refused if a new tunnel address would not work. `admit` raises all other errors, which come first."""
    changed = {}
    for each in documents:
        new, old = each.spec, service.store.inventory.spec(Host, each.name) if each.kind == "Host" else None
        if isinstance(new, Host) and old is not None and new.tunnel_address != old.tunnel_address:
            changed[each.name] = new.tunnel_address or new.address
    if not changed:
        return
    await admit()
    # In a task of its own, so that the request is not logged as the user's change.
    troubles = await asyncio.create_task(_ask(service, changed))
    if problems := [Problem(message=text, kind="Host", name=name) for name, text in troubles.items() if text]:
        message = "the tunnel address cannot be used; nothing was changed"
        raise Refused(message, code="bad_tunnel_address", problems=problems, hint="--force skips this check")


async def _ask(service: ControllerService, changed: Mapping[str, str]) -> dict[str, str]:
    current_requester.set(None)
    peers, mtu = tunnel_peers(service, changed), service.cluster.wire_mtu
    request = partial(EndpointRequest, endpoints=changed, peers=peers, underlay_mtu=mtu)
    reports = await request_from_hosts(
        service.store, CHECK, request, changed, lambda facts: facts.endpoint, timeout_s=RESPONSE_TIMEOUT_S
    )
    return {name: one.trouble if one else "its agent does not respond" for name, one in reports.items()}
