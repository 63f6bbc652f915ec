"""Three machines that run Ovenbird's Debian package as one cluster."""

import json
import re
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from tests.hosts.images import root_with_all
from tests.hosts.machine import Machine, boot
from tests.hosts.wires import OUTSIDE, Wires
from tests.waiting import eventually_sync

HOSTS = ("h1", "h2", "h3")
EXAMPLE = "/usr/share/doc/ovenbird/examples/quickstart.yaml"
PACKAGE = "/root/ovenbird.deb"
WORKLOADS = {"vm1": "h1", "vm2": "h2", "vm3": "h3"}
UPLINKS = {"h1": "eth1", "h2": "eth1", "h3": "eth0"}
"""h3 has its own address on its uplink."""
HEALTHY_S = 300.0
"""Much longer than needed on an idle machine, because this one may be busy."""


class Trio:
    """The machines. They are initially powered off."""

    def __init__(
        self,
        release: str,
        package: Path,
        disks: Path,
        wires: Wires,
        further: Sequence[str] = (),
        root: Path | None = None,
    ) -> None:
        """The package and `further` Debian packages are installed. With a `root`, it is only copied to the disks."""
        installed, root = None if root else package, root or root_with_all(release, *further)
        self.machines = {
            name: Machine(name, number, root, disks / f"{release}-{name}", wires, installed=installed)
            for number, name in enumerate(HOSTS, 1)
        }
        for machine in self.all:
            machine.place(PACKAGE).write_bytes(package.read_bytes())

    @property
    def all(self) -> Sequence[Machine]:
        """The machines."""
        return tuple(self.machines.values())

    def each(self, act: Callable[[Machine], object]) -> None:
        """Call a function for all machines in parallel."""
        with ThreadPoolExecutor(len(HOSTS)) as pool:
            list(pool.map(act, self.all))

    def boot(self) -> None:
        """Power all on, and wait until they have started."""
        boot(*self.all)

    def install(self, machine: Machine) -> None:
        """Install the package with apt, which has all dependencies in its cache."""
        machine.do("apt-get", "install", "--yes", "--no-install-recommends", PACKAGE, timeout_s=1200)

    def create_cluster(self, *, makes_backup: bool = True) -> None:
        """Create the cluster with `init` and `join`."""
        first, *others = self.all
        first.do("ovenbird", "init", "--uplink", f"ext={UPLINKS[first.name]}", timeout_s=120)
        if makes_backup:
            assert json.loads(first.do("ovenbird", "backup", "list", "-o", "json"))["backups"], "init made no backup"
        for machine in others:
            self.join(machine)

    def join(self, machine: Machine) -> None:
        """Join a machine with a token from the first host."""
        command = self.all[0].do("ovenbird", "host", "add", machine.name).split()
        machine.do(*command, "--uplink", f"ext={UPLINKS[machine.name]}", timeout_s=120)

    def declare(self) -> None:
        """Apply the quickstart example, and attach a workload on each host."""
        self.all[0].do("ovenbird", "apply", "-f", EXAMPLE, "--wait", timeout_s=120)
        for workload, host in WORKLOADS.items():
            self.all[0].do("ovenbird", "port", "attach", workload, "--node", host, "--wait", timeout_s=120)

    def declared(self) -> tuple[str, dict[str, str]]:
        """Return the declared objects without the hosts, and the host of each workload."""
        first = self.all[0]
        shown = json.loads(first.do("ovenbird", "port", "list", "-o", "json"))
        return first.do("ovenbird", "get", "-o", "yaml"), {one["port"]: one["node"] for one in shown["attachments"]}

    def await_healthy(self, since: str = "") -> None:
        """Wait until the cluster is healthy and all pings succeed. With `since`, print how long that took."""
        began_s = time.monotonic()

        first = self.all[0]
        try:
            eventually_sync(lambda: first.ask("status").get("verdict") == "healthy", within_s=HEALTHY_S, every_s=1)
        except AssertionError as error:
            error.add_note(first.run("ovenbird", "status").stdout)
            raise
        eventually_sync(self.reaches_all, within_s=HEALTHY_S, every_s=1)
        if since:
            print(f"healthy {time.monotonic() - began_s:.0f} s after {since}")  # noqa: T201 - shown by -rP

    def reaches_all(self) -> bool:
        """Return whether workloads reach the same network, another network, and the upstream host."""
        ways = [("vm2", "192.168.1.11"), ("vm1", "192.168.2.13"), ("vm2", OUTSIDE), ("vm3", OUTSIDE)]
        return all(self.ping(workload, address) for workload, address in ways)

    def ping(self, workload: str, address: str) -> bool:
        """Return whether a workload reaches an address."""
        words = ("ip", "netns", "exec", workload, "ping", "-q", "-c", "2", "-i", "0.2", "-W", "2", address)
        return self.machines[WORKLOADS[workload]].run(*words).ok

    def workload_on(self, machine: Machine) -> str:
        """Return the workload of a host."""
        return next(workload for workload, host in WORKLOADS.items() if host == machine.name)

    @contextmanager
    def no_packet_loss(self, workload: str = "vm1", address: str = "192.168.2.13", *, but: int = 1) -> Iterator[None]:
        """Send ten pings a second during the block, and check that at most `but` of them are lost."""
        machine = self.machines[WORKLOADS[workload]]
        command = f"ip netns exec {workload} ping -D -O -i 0.1 {address} > /run/sent 2>&1 & echo $!"
        pid = machine.do("sh", "-c", command).strip()
        yield
        machine.do("kill", "-INT", pid)
        counts = r"(\d+) packets transmitted, (\d+) received"
        found = eventually_sync(lambda: re.search(counts, machine.do("cat", "/run/sent")), within_s=10)
        assert found is not None
        sent, received = map(int, found.groups())
        assert sent > 10
        late = re.findall(r"\[(\S+)\] no answer yet for (icmp_seq=\d+)", found.string)
        lost_s = {int(float(at_s)) for at_s, sequence in late if f"{sequence} ttl" not in found.string}
        times = " ".join(time.strftime("%T", time.gmtime(at_s)) for at_s in sorted(lost_s))
        message = f"{sent - received} of {sent} pings from {workload} to {address} were lost, at {times} UTC"
        assert sent - received <= but, message  # the last one may be in flight

    def daemons(self, machine: Machine) -> dict[str, str]:
        """Return the program name of each OVS, OVN and BIRD process on a machine, by pid."""
        names = "ovs-vswitchd|ovsdb-server|ovn-northd|ovn-controller|bird"
        return dict(line.split(maxsplit=1) for line in machine.do("pgrep", "-l", f"^({names})$").splitlines())

    def remove(self) -> None:
        """Stop the machines and delete their disks."""
        for machine in self.all:
            machine.remove()
