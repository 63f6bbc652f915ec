"""A host in a network namespace that the test's thread enters, with real interfaces and userspace Open vSwitch.

The host's eth0 and eth1 are connected to far0 and far1 in a second namespace, which has the default gateways.
"""

import os
import re
import struct
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.waiting import eventually_sync, is_listening

from ovenbird.host.host_network.host_addresses import HostAddresses
from ovenbird.model.cluster import Cluster, Host, Role
from ovenbird.model.layout import Layout
from ovenbird.plan.chassis.switch import Datapath
from ovenbird.process.system.links import read_sysctls

ADDRESS, MAC = "10.0.0.2", "02:00:00:00:00:02"
_ADVERTISE = """
import socket, sys
sender = socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6)
sender.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
sender.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_LOOP, 0)
sender.bind(("fe80::1", 0, 0, socket.if_nametoindex("far0")))
sender.sendto(bytes.fromhex(sys.argv[1]), ("ff02::1", 0, 0, socket.if_nametoindex("far0")))
"""
_DUMP = """
ip -o address; ip -o -d route show table all; ip -o nexthop
for each in -4 -6; do ip -d $each rule; ip $each neighbour show nud permanent; ip $each neighbour show proxy; done
"""


def sh(script: str, *, check: bool = True) -> str:
    """Run commands in the host's namespace."""
    done = subprocess.run(["sh", "-ec", script], capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0 or not check, f"{script}: {done.stderr}"
    return done.stdout


def answers(address: str) -> bool:
    """Whether the host can ping an address."""
    return "1 received" in sh(f"ping -c 1 -W 0.5 {address}", check=False)


def ip_state(renamed: str = "eth0") -> list[str]:
    """Return all addresses, routes, rules and neighbors, with `renamed` shown as eth0, except link-local ones."""
    lines = (
        " ".join(re.sub(r"^\d+: (?=\S+ +inet)|\\|\d+(?=sec)", "", line).split()) for line in sh(_DUMP).splitlines()
    )
    common = re.compile(r"^\S+ inet6 fe80:|^(unicast fe80::/64|local fe80:|anycast fe80:|multicast )")
    return sorted(line.replace(renamed, "eth0") for line in lines if not common.search(line))


def link_state() -> object:
    """Return the other interface settings that a move changes or copies."""
    shown = sh("ip -o -d link show eth0; ethtool -k eth0; nft list chains | grep 'chain ' || true")
    return shown, read_sysctls("eth0")


class OneNic:
    """The host. The bridges br-ext and br-phy exist, without ports."""

    def __init__(self, layout: Layout, far_pid: int) -> None:
        self.layout = layout
        self._far_pid = far_pid

    def far(self, script: str) -> str:
        """Run commands in the namespace of the default gateways."""
        return sh(f"nsenter -t {self._far_pid} -n sh -e <<'EOF'\n{script}\nEOF")

    def vsctl(self, words: str) -> str:
        """Run ovs-vsctl."""
        return sh(f"ovs-vsctl --timeout=20 --db={self.layout.ovs_socket} {words}").strip()

    def appctl(self, words: str) -> str:
        """Send a command to ovs-vswitchd."""
        return sh(f"OVS_RUNDIR={self.layout.ovs_run} ovs-appctl --timeout=20 {words}")

    def plug(self) -> None:
        """Create the links and bridges."""
        for number, mac in enumerate((MAC, "02:00:00:00:01:02")):
            sh(f"ip link add eth{number} address {mac} up type veth peer name far{number} netns {self._far_pid}")
            self.far(f"ip address add 10.0.{number}.1/24 dev far{number}; ip link set far{number} up")
        self.far("ip address add fd00::1/64 dev far0 nodad; ip address add fe80::1/64 dev far0 nodad")
        self.vsctl(
            " ".join(f"-- add-br {name} -- set Bridge {name} datapath_type=netdev" for name in ("br-ext", "br-phy"))
        )

    def advertise(self, lifetime_s: int) -> None:
        """Send a router advertisement with the prefix fd09::/64 (RFC 4861)."""
        header = struct.pack("!BBHBBHII", 134, 0, 0, 64, 0, lifetime_s, 0, 0)
        prefix = struct.pack("!BBBBIII16s", 3, 4, 64, 0xC0, lifetime_s, lifetime_s, 0, b"\xfd\x09")
        self.far(f"{sys.executable} -Sc '{_ADVERTISE}' {(header + prefix).hex()}")

    async def agent(self, address: str = ADDRESS, **uplinks: str) -> HostAddresses:
        """Return the host's addresses as a freshly started agent has them."""
        host = Host(name="h1", address=address, roles=frozenset({Role.GATEWAY}), uplinks=uplinks)
        made = await HostAddresses.prepare(Cluster(name="t", hosts=(host,)), host, self.layout, Datapath.NETDEV)
        await made.take_over()
        return made


@contextmanager
def _process(*words: str, rundir: Path) -> Iterator[int]:
    environment = {**os.environ, "OVS_RUNDIR": str(rundir)}
    with subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *words], env=environment) as process:
        try:
            yield process.pid
        finally:
            process.kill()


@contextmanager
def one_nic(root: Path) -> Iterator[OneNic]:
    """Enter the namespace of a new host, and leave it on exit."""
    layout = Layout(root)
    run = layout.ovs_run
    run.mkdir(parents=True)
    with ExitStack() as stack:
        outside = stack.enter_context(Path("/proc/thread-self/ns/net").open("rb"))
        os.unshare(os.CLONE_NEWNET)
        stack.callback(os.setns, outside, os.CLONE_NEWNET)
        sh(f"ip link set lo up; ovsdb-tool create {run}/conf.db /usr/share/openvswitch/vswitch.ovsschema")
        far = stack.enter_context(_process("unshare", "--net", "sleep", "600", rundir=run))
        server = ("ovsdb-server", "-vconsole:off", f"{run}/conf.db", f"--remote=p{layout.ovs_socket}")
        stack.enter_context(_process(*server, rundir=run))
        eventually_sync(lambda: is_listening(run / "db.sock"), within_s=20, every_s=0.01)
        eventually_sync(lambda: Path(f"/proc/{far}/comm").read_text() == "sleep\n", within_s=20, every_s=0.01)
        host = OneNic(layout, far)
        host.vsctl("--retry --no-wait init")
        switch = ("ovs-vswitchd", "-vconsole:off", f"--pidfile={run}/ovs-vswitchd.pid", "--disable-system")
        stack.enter_context(_process(*switch, layout.ovs_socket, rundir=run))
        host.plug()
        yield host
