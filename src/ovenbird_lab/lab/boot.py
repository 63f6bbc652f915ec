"""Provisions and boots a node: its network, mount, UTS, IPC and PID namespaces, with a minimal init as PID 1.

Right after the fork, the init prints its pid and waits for permission to continue. The caller first writes that pid to
the state file. If the caller dies before that, the pipe closes and the init exits. This module must not start a process
that could outlive its parent without being recorded in the state file.
"""

import contextlib
import os
import select
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import IO

import ovenbird
from ovenbird.model.cluster import KEY_FILES
from ovenbird.model.errors import Timeout, Unavailable
from ovenbird.model.manifests.cluster_file import render_cluster
from ovenbird.pki.ca import CA_LIFETIME, CertificateAuthority, new_key, request
from ovenbird.pki.key_files import write_host
from ovenbird.process.waiting import attempts
from ovenbird_lab.lab.process import Process, run
from ovenbird_lab.lab.topology import OUTSIDE, LabSpec

_INIT = Path(__file__).with_name("init.sh")
_UNSHARE = ("unshare", "--net", "--mount", "--uts", "--ipc", "--pid")
# The shell stays outside the new PID namespace, and its first child becomes PID 1 there. The shell exits immediately,
# so that the init has no parent process of ours.
_HAND_OVER = 'exec 3<&0; sh "$@" <&3 3<&- &'
_BOOT_TIMEOUT_S = 20.0

PRIVATE_ETC = ("etc/ovenbird", "etc/openvswitch", "etc/ovn")
"""Directories whose host contents must be hidden from a node, because they may configure a real cluster."""

NODE_DIRECTORIES = (
    "stage",
    "etc.work",
    "var/log/ovn",
    "var/log/openvswitch",
    "var/log/ovenbird",
    "var/lib/ovn",
    "var/lib/openvswitch",
    "var/lib/ovenbird",
    "var/lib/misc",
)
"""Directories on a node's disk. The init mounts them over those of the host."""

VOLUME = "volume.img"
"""A sparse file on the node's disk that contains the file system for its /var/lib."""
VOLUME_BYTES = 8 * 1024**3
"""Enough for databases with several hundred thousand ports. Only written blocks use disk space on the host."""
_BYTES_PER_INODE = 1024**2
"""Few inodes are needed for databases, and the kernel writes all inode tables soon after the volume is mounted."""


def start_init(name: str, directory: Path, *, record: Callable[[Process], None]) -> Process:
    """Boot a node whose disk is `directory`. `record` is called with the init process before that does anything.

    Returns when the node's file systems are mounted. Raises `Unavailable` with the init's error output on failure.
    """
    _make_disk(directory)
    _await_detached(directory / VOLUME)
    log = directory / "init.log"
    with log.open("wb") as errors:
        try:
            process = subprocess.Popen(
                [*_UNSHARE, "sh", "-c", _HAND_OVER, "lab", str(_INIT), name, str(directory), *_visible_paths()],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=errors,
                cwd="/",
                env={"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL": "C.UTF-8"},
                start_new_session=True,
            )
        except OSError as error:
            raise Unavailable(f"cannot start unshare: {error.strerror}", subject=name) from error
    deadline = time.monotonic() + _BOOT_TIMEOUT_S
    with process:
        assert process.stdin is not None
        assert process.stdout is not None
        first = _read_line(process.stdout, deadline)
        init = Process.find(int(first)) if first.isdigit() else None
        if init is None:
            raise _failed(name, log)
        record(init)
        process.stdin.write(b"go\n")
        process.stdin.flush()
        if _read_line(process.stdout, deadline) != "ready":
            if time.monotonic() >= deadline:
                raise Timeout(f"node {name} did not boot within {_BOOT_TIMEOUT_S:g} s", subject=name, hint=f"see {log}")
            raise _failed(name, log)
    return init


def make_volume(directory: Path) -> bool:
    """Create a volume for a new node's /var/lib, so that its disk can be filled. Return whether the node has one.

    The file system has no journal. A lab's power-off kills processes but not the kernel, so the page cache is never
    lost, and an fsync of the databases costs the same as on the host.
    """
    volume = directory / VOLUME
    used = any((directory / "var/lib").glob("*/*"))
    if volume.exists() or used or shutil.which("mkfs.ext4") is None:
        return volume.exists()
    directory.mkdir(parents=True, exist_ok=True)
    temporary = volume.with_suffix(".new")
    temporary.unlink(missing_ok=True)
    temporary.touch(mode=0o600)  # it contains files that only root may read
    os.truncate(temporary, VOLUME_BYTES)
    words = ["mkfs.ext4", "-q", "-F", "-O", "^has_journal", "-m", "0", "-i", str(_BYTES_PER_INODE)]
    words += ["-E", "lazy_itable_init=1,nodiscard", str(temporary)]
    run(words, timeout_s=_BOOT_TIMEOUT_S).checked(subject=directory.name)
    # Check once, now, whether loop devices work. Later, a volume that cannot be mounted must fail the boot, or the node
    # would start without its databases. The check attaches nothing, because being killed in between would leak the
    # device.
    free = run(["losetup", "--find"], timeout_s=_BOOT_TIMEOUT_S)
    if not (free.ok and _can_open(free.stdout.strip())):
        temporary.unlink()
        return False
    temporary.rename(volume)
    return True


def _can_open(device: str) -> bool:
    """Return whether a device can be opened. A container may list a device but deny access to it."""
    try:
        os.close(os.open(device, os.O_RDWR))
    except OSError:
        return False
    return True


def _await_detached(volume: Path) -> None:
    """Wait until the volume is detached from all loop devices. The kernel unmounts a dead node with a short delay.

    Mounting the volume twice would corrupt it. Raises `Timeout` if it is still in use.
    """
    if not volume.exists():
        return
    volume.chmod(0o600)  # older versions made it world-readable
    # losetup compares device and inode. Paths are unreliable: once a dead node's mounts are gone, the kernel reports
    # the path relative to the root of the file's own file system.
    words = ["losetup", "--associated", str(volume)]
    for _ in attempts(_BOOT_TIMEOUT_S, 0.02):
        if not (holders := run(words, timeout_s=_BOOT_TIMEOUT_S).checked(subject=volume.parent.name).stdout.strip()):
            return
    raise Timeout(f"{volume} is still in use", subject=volume.parent.name, evidence=holders)


def _make_disk(directory: Path) -> None:
    for part in NODE_DIRECTORIES:
        (directory / part).mkdir(parents=True, exist_ok=True)
    for part in PRIVATE_ETC:
        (directory / part).mkdir(parents=True, exist_ok=True)
        # Hide the host's directory of the same name (overlayfs "opaque"). A file system that cannot store this
        # attribute cannot be an overlay's upper layer either; the init then copies the files that the node lacks.
        with contextlib.suppress(OSError):
            os.setxattr(directory / part, "trusted.overlay.opaque", b"y")


def _failed(name: str, log: Path) -> Unavailable:
    words = log.read_text(errors="replace").strip()
    return Unavailable(
        f"node {name} failed to boot",
        code="boot_failed",
        subject=name,
        evidence=words,
        hint="namespaces and mounts require root",
    )


def _read_line(pipe: IO[bytes], deadline: float) -> str:
    """Read one line from a pipe. Return "" at end of file or when the deadline passes."""
    line = b""
    while not line.endswith(b"\n"):
        ready, _, _ = select.select([pipe], [], [], max(0.0, deadline - time.monotonic()))
        byte = os.read(pipe.fileno(), 1) if ready else b""
        if not byte:
            return ""
        line += byte
    return line.decode().strip()


def _visible_paths() -> list[str]:
    """Return the paths of Ovenbird's code that must stay visible although they are below a node's private mounts."""
    code = {Path(sys.prefix), Path(sys.base_prefix), Path(ovenbird.__file__).resolve().parent.parent}
    hidden = (Path("/tmp"), Path("/run"), Path("/var/lib"))
    covered = [path for path in code if any(path.is_relative_to(top) and path != top for top in hidden)]
    return sorted(
        str(path) for path in covered if not any(path != other and path.is_relative_to(other) for other in covered)
    )


def write(disk: Path, name: str, spec: LabSpec) -> None:
    """Write the configuration files of one node to its disk. Idempotent.

    The files are written to the node's disk from the host while the node is off.
    """
    etc = disk / "etc"
    (etc / "ovenbird").mkdir(parents=True, exist_ok=True)
    hosts = "".join(f"{node.address}\t{node.name}\n" for node in spec.nodes)
    _write(etc / "hostname", f"{name}\n")
    _write(etc / "hosts", f"127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost\n{hosts}")
    if name != OUTSIDE and not spec.declared:
        _write(etc / "ovenbird" / "node", f"{name}\n")
        _write(etc / "ovenbird" / "cluster.yaml", render_cluster(spec.cluster()))
        if not spec.encrypted:  # only the lab's own nodes reach its network
            _write(etc / "ovenbird" / "allow-plain-tcp", "")


def issue_certificates(disks: Mapping[str, Path], spec: LabSpec) -> None:
    """Issue a key and a certificate to every node before the first node boots.

    The lab's CA key is discarded afterwards, so the certificates are valid for as long as the CA.
    """
    cluster = spec.cluster()
    directories = {host.name: disks[host.name] / cluster.tls.lstrip("/") for host in cluster.hosts}
    if all((directory / KEY_FILES[0]).exists() for directory in directories.values()):
        return
    ca = CertificateAuthority.new(spec.name)
    for host in cluster.hosts:
        key = new_key()
        certificate = ca.sign(request(key, host.name), host.name, host.address, life=CA_LIFETIME)
        write_host(directories[host.name], key=key, certificate=certificate, trusted=ca.certificate)


def permit_bootstrap(disk: Path) -> None:
    """Allow the node to create the databases. Its agent renames the file after using it."""
    _write(disk / "etc" / "ovenbird" / "bootstrap", "")


def _write(path: Path, text: str) -> None:
    path.write_text(text)
