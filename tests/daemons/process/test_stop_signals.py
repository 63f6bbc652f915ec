"""The agent exits after a signal that arrives while it restarts for a new configuration."""

import sys
from contextlib import suppress
from pathlib import Path

import pytest
from tests.daemons.site import CentralHosts, cluster_of
from tests.waiting import eventually

from ovenbird.agent.main import AGENT_STARTED, AGENT_STOPPED
from ovenbird.client.client import Client
from ovenbird.model.errors import Timeout, Unavailable

pytestmark = [pytest.mark.daemons, pytest.mark.long]

SIGNAL_WHEN_STOPPED = f"""
import logging, runpy, signal, sys
def send(record):
    if record.msg == {AGENT_STOPPED!r}:
        signal.raise_signal(signal.SIGTERM)
    return True
logging.getLogger("ovenbird.agent.main").addFilter(send)
runpy.run_path(sys.argv.pop(1), run_name="__main__")
"""


class SignalledSite(CentralHosts):
    """Its agents get SIGTERM just after their tasks have stopped."""

    def agent_argv(self, name: str) -> list[str]:
        setsid, *command = super().agent_argv(name)
        return [setsid, sys.executable, "-c", SIGNAL_WHEN_STOPPED, *command]


async def test_agent_does_not_restart_after_sigterm(tmp_path: Path) -> None:
    site = SignalledSite(tmp_path, cluster_of(1))

    def enable_tls() -> bool:
        with suppress(Unavailable, Timeout):
            Client([site.layout("c1").api_socket]).post("/v1/encryption", {"dry_run": False})
        return bool(site.events("c1", AGENT_STOPPED))

    try:
        site.start()
        await eventually(enable_tls, within_s=60, every_s=0.5)
        assert site.agents["c1"].wait(timeout=30) == 0
        assert len(site.events("c1", AGENT_STARTED)) == 1
    finally:
        site.power_cut()
