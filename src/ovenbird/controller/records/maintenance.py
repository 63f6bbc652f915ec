"""The current database maintenance request and its progress, stored in a mark.

The cluster has one request at a time, because two hosts that restart together could lose quorum. A request expires if
it makes no progress, so that a host that was down does not execute it a day later.
"""

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from typing import Any

from ovenbird.controller.store.marks import put_mark
from ovenbird.controller.store.state import DeclaredState
from ovenbird.controller.store.writer import Proposal
from ovenbird.model.clock import is_pending
from ovenbird.model.errors import Refused
from ovenbird.model.records.marks import MAINTENANCE_MARK


@dataclass(frozen=True, slots=True, kw_only=True)
class MaintenanceRequest:
    """A request to restart one host's databases or to transfer their leadership."""

    id: str
    host: str
    restarts: bool
    """Whether to restart the daemons. If false, only leadership is transferred."""
    databases: tuple[str, ...]
    until_s: int
    """Expiry time in Unix seconds."""
    done: tuple[Mapping[str, Any], ...] = ()
    """The completed steps, in order."""
    error: Mapping[str, Any] | None = None
    is_over: bool = False


def latest_request(state: DeclaredState) -> MaintenanceRequest | None:
    """Return the latest request, or None if there is none that this version can parse."""
    try:
        stored = json.loads(state.marks.get(MAINTENANCE_MARK, "null"))
        return MaintenanceRequest(**{**stored, "databases": tuple(stored["databases"]), "done": tuple(stored["done"])})
    except ValueError, TypeError, KeyError:
        return None


def propose_request(state: DeclaredState, request: MaintenanceRequest, now_s: float) -> Proposal[None]:
    """Propose a request. Raises Refused while another one is in progress."""
    current = latest_request(state)
    if current is not None and current.id != request.id and not current.is_over and is_pending(current.until_s, now_s):
        raise Refused(
            f"database maintenance is in progress on {current.host}",
            code="busy",
            subject=current.host,
            hint="only one host can be in maintenance at a time; try again shortly",
        )
    verb = "restarted" if request.restarts else "transferred leadership of"
    return _put(state, request, f"{verb} {', '.join(request.databases)} on {request.host}")


def propose_progress(state: DeclaredState, request: MaintenanceRequest) -> Proposal[None]:
    """Propose to record the progress of a request, unless it is over or has been replaced."""
    current = latest_request(state)
    is_current = current is not None and current.id == request.id and not current.is_over
    return _put(state, request, "") if is_current else Proposal(None, None)


def _put(state: DeclaredState, request: MaintenanceRequest, comment: str) -> Proposal[None]:
    comment = comment or f"database maintenance on {request.host}: request {request.id}"
    return put_mark(state, MAINTENANCE_MARK, json.dumps(asdict(request)), comment)
