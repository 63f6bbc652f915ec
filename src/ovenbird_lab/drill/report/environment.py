"""The machine and the software versions that a measurement depends on.

A value that cannot be determined is "unknown"; this module never fails a run.
"""

import os
import platform
import re
import subprocess
import time
from pathlib import Path

from ovenbird import __version__
from ovenbird.host.switch.datapath import KERNEL_MODULE

UNKNOWN = "unknown"
KERNEL = "kernel"
"""The kernel datapath of Open vSwitch."""
VERSION_TIMEOUT_S = 5.0
_VERSION = re.compile(r"\d+\.\d+[\w.+~-]*")


def versions() -> dict[str, str]:
    """Return the versions of this machine's programs; labs run the same programs."""
    return {
        "ovenbird": __version__,
        "ovn": _version_of("ovn-nbctl", "--version"),
        "openvswitch": _version_of("ovs-vsctl", "--version"),
        "kernel": platform.release(),
        "python": platform.python_version(),
    }


def machine() -> dict[str, str]:
    """Return this machine's CPUs and memory, and the datapath that its labs use."""
    return {
        "datapath": KERNEL if KERNEL_MODULE.exists() else "userspace",
        "processors": str(len(os.sched_getaffinity(0))),
        "processor": _field("/proc/cpuinfo", "model name"),
        "memory": _memory(_field("/proc/meminfo", "MemTotal")),
        "system": _release(),
    }


def summary() -> str:
    """Return today's date, the software and the number of cores, for a published result."""
    facts, found = machine(), versions()
    software = f"OVN {found['ovn']}, Open vSwitch {found['openvswitch']} and the {facts['datapath']} datapath"
    return f"{time.strftime('%F', time.gmtime())} with {software}, on {facts['processors']} shared cores"


def commit() -> str:
    """Return the commit of the checkout that is running, with `-dirty` after changes, or else the version."""
    source = Path(__file__).parents[3]
    if not (source.parent / ".git").exists():
        return __version__
    git = ["git", "--no-optional-locks", "-c", "safe.directory=*", "-C", str(source)]
    try:
        head, changes = (
            subprocess.run([*git, *words], capture_output=True, text=True, timeout=VERSION_TIMEOUT_S, check=True).stdout
            for words in (["rev-parse", "--short=8", "HEAD"], ["status", "--porcelain", "--", "."])
        )
    except OSError, subprocess.SubprocessError:
        return UNKNOWN
    return head.strip() + ("-dirty" if changes else "")


def _version_of(*argv: str) -> str:
    try:
        output = subprocess.run(argv, capture_output=True, text=True, timeout=VERSION_TIMEOUT_S, check=False).stdout
    except OSError, subprocess.TimeoutExpired:
        return UNKNOWN
    found = _VERSION.search(output.partition("\n")[0])
    return found[0] if found else UNKNOWN


def _field(path: str, key: str) -> str:
    try:
        text = Path(path).read_text(errors="replace")
    except OSError:
        return UNKNOWN
    found = re.search(rf"^{key}\s*:\s*(.+)$", text, re.MULTILINE)
    return found[1].strip() if found else UNKNOWN


def _memory(total: str) -> str:
    number = total.partition(" ")[0]
    return f"{int(number) / 1024**2:.1f} GiB" if number.isdigit() else UNKNOWN


def _release() -> str:
    try:
        return platform.freedesktop_os_release().get("PRETTY_NAME", UNKNOWN)
    except OSError:
        return UNKNOWN
