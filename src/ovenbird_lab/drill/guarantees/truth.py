"""Compares the status with what has happened to the gateway, and with the traffic. Pure."""

from collections.abc import Collection, Mapping
from typing import Any

from ovenbird.plan.objects.gateway_ports import router_of
from ovenbird_lab.drill.guarantees.table import DRAIN, NO_DATABASES, OTHER_DRAINED, Case


def is_healthy(status: Mapping[str, Any] | None) -> bool:
    """Return whether a central host has responded with HEALTHY."""
    return status is not None and status["verdict"] == "healthy"


def status_error(status: Mapping[str, Any] | None, case: Case, victim: str, stopped: Collection[str]) -> str:
    """Return what is untrue in a status, or "". `stopped` are the routers whose traffic does not flow.

    The status is None if no central host has responded. After a return, the databases are up again.
    """
    if case.condition == NO_DATABASES and not case.is_return:
        return "the status was HEALTHY without the databases" if is_healthy(status) else ""
    if status is None or status["routers"] is None:
        return "the status did not show the routers"
    if is_healthy(status) and stopped:
        return f"the status was HEALTHY while {min(stopped)} was down"

    has_left = not (case.is_return or case.must_be_refused)
    for port in status["routers"]:
        is_shown_down = port["verdict"] == "down" or not port["active"]
        if router_of(port["name"]) not in stopped and (is_shown_down or (has_left and port["active"] == victim)):
            return f"the status showed {port['name']} as {port['verdict']} on {port['active'] or 'no gateway'}"

    reasons = status["reasons"]
    if has_left and case.event != DRAIN:
        is_reported = any(victim == reason["subject"] or victim in reason["message"] for reason in reasons)
        return "" if is_reported else f"the status did not report {victim}"
    if case.condition == OTHER_DRAINED or has_left:  # routers may lack a standby
        reasons = [reason for reason in reasons if "drained" not in reason["message"]]
    return f"the status reported that {reasons[0]['message']}" if reasons else ""
