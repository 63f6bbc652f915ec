"""Simulated BMCs: OpenIPMI's `ipmi_sim`, connected to a machine's power switch.

A BMC has its own address, and responds even while its machine hangs, is partitioned, or is powered off.
"""

import os
import subprocess
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from threading import Thread

from tests.hosts.machine import Machine
from tests.hosts.trio import Trio
from tests.hosts.wires import UNDERLAY, Wires

USER, PASSWORD = "ha", "Mk7r2Qx9bmc"
_SECRET = "/root/card"
_CONF = """\
name "{name}"
set_working_mc 0x20
startlan 1
  addr {address} 623
  priv_limit admin
  allowed_auths_admin md5
  guid a123456789abcdefa123456789abcdef
endlan
chassis_control "{directory}/chassis"
user 2 true "{user}" "{password}" admin 10 md5
"""
_CONTROLLER = """\
mc_setbmc 0x20
mc_add 0x20 0 no-device-sdrs 0x23 9 8 0x9f 0x1291 0xf02
mc_enable 0x20
"""
_CHASSIS = """\
#!/bin/sh
echo "$*" > {directory}/asked
cat {directory}/answer
"""
"""The simulator calls it with `get power`, or with `set power 0`."""


class Bmc:
    """The BMC of one machine."""

    def __init__(self, machine: Machine, address: str, wires: Wires, directory: Path) -> None:
        self.address = address
        self.switched_off_s: list[float] = []
        """The times at which the BMC finished powering the machine off."""
        self._machine, self._wires, self._directory = machine, wires, directory
        self._simulator: subprocess.Popen[bytes] | None = None
        (directory / "state").mkdir(parents=True)
        for pipe in ("asked", "answer"):
            os.mkfifo(directory / pipe)
        (directory / "chassis").write_text(_CHASSIS.format(directory=directory))
        (directory / "chassis").chmod(0o755)
        values = {"name": machine.name, "address": address, "user": USER, "password": PASSWORD}
        (directory / "conf").write_text(_CONF.format(directory=directory, **values))
        (directory / "controller").write_text(_CONTROLLER)
        wires.add_underlay_address(address)
        # A machine exits with the thread that started it, so this thread lives as long as the BMC.
        self._switch = Thread(target=self._serve, daemon=True)
        self._switch.start()

    def plug_in(self) -> None:
        """Start the simulator, so that the BMC responds."""
        there = self._directory
        words = ("-n", "-c", f"{there}/conf", "-f", f"{there}/controller", "-s", f"{there}/state")
        self._simulator = self._wires.start_outside(there / "log", "ipmi_sim", *words)

    def unplug(self) -> None:
        """Stop the simulator, as if the BMC had lost power together with its machine."""
        if self._simulator is not None:
            self._simulator.terminate()
            self._simulator.wait(timeout=20)
            self._simulator = None

    def remove(self) -> None:
        """Stop the simulator and its thread. Power the machine off first."""
        self.unplug()
        (self._directory / "asked").write_text("end")
        self._switch.join(timeout=20)

    def _serve(self) -> None:
        """Respond first and act afterwards, as real BMCs do: a client that has to wait repeats its request."""
        while (asked := (self._directory / "asked").read_text().split()) != ["end"]:
            response = f"power:{int(not self._machine.is_off)}\n" if asked[0] == "get" else ""
            (self._directory / "answer").write_text(response)
            if asked[:2] == ["set", "power"]:
                self._set(is_on=asked[2] == "1")

    def _set(self, *, is_on: bool) -> None:
        if is_on and self._machine.is_off:
            self._machine.power_on()
        elif not is_on and not self._machine.is_off:
            self._machine.pull_the_plug()
            self.switched_off_s.append(time.monotonic())


@contextmanager
def simulated_bmcs(site: Trio, disks: Path, wires: Wires) -> Iterator[Mapping[str, Bmc]]:
    """Give both central hosts a BMC, and configure fencing on each host for the other one."""
    first, second = site.all[:2]
    made = {
        machine.name: Bmc(machine, f"{UNDERLAY}.20{number}", wires, disks / f"card-{machine.name}")
        for number, machine in enumerate((first, second), 1)
    }
    try:
        for bmc in made.values():
            bmc.plug_in()
        for here, there in ((first, second), (second, first)):
            here.do("sh", "-c", f"umask 77; echo {PASSWORD} > {_SECRET}")
            print(here.do(*fencing_command(there, made[there.name]), timeout_s=120))  # noqa: T201 - `pytest -rP` shows it
        yield made
    finally:
        for bmc in made.values():
            bmc.unplug()  # or the second host would fence the first one, and power it on without its disk
        site.remove()
        for bmc in made.values():
            bmc.remove()


def fencing_command(host: Machine, bmc: Bmc) -> tuple[str, ...]:
    """Return the command that configures fencing of `host`. The simulator does not advertise its ciphers."""
    words = ("--address", bmc.address, "--user", USER, "--password-file", _SECRET, "--option", "cipher=3")
    return ("ovenbird", "host", "fencing", host.name, *words)
