"""The memory allocator and the limit of open files of daemons."""

import logging
import os
import resource
import sysconfig
from pathlib import Path

_log = logging.getLogger(__name__)

LIBRARY = "libjemalloc.so.2"
"""Debian's package libjemalloc2."""
JEMALLOC = "thp:always,narenas:1"
"""See jemalloc(3), TUNING: huge pages if the kernel provides them, and one arena because one thread does the work."""
GLIBC = "glibc.malloc.hugetlb=1"
"""Huge pages for the C library's allocator (a tunable of glibc 2.35 and later; older versions ignore it)."""


_MULTIARCH = Path("/usr/lib", str(sysconfig.get_config_var("MULTIARCH") or ""))
LIBRARIES = Path("/usr/lib64") if Path("/usr/lib64", LIBRARY).exists() else _MULTIARCH


def environment(libraries: Path = LIBRARIES) -> dict[str, str]:
    """Return the variables to add to a daemon's environment. `libraries` is the host's library directory.

    These daemons are memory-bound, and the C library's allocator is slow for them and retains much memory
    (docs/adr/0013-allocator.md). A host without jemalloc uses the C library's allocator, so nothing may depend on
    jemalloc.
    """
    library = libraries / LIBRARY
    # What the agent itself preloads stays. libfaketime, for example, deadlocks beside jemalloc.
    if library.exists() and not os.environ.get("LD_PRELOAD"):
        return {"LD_PRELOAD": str(library), "MALLOC_CONF": JEMALLOC}
    return {"GLIBC_TUNABLES": GLIBC}


WANTED_LIMIT = 65535
NOT_RAISED = "open_files.not_raised"


def raise_limit(pid: int) -> None:
    """Raise the limit of a process and its future children. A higher limit is left unchanged.

    A database server needs one file for each client, and ovs-vswitchd with the userspace datapath one for each port.
    The usual limit of 1024 is too low for that.
    """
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
    except ProcessLookupError, PermissionError:  # it also takes that capability to ask about BIRD, another user
        return


def _is_enough(limit: int) -> bool:
    return limit == resource.RLIM_INFINITY or limit >= WANTED_LIMIT
