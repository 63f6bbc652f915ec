"""The cables between machines: two switches that are one network, where a host answers."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

UNDERLAY = "10.98.0"
"""First three numbers of the machines' addresses; a machine's own number is the fourth."""
OUTSIDE = "172.16.0.254"
"""Address of the host outside, as in labs."""
_PREFIX = "hosts"
_SWITCHES = ("under", "outer")
_NAMESPACES = Path("/run/netns")


def ip(*words: str) -> str:
    """Run ip(8) and return what it says."""
    done = subprocess.run(["ip", *words], capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, f"ip {' '.join(words)}: {done.stderr}"
    return done.stdout


class Wires:
    """Network namespaces of one run of tests; `close` takes them away."""

    def __init__(self) -> None:
        _remove_those_of_dead_runs()
        self._name = f"{_PREFIX}-{os.getpid()}"
        ip("netns", "add", self._name)
        for number, switch in enumerate(_SWITCHES):
            # Without an address of its own, a bridge takes another one whenever a machine is switched off.
            mac = f"02:00:00:00:ff:{number:02x}"
            ip("-n", self._name, "link", "add", switch, "address", mac, "type", "bridge")
            ip("-n", self._name, "link", "set", switch, "up")
        joint = ("link", "add", "joint", "master", "under", "type", "veth", "peer", "name", "joint-out")
        ip("-n", self._name, *joint)
        ip("-n", self._name, "link", "set", "joint-out", "master", "outer", "up")
        ip("-n", self._name, "link", "set", "joint", "up")
        ip("-n", self._name, "address", "add", f"{OUTSIDE}/24", "dev", "outer")
        self._let_checksums_be_made(self._name, "outer")

    def plug(self, number: int) -> str:
        """Return a new network namespace for a machine that boots: eth0 on the underlay, eth1 on the outside.

        What an earlier boot made in its namespace (taps, bridges, rules) must not live on.
        """
        name = self.unplug(number)
        ip("netns", "add", name)
        for interface, switch in zip(("eth0", "eth1"), _SWITCHES, strict=True):
            end = f"{switch}{number}"
            ip("link", "add", end, "netns", self._name, "type", "veth", "peer", "name", interface, "netns", name)
            ip("-n", self._name, "link", "set", end, "master", switch, "up")
            self._let_checksums_be_made(self._name, end)
            self._let_checksums_be_made(name, interface)
        return name

    def unplug(self, number: int) -> str:
        """Take a machine's namespace away, if it has one, and return its name."""
        name = f"{self._name}-{number}"
        if (_NAMESPACES / name).exists():
            for switch in _SWITCHES:  # by themselves they go with the namespace, but a moment later
                ip("-n", self._name, "link", "delete", f"{switch}{number}")
            ip("netns", "delete", name)
        return name

    def pull(self, number: int) -> None:
        """Take a machine off the underlay."""
        ip("-n", self._name, "link", "set", f"under{number}", "down")

    def put_back(self, number: int) -> None:
        """Undo that."""
        ip("-n", self._name, "link", "set", f"under{number}", "up")

    def give_desk(self, address: str) -> None:
        """Give the host outside an address on the underlay, too: people ask the cluster from there."""
        ip("-n", self._name, "address", "replace", f"{address}/24", "dev", "under")
        # Earlier tests have left addresses there, and the first one would stay the source.
        ip("-n", self._name, "route", "replace", f"{address.rpartition('.')[0]}.0/24", "dev", "under", "src", address)

    def outside(self, *words: str, given: str = "", timeout_s: float = 60) -> subprocess.CompletedProcess[str]:
        """Run a command on the host outside."""
        inside = ["ip", "netns", "exec", self._name, *words]
        return subprocess.run(inside, input=given, capture_output=True, text=True, timeout=timeout_s, check=False)

    def begin_outside(self, said: Path, *words: str) -> subprocess.Popen[bytes]:
        """Begin a command on the host outside that goes on until it is ended; what it says goes to a file."""
        with said.open("wb") as file:
            inside = ["ip", "netns", "exec", self._name, *words]
            return subprocess.Popen(inside, stdin=subprocess.DEVNULL, stdout=file, stderr=file)

    def close(self) -> None:
        """Take all namespaces away."""
        for path in _NAMESPACES.glob(f"{self._name}*"):
            ip("netns", "delete", path.name)

    @staticmethod
    def _let_checksums_be_made(name: str, interface: str) -> None:
        """A veth pair hands over unfinished checksums, with which the userspace datapath cannot deal."""
        ip("netns", "exec", name, "ethtool", "-K", interface, "tx", "off")


def _remove_those_of_dead_runs() -> None:
    for path in _NAMESPACES.glob(f"{_PREFIX}-*"):
        run = path.name.split("-")[1]
        if run.isdigit() and not Path("/proc", run).exists():
            ip("netns", "delete", path.name)
