"""The verdict of `ovenbird gateway drain`: whether the host is safe to switch off."""

import time
from collections.abc import Iterator, Mapping
from typing import Any

from ovenbird.client.client import Client
from ovenbird.model.errors import Degraded, OvenbirdError
from ovenbird.model.problems import first_few
from ovenbird.process.waiting import attempts

POLL_S = 0.3
_SEE = "see `ovenbird docs gateway-maintenance#what-stays-on-a-drained-gateway`"


def settled_verdict(client: Client, node: str, deadline_s: float) -> dict[str, Any]:
    """Wait until nothing is moving off a drained gateway, or until the deadline. Return the keys of the verdict."""
    for _ in attempts(deadline_s - time.monotonic(), POLL_S):
        try:
            now = client.post("/v1/gateways/drain", {"node": node, "force": True, "dry_run": True})
        except OvenbirdError as error:  # the drain itself has succeeded
            unknown = {"kind": "unknown", "name": "", "reason": error.message, "moving": False}
            return {"safe_to_switch_off": None, "dependents": [unknown]}
        found = {key: value for key, value in now.items() if key in ("safe_to_switch_off", "dependents")}
        if not any(each["moving"] for each in now.get("dependents", ())):
            return found
    return found | {"safe_to_switch_off": False}


def verdict_lines(node: str, answer: Mapping[str, Any], *, dry_run: bool) -> Iterator[str]:
    """Yield the verdict, and one line for each reason against it."""
    found = [each for each in answer["dependents"] if not (dry_run and each["moving"])]
    if not found:
        yield _verdict(node, answer, dry_run=dry_run)
        return
    will_be_safe = all(each["moving"] for each in found)
    yield f"warning: {_verdict(node, answer, dry_run=dry_run)}{' yet' if will_be_safe else ''}:"
    names: dict[tuple[str, str], list[str]] = {}
    for each in found:
        names.setdefault((each["kind"].replace("_", " "), each["reason"]), []).append(each["name"])
    for (kind, reason), alike in names.items():
        yield f"  {kind}{'s' if len(alike) > 1 else ''} {first_few(alike)}: {reason}" if all(alike) else f"  {reason}"
    yield f"run `ovenbird gateway drain {node} --wait` to wait for the moves" if will_be_safe else _SEE


def _verdict(node: str, answer: Mapping[str, Any], *, dry_run: bool) -> str:
    match answer.get("safe_to_switch_off"):
        case None:
            return f"it is unknown whether {node} is safe to switch off"
        case True:
            return f"{node} {'would be' if dry_run else 'is'} safe to switch off"
        case _:
            return f"{node} {'would NOT be' if dry_run else 'is NOT'} safe to switch off"


def unsafe_error(node: str, answer: Mapping[str, Any], *, dry_run: bool) -> Degraded | None:
    """Return the error of --require-safe, unless the host is known to be safe to switch off."""
    if answer.get("safe_to_switch_off"):
        return None
    state = "nothing was changed" if dry_run else f"it stays drained until `ovenbird gateway undrain {node}`"
    return Degraded(
        _verdict(node, answer, dry_run=dry_run),
        code="not_safe",
        subject=node,
        hint=f"resolve what depends on {node}, and repeat the command; {state}",
    )
