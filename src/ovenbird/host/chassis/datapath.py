"""Chooses where this host's packets are switched, once for each boot.

The userspace datapath has the host's own address on a bridge and tells the kernel to drop what arrives beside it. All
of that ends with the next boot and not before: a host that changed its datapath while it runs would be cut off, and
so would its workloads. So what a boot began with stays, whatever the cluster file or a new kernel module say.
"""

from __future__ import annotations

import logging
from pathlib import Path

from ovenbird.host.chassis import daemons
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.plan.host.switch import Datapath
from ovenbird.process import daemon
from ovenbird.process.command import run

KEPT = "datapath.kept"
KERNEL_MODULE = Path("/sys/module/openvswitch")

_log = logging.getLogger(__name__)


async def choose_datapath(wish: str, layout: Layout) -> Datapath:
    """Return the datapath of this boot: what it began with or, before that, what the cluster file wishes."""
    wanted = await _wanted(wish)
    used = _used(layout)
    if used is not None and used is not wanted:
        hint = f"this host changes to the datapath {wanted.value} when it boots the next time"
        _log.warning(KEPT, extra={"datapath": used.value, "hint": hint})
        return used
    return wanted


def remember_datapath(datapath: Datapath, layout: Layout) -> None:
    """Note what this boot has, before anything is switched."""
    file = _file(layout)
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(f"{datapath.value}\n", encoding="ascii")


def _file(layout: Layout) -> Path:
    return layout.agent_pidfile.with_name("datapath")  # below /run, which a boot empties


def _used(layout: Layout) -> Datapath | None:
    """Return the datapath that this boot has had so far; None: none that is known."""
    try:
        return Datapath(_file(layout).read_text(encoding="ascii").strip())
    except (OSError, ValueError):
        # An older agent left no file; but it started ovs-vswitchd, whose options tell userspace.
        running = daemon.find(daemons.vswitchd(layout, Datapath.NETDEV))
    if running is None:
        return None
    try:
        words = daemon.read_small_file(f"/proc/{running.pid}/cmdline").split("\0")
    except OSError:
        return None
    return Datapath.NETDEV if daemons.USERSPACE_ONLY in words else None


async def _wanted(wish: str) -> Datapath:
    """Return "system" and "netdev" as they are; "auto" is the kernel's datapath if the kernel has one."""
    if wish != "auto":
        return Datapath(wish)
    if KERNEL_MODULE.exists():
        return Datapath.SYSTEM
    try:
        await run("modprobe", "openvswitch", timeout_s=5)
    except OvenbirdError:
        return Datapath.NETDEV
    return Datapath.SYSTEM
