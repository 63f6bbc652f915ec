"""Makes this host one of a cluster's Corosync and Pacemaker, keeps it so, and takes it out again.

`bring` is the only way: for the first host, one that joins, and those that are there when another comes or goes. It may
be interrupted anywhere and called again; where nothing is to be done, it does nothing.
"""

from __future__ import annotations

import asyncio
from pathlib import Path

from ovenbird.install.system_setup import install, missing
from ovenbird.model.errors import Refused
from ovenbird.pacemaker import witness
from ovenbird.pacemaker.shared import AUTHORITY, KEY, PROOF, WITNESS, SharedSecrets, write_shared
from ovenbird.pacemaker.witness import DEVICE
from ovenbird.pki.key_files import write_public
from ovenbird.plan.pacemaker.corosync import corosync_conf, is_ours, is_unconfigured
from ovenbird.plan.pacemaker.site import Site, check
from ovenbird.process.command import CommandFailed, run

CONF = Path("/etc/corosync/corosync.conf")
RELOAD_PENDING = Path("/etc/corosync/ovenbird-unread")
"""Is there while Corosync may not have read the present `CONF`."""
CIB = Path("/var/lib/pacemaker/cib")
EARLIER_CIB = Path("/var/lib/pacemaker/cib.before-ovenbird")
PACKAGES = ("corosync", "pacemaker", "pacemaker-cli-utils", "resource-agents")
DEVICE_PACKAGES = ("corosync-qdevice",)
SERVICES = ("corosync.service", "pacemaker.service")
_STEP_S = 60.0
_STOP_S = 300.0
"""Pacemaker stops what it runs before it ends."""


def is_externally_managed() -> bool:
    """Whether this host belongs to a Corosync that others have set up. It gets our resources, and nothing else."""
    text = _text(CONF)
    return not (is_unconfigured(text) or is_ours(text))


async def configure_host(site: Site, shared: SharedSecrets) -> bool:
    """Make this host one of the site's, with everything running; whether anything was changed.

    Raises Refused where two hosts could both become active, and where the host has a cluster of others.
    """
    check(site)
    if is_externally_managed():
        raise Refused(
            f"this host belongs to a cluster that others have set up: {CONF} is not ours",
            code="cluster_of_others",
            hint="there only the resources are added",
        )
    before, wanted = _text(CONF), corosync_conf(site)
    packages = PACKAGES + DEVICE_PACKAGES * site.uses_witness
    lacking = tuple(await asyncio.to_thread(lambda: list(missing(packages))))
    if not is_ours(before):
        await _archive_cib()
    write_shared(shared)
    if before != wanted:
        write_public(RELOAD_PENDING, "")
        write_public(CONF, wanted)  # before the packages: what they start is the right cluster at once
    if lacking:
        await asyncio.to_thread(install, lacking)
    if site.uses_witness:
        await witness.install_credentials(shared)
    is_unread, started = RELOAD_PENDING.exists(), await _start(*SERVICES)
    if is_unread:
        await run("corosync-cfgtool", "-R", timeout_s=_STEP_S)
        RELOAD_PENDING.unlink()
    if site.uses_witness:  # it ends at once where Corosync knows of no witness yet
        started |= await _start(DEVICE)
    else:
        await _disable(DEVICE)
    return bool(lacking) or started or is_unread


async def leave() -> None:
    """Take this host out of its cluster: Pacemaker hands over what it runs, and does not start again."""
    if not is_ours(_text(CONF)):
        return
    await _archive_cib()
    await _disable(DEVICE, *SERVICES)
    for file in (KEY, WITNESS, AUTHORITY, PROOF, RELOAD_PENDING, CONF):
        file.unlink(missing_ok=True)


async def remove_node(host: str) -> None:
    """Have Pacemaker forget a host that has left; `bring` has told Corosync before."""
    await run("crm_node", "--force", "--remove", host, timeout_s=_STEP_S)


async def _start(*units: str) -> bool:
    """Start what does not run, now and at each boot; whether there was something."""
    idle = [unit for unit in units if not (await _is(unit, "active") and await _is(unit, "enabled"))]
    if idle:
        await run("systemctl", "enable", "--quiet", "--now", *idle, timeout_s=_STEP_S)
    return bool(idle)


async def _disable(*units: str) -> None:
    for unit in units:
        if await _is(unit, "enabled") or await _is(unit, "active"):
            await run("systemctl", "disable", "--quiet", "--now", unit, timeout_s=_STEP_S)


async def _stop() -> None:
    corosync, pacemaker = SERVICES
    for unit in (pacemaker, DEVICE, corosync):
        if await _is(unit, "enabled") or await _is(unit, "active"):  # one that is about to start again is not active
            await run("systemctl", "stop", unit, timeout_s=_STOP_S)


async def _archive_cib() -> None:
    """Stop a cluster that is nobody's, and keep what it knew for later: its one host would haunt the new one."""
    await _stop()
    if CIB.exists() and any(CIB.iterdir()):
        EARLIER_CIB.mkdir(exist_ok=True)
        for file in CIB.iterdir():
            file.rename(EARLIER_CIB / file.name)


async def _is(unit: str, state: str) -> bool:
    try:
        await run("systemctl", f"is-{state}", "--quiet", unit, timeout_s=_STEP_S)
    except CommandFailed:
        return False
    return True


def _text(path: Path) -> str:
    return path.read_text("utf-8", errors="replace") if path.exists() else ""
