"""Raises the daemons' limit of open files to the value that ovs-ctl(8) uses.

A database server needs one file for each client, and ovs-vswitchd with the userspace datapath one for each port. The
usual limit of 1024 is too low for that.
"""

from __future__ import annotations

import logging
import resource

WANTED_LIMIT = 65535
NOT_RAISED = "open_files.not_raised"

_log = logging.getLogger(__name__)


def raise_limit(pid: int) -> None:
    """Raise the limit of a process and its future children. A higher limit is left unchanged."""
    try:
        soft, hard = resource.prlimit(pid, resource.RLIMIT_NOFILE)
        if _is_enough(soft):
            return
        try:
            resource.prlimit(pid, resource.RLIMIT_NOFILE, (WANTED_LIMIT, hard if _is_enough(hard) else WANTED_LIMIT))
        except PermissionError:  # only CAP_SYS_RESOURCE may raise the hard limit
            if soft < hard:
                resource.prlimit(pid, resource.RLIMIT_NOFILE, (hard, hard))
                _log.warning(NOT_RAISED, extra={"pid": pid, "limit": hard, "wanted": WANTED_LIMIT})
    except ProcessLookupError:
        return


def _is_enough(limit: int) -> bool:
    return limit == resource.RLIM_INFINITY or limit >= WANTED_LIMIT
