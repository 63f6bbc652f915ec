"""Reads what processes are doing from /proc (proc(5)). A process that has exited has no threads."""

import os
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from ipaddress import IPv4Address
from pathlib import Path

_ESTABLISHED = "01"


def thread_states(pid: int) -> str:
    """Return the state letter of each thread, the main one first."""
    return "".join(fields[0] for thread in _threads(pid) if (fields := _stat(pid, thread)))


def main_ticks(pid: int) -> int:
    """Return the CPU time of the main thread in clock ticks."""
    return sum(map(int, _stat(pid, pid)[11:13]))


def with_descendants(pid: int) -> Iterator[int]:
    """Yield a process, its children, and so on."""
    yield pid
    for thread in _threads(pid):
        for child in _read(f"/proc/{pid}/task/{thread}/children").split():
            yield from with_descendants(int(child))


def is_agent_starting() -> bool:
    """Return whether this host has an `ovenbird agent` process. One that is loading its code holds no lock yet."""
    own = Path("/proc/self/ns/mnt").readlink()
    for process in Path("/proc").glob("[0-9]*"):
        words = _read(f"{process}/cmdline").rstrip("\0").split("\0")
        if words[-1] == "agent" and any("ovenbird" in word for word in words[:-1]):
            with suppress(OSError):
                if (process / "ns/mnt").readlink() == own:
                    return True
    return False


def describe(pid: int) -> str:
    """Return a process's program and what it has used so far."""
    cpu_s = main_ticks(pid) / os.sysconf("SC_CLK_TCK")
    memory_mb = sum(map(int, _stat(pid, pid)[21:22])) * os.sysconf("SC_PAGE_SIZE") / 1e6
    doing = "waits for its disk" if "D" in thread_states(pid) else "is working"
    return f"{_read(f'/proc/{pid}/comm').strip()} {doing} ({cpu_s:.0f} s of CPU time, {memory_mb:.0f} MB)"


def tcp_peers(pid: int) -> dict[str, int]:
    """Return the peers of a process's IPv4 connections as `ADDRESS:PORT`, each with the bytes that it has not read."""
    sockets = _open_files(pid)
    peers = {}
    for line in _read(f"/proc/{pid}/net/tcp").splitlines()[1:]:
        _, _, peer, state, queues, _, _, _, _, inode, *_ = line.split()
        if state == _ESTABLISHED and f"socket:[{inode}]" in sockets:
            address, port = (int(part, 16) for part in peer.split(":"))
            peers[f"{IPv4Address(address.to_bytes(4, sys.byteorder))}:{port}"] = int(queues.partition(":")[2], 16)
    return peers


def has_deleted_file(pid: int, path: Path) -> bool:
    """Return whether a process has a file open that has been replaced on disk since, such as a shell's script."""
    return f"{path.resolve()} (deleted)" in _open_files(pid)


def _open_files(pid: int) -> set[str]:
    targets = set()
    with suppress(OSError):
        for descriptor in Path(f"/proc/{pid}/fd").iterdir():
            with suppress(OSError):  # it was closed meanwhile
                targets.add(str(descriptor.readlink()))
    return targets


def _threads(pid: int) -> list[int]:
    with suppress(OSError):
        return sorted((int(each.name) for each in Path(f"/proc/{pid}/task").iterdir()), key=lambda each: each != pid)
    return []


def _stat(pid: int, thread: int) -> list[str]:
    """Return the fields from the third."""
    return _read(f"/proc/{pid}/task/{thread}/stat").rpartition(")")[2].split()


def _read(path: str) -> str:
    with suppress(OSError):
        return Path(path).read_bytes().decode(errors="replace")
    return ""


def uptime_s() -> int:
    """Return the whole seconds of /proc/uptime."""
    return int(time.clock_gettime(time.CLOCK_BOOTTIME))


def boot_id() -> str:
    """Return the ID that the kernel has given this boot."""
    return Path("/proc/sys/kernel/random/boot_id").read_text().strip()
