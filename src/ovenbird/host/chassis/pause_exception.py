"""Suspends the cluster's pause on a host whose cluster address depends on an ovs-vswitchd that does not work.

Such a host can receive neither `ovenbird resume` nor an SSH connection, so nobody else could repair it.
"""

import asyncio
import logging
from collections.abc import Callable

from ovenbird.model.reports.facts import CheckResult, State
from ovenbird.process.agent_state import POLL_S, repair_pause
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.daemon import DaemonSpec
from ovenbird.process.daemons.hang_detector import detector_of

PAUSE_SUSPENDED = "agent.pause_suspended"
IDLE_POLL_S = 1.0

_log = logging.getLogger(__name__)


async def suspend_pause_without_switch(
    vswitchd: DaemonSpec, database: DaemonSpec | None, is_starting: Callable[[], bool]
) -> None:
    """Allow repairs from a failure of the switch until it forwards again. Run until cancelled.

    `database` is the server of conf.db if the switch needs it: the userspace datapath forwards nothing without it.
    """
    detector = detector_of(vswitchd)

    async def check() -> tuple[str, CheckResult]:
        if database is not None and daemon.find(database) is None:
            return database.name, CheckResult(State.BAD, "it is not running")
        return vswitchd.name, await detector.check()

    try:
        while True:
            if not repair_pause.is_active:
                await asyncio.sleep(IDLE_POLL_S)
                continue
            name, finding = await check()
            if finding.state is State.BAD:
                _log.warning(PAUSE_SUSPENDED, extra={"daemon": name, "evidence": finding.evidence})
                repair_pause.is_suspended = True
                while (await check())[1].state is not State.OK or is_starting():
                    await asyncio.sleep(POLL_S)
                repair_pause.is_suspended = False
            await asyncio.sleep(POLL_S)
    finally:
        repair_pause.is_suspended = False
