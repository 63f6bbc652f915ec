"""Decides how long a restarted ovn-controller keeps the flows of its predecessor. Pure.

With conditional monitoring, ovn-controller downloads SB in several rounds. Before OVN 25.09, it replaces all flows
after a fixed time, `ovn-ofctrl-wait-before-clear`, with whatever it has computed by then. No fixed time suits every
size. The agent therefore sets a long time for each start, and ends the wait when the download is complete.
"""

from dataclasses import dataclass
from enum import Enum

from ovenbird.model.cluster import Host, Role

KEEP_FLOWS = "ovn-ofctrl-wait-before-clear"
FLOWS_KEPT_MS = 500
"""The wait between starts. It serves a small network if ovn-controller restarts while the agent is down."""
DOWNLOAD_MS = 600_000
"""The wait during a download. It expires only if the agent fails meanwhile, or SB does."""
IDLE_SHARE = 0.1
"""An ovn-controller that uses more of a CPU may be parsing a large reply."""
BUSY_CPU_S = 10.0
"""One that is never idle is processing ordinary changes, if it has worked for this long without growing."""
GROWTH = 1.01


class Stage(Enum):
    """How far the current ovn-controller has come."""

    DOWNLOADING = "downloading"
    INSTALLING = "installing"
    RUNNING = "running"


def wanted_wait_ms(host: Host, stage: Stage | None, *, has_flows: bool | None) -> int | None:
    """Return the value of `KEEP_FLOWS` to write, or None to leave it as it is. An argument is None while unknown."""
    # With an empty br-int, any wait would only prolong the outage.
    if has_flows is False:
        return 0
    if stage is None or (has_flows is None and stage is Stage.RUNNING):
        return None
    return wait_before_clear_ms(host, stage)


def wait_before_clear_ms(host: Host, stage: Stage) -> int:
    """Return the value of `KEEP_FLOWS` for a br-int that has flows; 0 means that the key must be absent."""
    if stage is Stage.INSTALLING:
        return 0
    # A gateway gets all of SB in one reply, so its first flows are complete. A wait would delay its failovers.
    if Role.GATEWAY in host.roles:
        return host.wait_before_clear_ms
    if stage is Stage.DOWNLOADING:
        return max(host.wait_before_clear_ms, DOWNLOAD_MS)
    return max(host.wait_before_clear_ms, FLOWS_KEPT_MS)


@dataclass(frozen=True, slots=True, kw_only=True)
class Progress:
    """One observation of ovn-controller. Between two of them, its SB server has answered a later request of ours."""

    at_s: float
    cpu_s: float
    southbound_cells: int
    """The size of its copy of SB."""
    desired_flows_kb: int
    is_waiting: bool
    """Whether it sleeps, and has read all that the server has sent."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Download:
    """The observations of one download that still matter."""

    last: Progress
    last_growth: Progress
    is_complete: bool = False


def advance(download: Download | None, now: Progress) -> Download:
    """Return the state of a download after another observation."""
    if download is None or now.southbound_cells > GROWTH * download.last_growth.southbound_cells:
        return Download(last=now, last_growth=now)
    has_only_changes = now.cpu_s - download.last_growth.cpu_s >= BUSY_CPU_S
    is_complete = now.desired_flows_kb > 0 and (_has_nothing_to_do(download.last, now) or has_only_changes)
    return Download(last=now, last_growth=download.last_growth, is_complete=is_complete)


def _has_nothing_to_do(before: Progress, now: Progress) -> bool:
    # A server answers in order, so a request that was pending before would have brought more rows by now.
    is_unchanged = (now.southbound_cells, now.desired_flows_kb) == (before.southbound_cells, before.desired_flows_kb)
    was_idle = now.cpu_s - before.cpu_s <= IDLE_SHARE * (now.at_s - before.at_s)
    return is_unchanged and was_idle and now.is_waiting
