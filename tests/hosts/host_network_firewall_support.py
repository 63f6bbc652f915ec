"""What `test_host_network_firewall.py` shares with other tests."""

import json
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from tests.hosts.images import root_with_all
from tests.hosts.machine import Machine
from tests.hosts.wires import UNDERLAY, Wires

from ovenbird.pacemaker.host import PACKAGES

Boot = Callable[..., list[Machine]]
PACEMAKER = (*PACKAGES, "corosync-qdevice", "corosync-qnetd")
SSH_PORT = 2222
SSH_SOCKET = f"[Socket]\nListenStream={SSH_PORT}\nAccept=yes\n[Install]\nWantedBy=sockets.target\n"
SSH_ON_ETH0 = {
    "ufw": f"ufw allow in on eth0 from {UNDERLAY}.250 to any port {SSH_PORT} proto tcp && ufw --force enable",
    "firewalld": "systemctl enable --now firewalld && firewall-cmd --permanent --zone=work --add-interface=eth0"
    f" && firewall-cmd --permanent --zone=work --add-port={SSH_PORT}/tcp && firewall-cmd --reload",
}


@pytest.fixture
def boot(disks: Path, wires: Wires, package: Path, request: pytest.FixtureRequest) -> Iterator[Boot]:
    """A function that boots one machine for each given firewall. Only a stand-in for SSH is open, on eth0."""
    made: list[Machine] = []
    release = request.config.getoption("--release")
    wires.add_underlay_address(f"{UNDERLAY}.250")

    def booted(*firewalls: str, has_pacemaker: bool = False) -> list[Machine]:
        root = root_with_all(release, *SSH_ON_ETH0, *(PACEMAKER if has_pacemaker else ()))
        for number in range(1, len(firewalls) + 1):
            disk = disks / f"firewall-{number}"
            made.append(machine := Machine(f"h{number}", 60 + number, root, disk, wires, installed=package))
            machine.write("/etc/systemd/system/greet.socket", SSH_SOCKET)
            machine.write("/etc/systemd/system/greet@.service", "[Service]\nExecStart=true\n")
            machine.power_on()
        for machine, firewall in zip(made, firewalls, strict=True):
            machine.await_up()
            machine.do("sh", "-c", "systemctl disable --now firewalld && systemctl enable --now greet.socket")
            machine.do("sh", "-c", SSH_ON_ETH0[firewall], timeout_s=120)
        return made

    yield booted
    for machine in made:
        machine.remove()


def connects(wires: Wires, machine: Machine, port: int = SSH_PORT) -> bool:
    return wires.outside("timeout", "2", "bash", "-c", f": < /dev/tcp/{machine.address}/{port}").returncode == 0


def refusal(machine: Machine, *command: str) -> tuple[str, list[str]]:
    """Return the problems of a command that must be refused, and the commands that it prints."""
    done = machine.run(*command, "-o", "json", timeout_s=120)
    assert done.status == 2, done.stdout + done.stderr
    assert not machine.run("test", "-e", "/etc/ovenbird/node").ok
    error = json.loads(done.stdout)["error"]
    assert error["code"] == "unfit_host"
    return "\n".join(problem["message"] for problem in error["problems"]), error["hint"].splitlines()[1:]


def follow_advice(machine: Machine, *command: str) -> str:
    """Run a command that is refused, then the commands that it prints, then the command again; return the problems."""
    problems, commands = refusal(machine, *command)
    print(problems, *commands, sep="\n")  # noqa: T201 - shown by -rP
    machine.do("sh", "-ec", "\n".join(commands), timeout_s=300)
    machine.do(*command, timeout_s=300)
    return problems


def join_command(first: Machine, *words: str) -> list[str]:
    return first.do("ovenbird", "host", "add", *words).split()
