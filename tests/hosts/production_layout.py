"""Machines in the layout of the page "Production layout"."""

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from tests.hosts.manual import NUMBERS, ManualMachines, commands
from tests.hosts.wires import Wires
from tests.waiting import eventually_sync

PAGE, FLOATING = "how-to/production-layout.md", "172.16.0.101"
NETWORK_STEP = "1. Create the bond and the tunnel network"


def tunnel_address(host: str) -> str:
    return f"10.0.1.{NUMBERS[host]}"


class ProductionSite(ManualMachines):
    """Follows the other pages as the section "Add, replace or recover hosts" says."""

    def prepare_new(self, *names: str) -> None:
        """Install fresh systems, and give them the bond and the tunnel network."""
        self.install_new(*names)
        for command in commands(PAGE, NETWORK_STEP):
            self._run(replace(command, hosts=names))

    def adapted(self, command: str, host: str) -> str:
        if not host.startswith("h"):
            command = command.replace("$(hostname | tr -dc 0-9)", str(NUMBERS[host]))
        return command.replace("--uplink ext=eth1", f"--uplink ext=bond0 --tunnel-address {tunnel_address(host)}")


@contextmanager
def pinging(wires: Wires, output: Path, interval_s: float) -> Iterator[Callable[[], list[float]]]:
    """Ping the floating IP from outside. Yield a function that returns the Unix times of the replies."""

    def replies_s() -> list[float]:
        return [float(at) for at in re.findall(r"\[(\S+)\] 64 bytes", output.read_text())]

    with wires.start_outside(output, "ping", "-nD", "-i", str(interval_s), "-w", "300", FLOATING) as ping:
        try:
            eventually_sync(lambda: len(replies_s()) > 3 / interval_s, within_s=30)
            yield replies_s
        finally:
            ping.terminate()
