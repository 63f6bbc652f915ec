"""CPU quotas and frozen volumes of lab nodes. Both outlive a node's processes, so a power-off must end them."""

import fcntl
import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from ovenbird.process.atomic_file import read_or_empty
from ovenbird_lab.lab.boot import VOLUME
from ovenbird_lab.lab.process import Process

PERIOD_US = 100_000
_FIFREEZE, _FITHAW = 0xC0045877, 0xC0045878
_V2 = Path("/sys/fs/cgroup")
_V1 = _V2 / "cpu"


def cpu_tree() -> Path | None:
    """Return the root of the cgroups that can have CPU quotas, if there is one."""
    if (_V1 / "cpu.cfs_quota_us").exists():
        return _V1 if os.access(_V1, os.W_OK) else None
    has_controller = "cpu" in read_or_empty(_V2 / "cgroup.subtree_control").split()
    return _V2 if has_controller and os.access(_V2, os.W_OK) else None


def cgroup_of(init: Process) -> Path:
    """Return the cgroup for the throttled processes of a node."""
    return (cpu_tree() or _V2) / f"ovenbird-lab-{init.pid}-{init.start_ticks}"


def limit_cpu(init: Process, processes: Iterable[Process], percent: float) -> None:
    """Give processes of a node a common quota, in percent of one CPU."""
    group = cgroup_of(init)
    group.mkdir()
    limit = group / ("cpu.cfs_quota_us" if group.parent == _V1 else "cpu.max")
    limit.write_text(str(round(PERIOD_US * percent / 100)))
    for process in processes:
        with suppress(ProcessLookupError):
            (group / "cgroup.procs").write_text(str(process.pid))


def unlimit_cpu(init: Process) -> None:
    """End a node's quota, if it has one. Its processes go to the root cgroup."""
    if not (group := cgroup_of(init)).exists():  # in a container, even rmdir(2) would fail with EROFS
        return
    while pids := read_or_empty(group / "cgroup.procs").split():
        for pid in pids:
            with suppress(ProcessLookupError):
                (group.parent / "cgroup.procs").write_text(pid)
    with suppress(FileNotFoundError):
        group.rmdir()


def volume_of(init: Process, directory: Path) -> Path | None:
    """Return where a node's own file system is mounted; None if its /var/lib is on one of this machine's."""
    mounted = Path(f"/proc/{init.pid}/root/var/lib")
    with suppress(OSError):
        if init.is_alive and mounted.stat().st_dev not in {
            each.stat().st_dev for each in (directory / VOLUME, Path("/var/lib"))
        }:
            return mounted
    return None


def set_frozen(init: Process, directory: Path, *, is_frozen: bool) -> None:
    """Freeze or thaw a node's volume, as fsfreeze(8) does. Raises `OSError` if it already is in that state."""
    if (volume := volume_of(init, directory)) is not None:
        fd = os.open(volume, os.O_RDONLY | os.O_DIRECTORY)
        try:
            fcntl.ioctl(fd, _FIFREEZE if is_frozen else _FITHAW)
        finally:
            os.close(fd)


def release(init: Process, directory: Path) -> None:
    """End both. A process that waits for a frozen file system cannot be killed."""
    with suppress(OSError):
        set_frozen(init, directory, is_frozen=False)
    unlimit_cpu(init)
