"""A shutdown waits for as long as routers are moving, which takes long at a large site."""

import asyncio
import itertools
from types import SimpleNamespace

import pytest

from ovenbird.agent.hosts import shutdown
from ovenbird.model.layout import Layout


@pytest.mark.parametrize(
    ("ports", "moves_until_s", "kept"),
    [
        ({0: 3, 15: 0}, 15, 0),
        ({0: 3, 15: 0}, 0, 3),
        ({0: 40, 2: 8, 17: 0}, 0, 0),
        ({0: 4, 2: 3, 17: 0}, 0, 3),
        ({0: 3, 60: 0}, 60, 3),
    ],
)
async def test_routers_are_kept_only_if_none_is_on_its_way(monkeypatch, ports, moves_until_s, kept):
    """`ports` maps a time to the number of active ports from then on."""
    clock = SimpleNamespace(now_s=0, monotonic=lambda: clock.now_s)
    ticks = itertools.count()
    monkeypatch.setattr(shutdown, "time", clock)
    monkeypatch.setattr(shutdown, "POLL_S", 0)

    def active_ports():
        clock.now_s = next(ticks)
        return ports[max(at_s for at_s in ports if at_s <= clock.now_s)]

    watcher = shutdown.Shutdown(Layout(), None, asyncio.Event())
    watcher.active_ports, watcher.is_moving = active_ports, lambda: clock.now_s < moves_until_s
    assert await watcher._wait_for_handover() == kept
