"""Says in one line what users have lost. Pure."""

from collections.abc import Iterator

from ovenbird.model.problems import first_few
from ovenbird.plan.objects.gateway_ports import router_of
from ovenbird.plan.status.assessment import Health
from ovenbird.plan.status.observation import Snapshot
from ovenbird.plan.status.rule import Rule

_NO_TRAFFIC = (Rule.ROUTER_NO_GATEWAY, Rule.ROUTER_NOT_FORWARDING)
_NO_CHANGES = (Rule.DATABASE_NO_QUORUM, Rule.DATABASE_NO_ACTIVE, Rule.NORTHD_NONE_ACTIVE)


def impact(snapshot: Snapshot, health: Health) -> str:
    """Return the losses of external traffic and of changes, or "" if none is known."""
    return "; ".join(_losses(snapshot, health))


def _losses(snapshot: Snapshot, health: Health) -> Iterator[str]:
    ports = {reason.subject for reason in health.reasons if reason.rule in _NO_TRAFFIC}
    working = {router_of(port.name) for port in snapshot.routers or () if port.name not in ports}
    affected = set(map(router_of, ports))
    if ports and not working:
        yield "all external traffic through the gateways is lost"
    elif lost := sorted(affected - working):
        yield f"{len(lost)} of {len(working | affected)} routers have lost their external traffic: {first_few(lost)}"
    if partly := sorted(affected & working):
        yield f"part of the external traffic of {first_few(partly)} is lost"
    if silent := sorted({reason.subject for reason in health.reasons if reason.rule == Rule.NETWORK_NO_REPLY}):
        yield f"the external traffic on {first_few(silent)} may be lost"
    if any(reason.rule in _NO_CHANGES for reason in health.reasons):
        yield "changes do not reach the hosts"
    elif any(reason.rule == Rule.DATABASE_CUT_OFF for reason in health.reasons):
        yield f"changes are blocked, at least on {snapshot.observer}"
