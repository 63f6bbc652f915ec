"""Adds this host to the cluster's Corosync and Pacemaker, keeps its configuration current, and removes it again.

`configure_host` handles every case: the first host, a joining host, and existing hosts when another one joins or
leaves. It is idempotent and can be interrupted at any point.
"""

import asyncio
from dataclasses import replace
from pathlib import Path

from ovenbird.install.system_setup import install, missing
from ovenbird.model.errors import Refused
from ovenbird.pacemaker import witness
from ovenbird.pacemaker.shared import AUTHORITY, KEY, PROOF, WITNESS, SharedSecrets, write_shared
from ovenbird.pacemaker.witness import DEVICE
from ovenbird.plan.pacemaker.corosync import (
    corosync_conf,
    corosync_name,
    is_ours,
    is_unconfigured,
    without_changed_link,
    without_new_votes,
)
from ovenbird.plan.pacemaker.site import Site, check
from ovenbird.process.atomic_file import rename, write_atomically
from ovenbird.process.command import CommandFailed, run
from ovenbird.process.waiting import async_attempts

CONF = Path("/etc/corosync/corosync.conf")
RELOAD_PENDING = Path("/etc/corosync/ovenbird-unread")
"""Exists while Corosync may not have loaded the current `CONF`."""
CIB = Path("/var/lib/pacemaker/cib")
EARLIER_CIB = Path("/var/lib/pacemaker/cib.before-ovenbird")
PACKAGES = ("corosync", "pacemaker", "pacemaker-cli-utils", "resource-agents")
DEVICE_PACKAGES = ("corosync-qdevice",)
SERVICES = ("corosync.service", "pacemaker.service")
_STEP_S = 60.0
_CONNECT_S, _POLL_S = 10.0, 0.2
_STOP_S = 300.0
"""Pacemaker stops its resources before it exits."""


def is_externally_managed() -> bool:
    """Whether this host belongs to a Corosync cluster that Ovenbird did not set up and only adds resources to."""
    text = read_conf()
    return not (is_unconfigured(text) or is_ours(text))


async def configure_host(site: Site, shared: SharedSecrets) -> bool:
    """Configure and start Corosync and Pacemaker on this host, and return whether anything changed.

    Raises Refused if the configuration allows split brain, or if the host belongs to an externally managed cluster.
    """
    check(site)
    if is_externally_managed():
        raise Refused(
            f"this host belongs to another Corosync cluster: {CONF} was not written by Ovenbird",
            code="cluster_of_others",
            hint="Ovenbird only adds its resources to such a cluster",
        )
    before, wanted = read_conf(), corosync_conf(replace(site, cluster=corosync_name(site.cluster, shared.key)))
    packages = PACKAGES + DEVICE_PACKAGES * site.uses_witness
    lacking = tuple(await asyncio.to_thread(lambda: list(missing(packages))))
    if not is_ours(before):
        await _archive_cib()
    write_shared(shared)
    if before != wanted:
        write_atomically(RELOAD_PENDING, "")
        if await _is(SERVICES[0], "active"):
            await _prepare_reload(before, wanted)
        write_atomically(CONF, wanted)  # before installing, so that the packages start the right cluster
    if lacking:
        await asyncio.to_thread(install, lacking)
    if site.uses_witness:
        await witness.install_credentials(shared)
    is_unread, started = RELOAD_PENDING.exists(), await _start(*SERVICES)
    if is_unread:
        await run("corosync-cfgtool", "-R", timeout_s=_STEP_S)
        RELOAD_PENDING.unlink()
    if site.uses_witness:  # it exits at once if Corosync has no quorum device configured yet
        started |= await _start(DEVICE)
    else:
        await _disable(DEVICE)
    return bool(lacking) or started or is_unread


async def _prepare_reload(before: str, wanted: str) -> None:
    """Take the running Corosync through the steps that it needs between two files."""
    if between := without_changed_link(before, wanted):
        await _load(between)
    if between := without_new_votes(before, wanted):
        await _load(between)
        write_atomically(CONF, wanted)  # a Corosync that started with the other file would be quorate alone
        await _await_second_member()


async def _load(conf: str) -> None:
    write_atomically(CONF, conf)
    await run("corosync-cfgtool", "-R", timeout_s=_STEP_S)


async def _await_second_member() -> None:
    """Wait until another host has connected. If none does, the witness's vote can still give this one the quorum."""
    async for _ in async_attempts(_CONNECT_S, _POLL_S):
        if len((await run("crm_node", "--partition", timeout_s=_STEP_S)).split()) > 1:
            return


async def leave() -> None:
    """Remove this host from its cluster. Pacemaker moves its resources away and is disabled."""
    if not is_ours(read_conf()):
        return
    await _archive_cib()
    await _disable(DEVICE, *SERVICES)
    for file in (KEY, WITNESS, AUTHORITY, PROOF, RELOAD_PENDING, CONF):
        file.unlink(missing_ok=True)


async def remove_node(host: str) -> None:
    """Remove a departed host from Pacemaker. `configure_host` must have updated Corosync first."""
    await run("crm_node", "--force", "--remove", host, timeout_s=_STEP_S)


async def _start(*units: str) -> bool:
    """Start and enable the units that need it, and return whether there were any."""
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
        if await _is(unit, "enabled") or await _is(unit, "active"):  # a unit that is about to restart is not active
            await run("systemctl", "stop", unit, timeout_s=_STOP_S)


async def _archive_cib() -> None:
    """Stop the package's default cluster and archive its CIB, whose single node would appear in the new cluster."""
    await _stop()
    if CIB.exists() and any(CIB.iterdir()):
        EARLIER_CIB.mkdir(exist_ok=True)
        for file in CIB.iterdir():
            rename(file, EARLIER_CIB / file.name)


async def _is(unit: str, state: str) -> bool:
    try:
        await run("systemctl", f"is-{state}", "--quiet", unit, timeout_s=_STEP_S)
    except CommandFailed:
        return False
    return True


def read_conf() -> str:
    """Return this host's corosync.conf, which others may have edited, or "" if it has none."""
    return CONF.read_text(errors="replace") if CONF.exists() else ""
