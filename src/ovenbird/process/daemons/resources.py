"""Selects the memory allocator for daemons that allocate and free millions of small objects.

These daemons are memory-bound, and the C library's allocator is slow for them and retains much memory
(docs/adr/0013-allocator.md). This module only chooses environment variables. A host without jemalloc uses the C
library's allocator, so nothing may depend on jemalloc.
"""

from __future__ import annotations

import sysconfig
from pathlib import Path

LIBRARY = "libjemalloc.so.2"
"""Debian's package libjemalloc2."""
JEMALLOC = "thp:always,narenas:1"
"""See jemalloc(3), TUNING: huge pages if the kernel provides them, and one arena because one thread does the work."""
GLIBC = "glibc.malloc.hugetlb=1"
"""Huge pages for the C library's allocator (a tunable of glibc 2.35 and later; older versions ignore it)."""


LIBRARIES = Path("/usr/lib", str(sysconfig.get_config_var("MULTIARCH") or ""))


def environment(libraries: Path = LIBRARIES) -> dict[str, str]:
    """Return the variables to add to a daemon's environment. `libraries` is the host's library directory."""
    library = libraries / LIBRARY
    if library.exists():
        return {"LD_PRELOAD": str(library), "MALLOC_CONF": JEMALLOC}
    return {"GLIBC_TUNABLES": GLIBC}
