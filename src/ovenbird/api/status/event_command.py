"""Gives each event to the operator's command on the active controller's host. Nothing ever waits for that command."""

import asyncio
import json
import logging

from ovenbird.api.status.events import EventCalls, event_json
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.records import EventRecord
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.plan.status.quorum_outage import QUORUM_BACK, QUORUM_LOST
from ovenbird.process.operator_program import run_program, trusted_program

FAILED, SKIPPED = "event_command.failed", "event_command.skipped"
POLL_S, TIMEOUT_S = 2.0, 30.0

_log = logging.getLogger(__name__)


async def forward_events(service: ControllerService, layout: Layout) -> None:
    """Run until cancelled."""
    while not (layout.event_command.exists() and service.store.synced):
        await asyncio.sleep(POLL_S)
    events = EventCalls(service)
    while True:
        async for event in events.new_events():
            # A host whose events arrive while no controller is active may be about to become the active one.
            while not (service.leadership.is_leader or service.active_report()):
                await asyncio.sleep(POLL_S)
            # The next active controller may have been down, and take the events of that outage for old ones.
            is_about_outage = event.kind in (QUORUM_LOST, QUORUM_BACK)
            if (
                event.host == service.node if is_about_outage else service.leadership.is_leader
            ) and layout.event_command.exists():
                await _give(event, layout)
        _log.warning(SKIPPED, extra={"why": "the command is too slow"})


async def _give(event: EventRecord, layout: Layout) -> None:
    line = f"{json.dumps(event_json(event))}\n".encode()
    try:
        await run_program([trusted_program(layout.event_command, layout.root)], layout.event_output, TIMEOUT_S, line)
    except (OvenbirdError, OSError) as error:
        _log.error(FAILED, extra={"error": str(error), "kind": event.kind})
