"""A Debian test machine: a container that boots systemd, with a disk that persists across reboots."""

import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from typing import Any
from weakref import WeakSet

from tests.hosts.images import MOUNT_OVERLAY, layer_with
from tests.hosts.wires import UNDERLAY, Wires
from tests.waiting import eventually_sync

from ovenbird.model.errors import OvenbirdError
from ovenbird_lab.lab.process import Completed, run

BOOT_S = 180.0
_ENVIRONMENT = ("PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/root", "LC_ALL=C.UTF-8")
# These outer namespaces make the machine and its mounts disappear however the test run ends. Killing systemd-nspawn
# alone would leave the container running.
_ENCLOSE = ("setpriv", "--pdeathsig", "KILL", "unshare", "--mount", "--pid", "--mount-proc", "--kill-child")
# Each machine needs its own cgroup. In a shared one, systemd mistakes another machine's processes for its own.
_ENTER = 'for cgroup in $1; do mkdir -p "$cgroup" && echo 0 > "$cgroup/cgroup.procs"; done; shift; exec "$@"'
_CGROUPS = (Path("/sys/fs/cgroup"), Path("/sys/fs/cgroup/unified"), Path("/sys/fs/cgroup/systemd"))
_NSPAWN = (
    "systemd-nspawn",
    "--quiet",
    "--boot",
    "--register=no",
    "--keep-unit",
    "--capability=all",
    "--bind=/dev/net/tun",
    "--console=read-only",
    "--link-journal=no",
)
_MACHINES: WeakSet[Machine] = WeakSet()


def logs_folder(kind: str, test: str) -> Path:
    """Return the folder for the logs of a failed test."""
    return Path(__file__).parents[2] / "reports/tests" / kind / re.sub(r"\W+", "-", test)[:200]


def save_journals(folder: Path, machines: Iterable[Machine] = _MACHINES) -> bool:
    """Write the journal of each running machine to a folder, and return whether there was one."""
    running = [machine for machine in machines if not machine.is_off]
    names = [machine.name for machine in running]
    for machine in running:
        folder.mkdir(parents=True, exist_ok=True)
        is_unique = names.count(machine.name) == 1  # a second cluster has the same host names
        name = machine.name if is_unique else f"{machine.name}-{machine.address}"
        with suppress(OvenbirdError, AssertionError):  # it is frozen, or not up yet
            journal = machine.run("journalctl", "--no-pager", "--output=short-iso-precise", timeout_s=20).stdout
            (folder / f"{name}.log").write_text(journal)
            files = "/var/log/ovn/ovn-controller.log", "/var/log/openvswitch/ovs-vswitchd.log"
            daemons = machine.run("tail", "--lines=5000", *files, timeout_s=20).stdout  # Debian's units log only there
            (folder / f"{name}-daemons.log").write_text(daemons)
    return bool(running)


class Machine:
    """One machine. It is initially powered off."""

    def __init__(
        self,
        name: str,
        number: int,
        root: Path,
        directory: Path,
        wires: Wires,
        seen: Mapping[Path, str] | None = None,
        *,
        installed: Path | None = None,
    ) -> None:
        """Create the machine from a read-only root file system and a directory for its writable disk.

        `seen` maps directories of this host to the paths at which they are mounted read-only in the machine.
        `installed` is a package that the system has from the start, also after `replace_disk`.
        """
        self.name = name
        self.address = f"{UNDERLAY}.{number}"
        self.runs_containers = False
        """Whether it may make the system calls that container engines need."""
        self._number = number
        self._layers = f"{layer_with(installed, root)}:{root}" if installed else str(root)
        self._directory = directory
        self._wires = wires
        self._seen = dict(seen or {})
        self._process: subprocess.Popen[bytes] | None = None
        self._cgroups: list[Path] = []
        self._netns = Path()
        _MACHINES.add(self)
        self.replace_disk()

    def snapshot(self, directory: Path) -> Path:
        """Copy the disk to a new directory, and return that. A running machine is frozen meanwhile."""
        self.freeze()
        try:
            subprocess.run(["cp", "--archive", self._directory / "disk", directory], check=True, timeout=BOOT_S)
        finally:
            self.thaw()
        return directory

    def replace_disk(self, snapshot: Path | None = None) -> None:
        """Replace the disk with the base system, or with any machine's snapshot. Hostname and address are its own."""
        self.pull_the_plug()
        for part in ("disk", "work", "root"):
            shutil.rmtree(self._directory / part, ignore_errors=True)
            (self._directory / part).mkdir(parents=True)
        if snapshot is not None:
            subprocess.run(["cp", "--archive", f"{snapshot}/.", self._directory / "disk"], check=True, timeout=BOOT_S)
        (self._directory / "disk").chmod(0o755)
        self.write("/etc/hostname", f"{self.name}\n")
        network = f"[Match]\nName=eth0\n\n[Network]\nAddress={self.address}/24\n"
        self.write("/etc/systemd/network/eth0.network", network)

    def write(self, path: str, text: str) -> None:
        """Write a file to the disk. The machine must be powered off."""
        self.place(path).write_text(text)

    def place(self, path: str) -> Path:
        """Return the path of a file on the disk, and create its directory. The machine must be powered off."""
        assert self._process is None, f"{self.name} is powered on"
        place = self._directory / "disk" / path.lstrip("/")
        place.parent.mkdir(parents=True, exist_ok=True)
        return place

    def boot(self, *, runs_labs: bool = False) -> None:
        """Power on, and wait until systemd has finished starting."""
        self.power_on(runs_labs=runs_labs)
        self.await_up()

    def power_on(self, *, runs_labs: bool = False) -> None:
        """Start booting.

        With `runs_labs`, the kernel's API file systems are writable, as labs require. No services are started then,
        because systemd-networkd would wait for udev.
        """
        namespace = self._wires.plug(self._number)
        options = [f"--directory={self._directory}/root", f"--machine={self.name}"]
        self._netns = Path("/run/netns", namespace)
        options.append(f"--network-namespace-path={self._netns}")
        options += [f"--bind-ro={folder}:{place}" for folder, place in self._seen.items()]
        self._cgroups = [tree / namespace for tree in _CGROUPS if (tree / "cgroup.procs").exists()]
        enter = ["sh", "-c", _ENTER, "sh", " ".join(map(str, self._cgroups))]
        start = ["sh", "-c", MOUNT_OVERLAY, "sh", self._layers, str(self._directory)]
        if self.runs_containers:
            options += ["--system-call-filter=add_key keyctl bpf"]
        if runs_labs:  # labs cannot run on an overlay
            labs = self._directory / "labs"
            labs.mkdir(exist_ok=True)
            options += [f"--bind={labs}:/var/lib/ovenbird-lab", "--", "--unit=basic.target"]
        with (self._directory / "console.log").open("ab") as console:
            self._process = subprocess.Popen(
                [*enter, *_ENCLOSE, *start, *_NSPAWN, *options],
                stdin=subprocess.DEVNULL,
                stdout=console,
                stderr=console,
                env={
                    **os.environ,
                    # systemd 257 does not boot with cgroup v1.
                    "SYSTEMD_NSPAWN_UNIFIED_HIERARCHY": "1",
                    "SYSTEMD_NSPAWN_API_VFS_WRITABLE": "yes" if runs_labs else "network",
                },
                start_new_session=True,
            )

    def await_up(self) -> None:
        """Wait until systemd has finished starting."""
        eventually_sync(self._is_settled, within_s=BOOT_S, every_s=0.5)

    def run(self, *words: str, timeout_s: float = 60) -> Completed:
        """Run a command on the machine, as root."""
        return run([*self.command_prefix(), *words], timeout_s=timeout_s)

    def command_prefix(self) -> list[str]:
        """Return the words that run a command on the machine until its next boot."""
        leader = self._leader()
        assert leader is not None, f"{self.name} is powered off; {self._console_tail()}"
        return ["nsenter", "-t", str(leader), "-a", "env", "-i", *_ENVIRONMENT]

    def do(self, *words: str, timeout_s: float = 60) -> str:
        """Run a command that must succeed, and return its stdout."""
        done = self.run(*words, timeout_s=timeout_s)
        assert done.ok, f"{' '.join(words)[:200]} on {self.name}: status {done.status}: {done.stdout}{done.stderr}"
        return done.stdout

    def ask(self, *words: str) -> dict[str, Any]:
        """Return the JSON output of an `ovenbird` command, or {} if it prints none."""
        output = self.run("ovenbird", *words, "-o", "json").stdout
        return json.loads(output) if output.startswith("{") else {}

    def power_off(self) -> None:
        """Shut down cleanly."""
        self.run("systemctl", "poweroff")
        self.await_off()

    def pull_the_plug(self) -> None:
        """Cut the power: kill all processes immediately."""
        if self._process is not None:
            self._process.kill()
            self.await_off()

    def remove(self) -> None:
        """Cut the power and delete the disk. If an exception is the reason, save the journal first."""
        if isinstance(sys.exception(), Exception):
            test = os.environ.get("PYTEST_CURRENT_TEST", "").rpartition("::")[2].rpartition(" ")[0]
            save_journals(logs_folder("hosts", test), [self])
        self.pull_the_plug()
        shutil.rmtree(self._directory, ignore_errors=True)

    def await_off(self) -> None:
        """Wait until the machine has shut down."""
        assert self._process is not None
        self._process.wait(timeout=BOOT_S)
        self._process = None
        self._wires.unplug(self._number)
        for cgroup in self._cgroups:
            eventually_sync(lambda: _is_removed(cgroup), within_s=10)  # noqa: B023

    def _is_settled(self) -> bool:
        assert self._process is not None
        assert self._process.poll() is None, f"{self.name} does not boot: {self._console_tail()}"
        if self._leader() is None:
            return False
        return self.run("systemctl", "is-system-running").stdout.strip() in {"running", "degraded"}

    @property
    def is_off(self) -> bool:
        """Whether the machine is powered off."""
        return self._process is None

    def unplug(self) -> None:
        """Disconnect the machine from the underlay."""
        self._wires.disconnect(self._number)

    def plug_in(self) -> None:
        """Reconnect the machine to the underlay."""
        self._wires.reconnect(self._number)

    def freeze(self) -> None:
        """Freeze all processes, as in a suspended virtual machine."""
        self._set_frozen("1")

    def thaw(self) -> None:
        """Thaw the processes."""
        self._set_frozen("0")

    def _set_frozen(self, state: str) -> None:
        for cgroup in self._cgroups:
            if (cgroup / "cgroup.freeze").exists():
                (cgroup / "cgroup.freeze").write_text(state)

    def path(self, path: str) -> Path:
        """Return the path at which this host can access a file of the running machine."""
        return Path(f"/proc/{self._leader()}/root{path}")

    def read(self, path: str) -> str:
        """Return the content of a file, or "" if it is missing. This is faster than running a command."""
        try:
            return self.path(path).read_text()
        except OSError:
            return ""

    def succeeds_in_netns(self, *words: str) -> bool:
        """Return whether a command succeeds in the machine's network namespace. This also works while it is frozen."""
        return run(["nsenter", "-t", str(self._leader()), "-n", *words], timeout_s=10).ok

    def local_addresses(self) -> set[str]:
        """Return the machine's local IPv4 addresses."""
        try:
            lines = Path(f"/proc/{self._leader()}/net/fib_trie").read_text(encoding="ascii").splitlines()
        except OSError:
            return set()
        return {above.split()[-1] for above, line in pairwise(lines) if "host LOCAL" in line}

    def listens(self, port: int) -> bool:
        """Return whether a process listens on a TCP port."""
        listening = re.compile(rf":{port:04X} 0+:0000 0A ")
        try:
            return bool(listening.search(Path(f"/proc/{self._leader()}/net/tcp").read_text(encoding="ascii")))
        except OSError:
            return False

    def _leader(self) -> int | None:
        """Return the pid of the machine's systemd on this host: unshare(1) > systemd-nspawn(1) > systemd."""
        pid = self._process.pid if self._process is not None else None
        for _generation in range(2):
            pid = _child(pid) if pid is not None else None
        # Early in a boot, this is a helper in this host's network namespace. Traffic from there would leave the test.
        with suppress(OSError):
            if pid is not None and self._netns.samefile(f"/proc/{pid}/ns/net"):
                return pid
        return None

    def _console_tail(self) -> str:
        return (self._directory / "console.log").read_text(errors="replace")[-2000:]


def _is_removed(cgroup: Path) -> bool:
    """Try to remove a cgroup and its children, and return whether it is gone. Processes may still be exiting."""
    with suppress(OSError):
        for directory, _, _ in os.walk(cgroup, topdown=False):
            Path(directory).rmdir()
    return not cgroup.exists()


def _child(pid: int) -> int | None:
    try:
        children = Path(f"/proc/{pid}/task/{pid}/children").read_text(encoding="ascii").split()
    except OSError:
        return None
    return int(children[0]) if children else None


def reboot(machines: Sequence[Machine]) -> None:
    """Reboot machines at the same time."""
    for machine in machines:
        machine.run("systemctl", "poweroff")
    for machine in machines:
        machine.await_off()
    boot(*machines)


def boot(*machines: Machine) -> None:
    """Boot machines at the same time."""
    for machine in machines:
        machine.power_on()
    for machine in machines:
        machine.await_up()
