"""Chooses the host's datapath (kernel or userspace) once per boot, and configures it.

With the userspace datapath, the host's address is on a bridge and the kernel drops what arrives on the interface. Only
a reboot undoes that, so changing the datapath at runtime would disconnect the host and its workloads. The first choice
of a boot therefore stays, even if the configuration changes or the kernel module is loaded later.
"""

import logging
from pathlib import Path

from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.chassis.switch import Datapath
from ovenbird.process.atomic_file import write_atomically
from ovenbird.process.command import run
from ovenbird.process.daemons import daemon
from ovenbird.process.waiting import async_attempts

KEPT = "datapath.kept"
SMALL_FRAGMENTS_DROPPED = "datapath.small_fragments_dropped"
MIN_FRAGMENT_BYTES = 400
"""The lowest limit that Open vSwitch accepts. Its default, 1200, drops all fragments of networks with a smaller MTU."""
CREATION_S, POLL_S = 3.0, 0.05
"""How long a new ovs-vswitchd may take to create its datapath."""
KERNEL_MODULE = Path("/sys/module/openvswitch")

_log = logging.getLogger(__name__)


async def choose_datapath(setting: str, layout: Layout) -> Datapath:
    """Return the datapath already in use in this boot or, if there is none yet, the configured one."""
    wanted = await _wanted(setting)
    used = _used(layout)
    if used is not None and used is not wanted:
        hint = f"this host will switch to the {wanted.value} datapath at its next boot"
        _log.warning(KEPT, extra={"datapath": used.value, "hint": hint})
        return used
    return wanted


def remember_datapath(datapath: Datapath, layout: Layout) -> None:
    """Record the datapath of this boot. Call it before any packet is switched."""
    write_atomically(_file(layout), f"{datapath.value}\n")


async def accept_small_fragments(vswitchd: daemon.DaemonSpec) -> None:
    """Let the userspace connection tracker reassemble small IPv4 fragments. ovs-vswitchd forgets this on restart.

    One that its monitor has just restarted rejects the command until it has created the datapath.
    """
    words = ("dpctl/ipf-set-min-frag", "netdev@ovs-netdev", "v4", str(MIN_FRAGMENT_BYTES))
    async for _ in async_attempts(CREATION_S, POLL_S):
        try:
            await daemon.appctl(vswitchd, *words)
            return
        except (OvsdbError, OSError) as error:
            why = str(error)
        if daemon.find(vswitchd) is None:
            break
    _log.warning(SMALL_FRAGMENTS_DROPPED, extra={"error": why})  # not worth keeping the host out of service


def _file(layout: Layout) -> Path:
    return layout.agent_pidfile.with_name("datapath")  # under /run, which is emptied at boot


def _used(layout: Layout) -> Datapath | None:
    """Return the datapath used so far in this boot, or None if unknown."""
    try:
        return Datapath(_file(layout).read_text(encoding="ascii").strip())
    except OSError, ValueError:
        return None


async def _wanted(setting: str) -> Datapath:
    """Resolve the setting: "auto" selects the kernel datapath if the kernel has one."""
    if setting != "auto":
        return Datapath(setting)
    if KERNEL_MODULE.exists():
        return Datapath.SYSTEM
    try:
        await run("modprobe", "openvswitch", timeout_s=5)
    except OvenbirdError:
        return Datapath.NETDEV
    return Datapath.SYSTEM
