"""Puts our resources into Pacemaker's database, and takes them out.

Only the difference is sent, as one patch that Pacemaker takes whole or not at all: what others change meanwhile stays.
"""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import Callable
from pathlib import Path

from ovenbird.model.errors import Timeout
from ovenbird.plan.pacemaker.fences import Fence, fenced, fenced_hosts, without_fence
from ovenbird.plan.pacemaker.resources import AGENT, merged, without_our_resources
from ovenbird.plan.pacemaker.site import Site
from ovenbird.process.command import CommandFailed, run

_STEP_S = 30.0
_READY_S = 120.0
"""Pacemaker has started by then, and its hosts have agreed."""
_DIFFERENT = 1
"""Status of crm_diff(8)."""


async def apply_resources(site: Site, *, agent: str = AGENT, alone: bool) -> bool:
    """Have Pacemaker run our databases and their address; whether anything was changed.

    `alone`: it was set up for them, so that its common settings are ours, too.
    """
    return await _change(lambda cib: merged(cib, site, agent=agent, alone=alone))


async def clear() -> bool:
    """Take all that is ours out of a Pacemaker that goes on; whether there was anything."""
    return await _change(without_our_resources)


async def put_fence(site: Site, fence: Fence) -> frozenset[str]:
    """Give a host a fence; return the hosts that have one now."""
    await _change(lambda cib: fenced(cib, site, fence))
    return fenced_hosts(await run("cibadmin", "--query", timeout_s=_STEP_S))


async def remove_fence(site: Site, host: str) -> bool:
    """Take a host's fence away; whether it had one."""
    return await _change(lambda cib: without_fence(cib, site, host))


async def _change(change: Callable[[str], str]) -> bool:
    """Apply a change to the CIB; again if others changed the same meanwhile, or Pacemaker is still starting."""
    try:
        async with asyncio.timeout(_READY_S):
            while True:
                try:
                    return await _patch(change)
                except CommandFailed as error:
                    last = error
                await asyncio.sleep(1)
    except TimeoutError:
        raise Timeout(
            "Pacemaker does not take the resources", evidence=last.evidence, hint="`crm_mon -1` says how it is"
        ) from None


async def _patch(change: Callable[[str], str]) -> bool:
    before = await run("cibadmin", "--query", timeout_s=_STEP_S)
    after = change(before)
    if after == before:
        return False
    with tempfile.TemporaryDirectory() as directory:
        old, new = Path(directory, "old"), Path(directory, "new")
        old.write_text(before, "utf-8")
        new.write_text(after, "utf-8")
        words = ("crm_diff", "--original", str(old), "--new", str(new), "--no-version")
        difference = await run("sh", "-c", f'"$@" || test $? = {_DIFFERENT}', "sh", *words, timeout_s=_STEP_S)
    await run("cibadmin", "--patch", "--xml-pipe", stdin=difference, timeout_s=_STEP_S)
    return True
