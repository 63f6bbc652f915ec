"""Adds and removes Ovenbird's resources in Pacemaker's configuration (the CIB).

Only the difference is sent, as one atomic patch, so concurrent changes by others are preserved.
"""

import asyncio
import tempfile
from collections.abc import Callable
from pathlib import Path

from ovenbird.model.errors import Timeout
from ovenbird.plan.pacemaker.fencing import Fence, fenced, fenced_hosts, without_fence
from ovenbird.plan.pacemaker.resources import AGENT, merged, without_our_resources, without_removal_ban
from ovenbird.plan.pacemaker.site import Site
from ovenbird.process.command import CommandFailed, run

_STEP_S = 30.0
_READY_S = 120.0
"""Enough time for Pacemaker to start and for its nodes to form a cluster."""
_DIFFERENT = 1
"""Exit status of crm_diff(8)."""


async def apply_resources(site: Site, *, agent: str = AGENT, alone: bool) -> bool:
    """Configure the database resource and its virtual IP, and return whether anything changed.

    `alone` means that Pacemaker was set up only for Ovenbird, which then also manages the cluster properties.
    """
    return await _change(lambda cib: merged(cib, site, agent=agent, alone=alone))


async def lift_removal_ban(host: str) -> bool:
    """Let Pacemaker run the databases on a host whose package is installed again. Return whether it was banned."""
    return await _change(lambda cib: without_removal_ban(cib, host))


async def clear() -> bool:
    """Remove Ovenbird's resources from a Pacemaker that keeps running, and return whether there were any."""
    return await _change(without_our_resources)


async def put_fence(site: Site, fence: Fence) -> frozenset[str]:
    """Configure the fencing device for a host, and return the hosts that now have one."""
    await _change(lambda cib: fenced(cib, site, fence))
    return fenced_hosts(await run("cibadmin", "--query", timeout_s=_STEP_S))


async def remove_fence(site: Site, host: str) -> bool:
    """Remove a host's fencing device, and return whether it had one."""
    return await _change(lambda cib: without_fence(cib, site, host))


async def _change(change: Callable[[str], str]) -> bool:
    """Apply a change to the CIB, retrying after a concurrent change or while Pacemaker is still starting."""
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
            "Pacemaker did not accept the resource configuration",
            evidence=last.evidence,
            hint="run `crm_mon -1` to check its status",
        ) from None


async def _patch(change: Callable[[str], str]) -> bool:
    before = await run("cibadmin", "--query", timeout_s=_STEP_S)
    after = change(before)
    if after == before:
        return False
    with tempfile.TemporaryDirectory() as directory:
        old, new = Path(directory, "old"), Path(directory, "new")
        old.write_text(before)
        new.write_text(after)
        words = ("crm_diff", "--original", str(old), "--new", str(new), "--no-version")
        difference = await run("sh", "-c", f'"$@" || test $? = {_DIFFERENT}', "sh", *words, timeout_s=_STEP_S)
    await run("cibadmin", "--patch", "--xml-pipe", stdin=difference, timeout_s=_STEP_S)
    return True
