"""Applies the cluster-wide flags, and executes the requests to this host."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any

from ovenbird.agent.tasks.log_sender import LogSender
from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.workloads.connectivity import EchoSender
from ovenbird.host.workloads.flow_counter import FlowCounter
from ovenbird.host.workloads.requests import MarkWatch, RequestHandler
from ovenbird.model.cluster import Cluster
from ovenbird.model.layout import Layout
from ovenbird.model.records.identity import as_uuid
from ovenbird.model.records.marks import ECHOES_MARK, FLOW_COUNTS_MARK, LOGS_MARK, UUID_MARK
from ovenbird.model.records.pause import current_pause
from ovenbird.model.reports.facts import HostFacts
from ovenbird.process.agent_state import repair_pause
from ovenbird.process.system.cluster_uuid import store_cluster_uuid

PAUSED = "agent.paused"
RESUMED = "agent.resumed"

_log = logging.getLogger(__name__)


class ClusterRequests:
    """Executes the cluster-wide requests on one host."""

    def __init__(
        self,
        node: str,
        cluster: Callable[[], Cluster],
        chassis: Chassis | None,
        layout: Layout,
        watch: MarkWatch,
        marks: dict[str, str],
        news: asyncio.Event,
    ) -> None:
        """Keep `marks` in sync with the database, and set `news` when a response is ready."""
        self._watch = watch
        self._layout = layout
        self._marks = marks
        self._echoing = EchoSender(node, chassis, layout) if chassis is not None else None
        self._counting = FlowCounter(chassis, layout) if chassis is not None else None
        self._log_sending = LogSender(node, cluster, layout, news)

    def add_responses(self, facts: HostFacts) -> HostFacts:
        """Return the host report with the responses to the requests added."""
        facts = replace(facts, logs=self._log_sending.report)
        if self._echoing is None or self._counting is None:
            return facts
        return replace(facts, echoes=self._echoing.report, flow_counts=self._counting.report)

    async def run(self) -> None:
        """Apply pauses and execute requests until cancelled."""
        wanted = {ECHOES_MARK: self._echoing, FLOW_COUNTS_MARK: self._counting, LOGS_MARK: self._log_sending}
        handlers: Mapping[str, RequestHandler[Any, Any]] = {
            mark: each for mark, each in wanted.items() if each is not None
        }
        async for marks in self._watch.changes():
            self._marks.clear()
            self._marks.update(marks)
            _apply_pause(marks)
            if uuid := as_uuid(marks.get(UUID_MARK, "")):
                with suppress(OSError):  # a full disk must not stop the requests; the next change retries
                    store_cluster_uuid(self._layout, uuid)
            for mark, each in handlers.items():
                await each.handle(marks.get(mark, ""))


def _apply_pause(marks: Mapping[str, str]) -> None:
    pause = current_pause(marks, time.time())
    until_s = pause.until_s if pause is not None else 0
    if until_s != repair_pause.until_s:
        repair_pause.until_s = until_s
        _log.warning(PAUSED if pause else RESUMED, extra={"until_s": until_s})
