"""The network between the machines: two connected bridges, on which the upstream host responds."""

import os
import re
import subprocess
from pathlib import Path

UNDERLAY = "10.98.0"
"""The first three bytes of the machines' addresses; a machine's number is the fourth."""
OUTSIDE = "172.16.0.254"
"""The address of the upstream host, as in labs."""
_PREFIX = "ovenbird-test-hosts"
_SWITCHES = ("under", "outer")
_NAMESPACES = Path("/run/netns")


def ip(*words: str) -> str:
    """Run ip(8) and return its stdout."""
    done = subprocess.run(["ip", *words], capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, f"ip {' '.join(words)}: {done.stderr}"
    return done.stdout


class Wires:
    """The network namespaces of one test run; `close` deletes them."""

    def __init__(self) -> None:
        _remove_stale_namespaces()
        self._name = f"{_PREFIX}-{os.getpid()}"
        self._switches = list(_SWITCHES)
        ip("netns", "add", self._name)
        for number, switch in enumerate(_SWITCHES):
            # Without a fixed MAC address, a bridge changes its address whenever a machine is powered off.
            mac = f"02:00:00:00:ff:{number:02x}"
            ip("-n", self._name, "link", "add", switch, "address", mac, "type", "bridge")
            ip("-n", self._name, "link", "set", switch, "up")
        joint = ("link", "add", "joint", "master", "under", "type", "veth", "peer", "name", "joint-out")
        ip("-n", self._name, *joint)
        ip("-n", self._name, "link", "set", "joint-out", "master", "outer", "up")
        ip("-n", self._name, "link", "set", "joint", "up")
        ip("-n", self._name, "address", "add", f"{OUTSIDE}/24", "dev", "outer")
        self._disable_checksum_offload(self._name, "outer")

    def add_second_switch(self) -> None:
        """Give the machines that boot from now on eth2, on a second external switch, and separate the underlay."""
        self._switches.append("other")
        ip("-n", self._name, "link", "add", "other", "up", "type", "bridge")
        ip("-n", self._name, "link", "set", "joint", "master", "other")
        ip("-n", self._name, "link", "set", "under", "arp", "off")
        ip("-n", self._name, "link", "set", "other", "arp", "off")

    def plug(self, number: int) -> str:
        """Return a new network namespace for a booting machine: eth0 on the underlay, eth1 on the external network.

        A new namespace ensures that no taps, bridges or rules survive from an earlier boot. The MAC addresses do, as
        those of real NICs: a machine is back within seconds, long before its neighbors' ARP entries expire.
        """
        name = self.unplug(number)
        ip("netns", "add", name)
        for interface, switch in zip(("eth0", "eth1", "eth2"), self._switches, strict=False):
            end, mac = f"{switch}{number}", f"02:00:00:e{interface[-1]}:00:{number:02x}"
            peer = "peer", "name", interface, "address", mac, "netns", name
            ip("link", "add", end, "netns", self._name, "type", "veth", *peer)
            ip("-n", self._name, "link", "set", end, "master", switch, "up")
            self._disable_checksum_offload(self._name, end)
            self._disable_checksum_offload(name, interface)
        return name

    def unplug(self, number: int) -> str:
        """Delete a machine's namespace if it exists, and return its name."""
        name = f"{self._name}-{number}"
        if (_NAMESPACES / name).exists():
            for switch in self._switches:  # they would disappear with the namespace, but only after a delay
                ip("-n", self._name, "link", "delete", f"{switch}{number}")
            ip("netns", "delete", name)
        return name

    def disconnect(self, number: int) -> None:
        """Disconnect a machine from the underlay."""
        ip("-n", self._name, "link", "set", f"under{number}", "down")

    def reconnect(self, number: int) -> None:
        """Reconnect a machine to the underlay."""
        ip("-n", self._name, "link", "set", f"under{number}", "up")

    def set_uplink(self, number: int, state: str) -> None:
        """Set the switch port of a machine's uplink "up" or "down"."""
        ip("-n", self._name, "link", "set", f"outer{number}", state)

    def isolate_uplink(self, number: int) -> None:
        """Stop frames between a machine's uplink and other isolated ones, as a private VLAN does."""
        ip("-n", self._name, "link", "set", f"outer{number}", "type", "bridge_slave", "isolated", "on")

    def add_underlay_address(self, address: str) -> None:
        """Give the upstream host an additional address on the underlay, so that it can act as a remote client."""
        ip("-n", self._name, "address", "replace", f"{address}/24", "dev", "under")
        # The first address there would remain the source address.
        ip("-n", self._name, "route", "replace", f"{address.rpartition('.')[0]}.0/24", "dev", "under", "src", address)

    def remove_underlay_address(self, address: str) -> None:
        """Undo `add_underlay_address`."""
        ip("-n", self._name, "address", "delete", f"{address}/24", "dev", "under")

    @property
    def outside_namespace(self) -> Path:
        """The network namespace of the upstream host."""
        return _NAMESPACES / self._name

    def outside(self, *words: str, given: str = "", timeout_s: float = 60) -> subprocess.CompletedProcess[str]:
        """Run a command on the upstream host."""
        inside = ["ip", "netns", "exec", self._name, *words]
        return subprocess.run(inside, input=given, capture_output=True, text=True, timeout=timeout_s, check=False)

    def start_outside(self, log: Path, *words: str) -> subprocess.Popen[bytes]:
        """Start a background command on the upstream host, with its output going to a file."""
        with log.open("wb") as file:
            inside = ["ip", "netns", "exec", self._name, *words]
            return subprocess.Popen(inside, stdin=subprocess.DEVNULL, stdout=file, stderr=file)

    def close(self) -> None:
        """Delete the namespaces of this run."""
        for path in (*_NAMESPACES.glob(f"{self._name}-*"), *_NAMESPACES.glob(self._name)):
            ip("netns", "delete", path.name)

    @staticmethod
    def _disable_checksum_offload(name: str, interface: str) -> None:
        """Turn off checksum offload: the userspace datapath cannot handle the incomplete checksums of a veth."""
        ip("netns", "exec", name, "ethtool", "-K", interface, "tx", "off")


def _remove_stale_namespaces() -> None:
    """Delete what killed runs have left. Another run may be doing the same."""
    for path in _NAMESPACES.glob(f"{_PREFIX}-*"):
        run = re.fullmatch(rf"{_PREFIX}-(\d+)(-\d+)?", path.name)
        if run and not Path("/proc", run[1]).exists():
            subprocess.run(["ip", "netns", "delete", path.name], capture_output=True, timeout=60, check=False)
