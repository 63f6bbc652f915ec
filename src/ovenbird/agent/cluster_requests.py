"""Watches the cluster-wide flags and requests in `Cluster.marks`, on every host."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any

from ovenbird.agent.log_sender import LogSender
from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.workload.echo_sender import EchoSender
from ovenbird.host.workload.flow_counter import FlowCounter
from ovenbird.host.workload.request_handler import RequestHandler
from ovenbird.model import echoes, flow_counts, log_requests
from ovenbird.model.facts import HostFacts
from ovenbird.model.identity import UUID_MARK, as_uuid
from ovenbird.model.layout import Layout
from ovenbird.model.pause import current_pause
from ovenbird.ovsdb import Client, Replica
from ovenbird.process.cluster_uuid import store_cluster_uuid
from ovenbird.process.repair_pause import repair_pause

PAUSED = "agent.paused"
RESUMED = "agent.resumed"

_log = logging.getLogger(__name__)


class ClusterRequests:
    """Executes the cluster-wide requests on one host."""

    def __init__(
        self,
        node: str,
        chassis: Chassis | None,
        layout: Layout,
        client: Client,
        marks: dict[str, str],
        news: asyncio.Event,
    ) -> None:
        """Keep `marks` in sync with the database, and set `news` when a response is ready."""
        self._client = client
        self._layout = layout
        self._marks = marks
        self._echoing = EchoSender(node, chassis, layout) if chassis is not None else None
        self._counting = FlowCounter(chassis, layout) if chassis is not None else None
        self._log_sending = LogSender(node, layout, news)

    def add_responses(self, facts: HostFacts) -> HostFacts:
        """Return the host report with the responses to the requests added."""
        facts = replace(facts, logs=self._log_sending.report)
        if self._echoing is None or self._counting is None:
            return facts
        return replace(facts, echoes=self._echoing.report, flow_counts=self._counting.report)

    async def run(self) -> None:
        """Apply pauses and execute requests until cancelled."""
        wanted = {
            echoes.MARK: self._echoing,
            flow_counts.MARK: self._counting,
            log_requests.MARK: self._log_sending,
        }
        handlers: Mapping[str, RequestHandler[Any, Any]] = {
            mark: each for mark, each in wanted.items() if each is not None
        }
        async with Replica(self._client, {"Cluster": ("marks",)}) as replica:
            async for _ in replica.changes():
                if not replica.has("Cluster", "marks"):
                    continue  # the database has an older schema
                self._marks.clear()
                self._marks.update(next((row["marks"] for row in replica.table("Cluster").values()), {}))
                _apply_pause(self._marks)
                if uuid := as_uuid(self._marks.get(UUID_MARK, "")):
                    with suppress(OSError):  # a full disk must not stop the requests; the next change retries
                        store_cluster_uuid(self._layout, uuid)
                for mark, each in handlers.items():
                    await each.handle(self._marks.get(mark, ""))


def _apply_pause(marks: Mapping[str, str]) -> None:
    pause = current_pause(marks, time.time())
    until_s = pause.until_s if pause is not None else 0
    if until_s != repair_pause.until_s:
        repair_pause.until_s = until_s
        _log.warning(PAUSED if pause else RESUMED, extra={"until_s": until_s})
