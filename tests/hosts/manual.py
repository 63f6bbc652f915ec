"""Machines on which the commands of the manual run as written.

Each `sh` block of such a page starts with a comment that names its hosts, such as `# On h1`. A command must succeed
unless its comment gives an exit code. Only the placeholders TOKEN and FILE are substituted, from the output of earlier
commands.
"""

import json
import re
import shutil
import textwrap
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.cache import CHECKOUT
from tests.hosts.images import root_with_all
from tests.hosts.machine import Machine
from tests.hosts.wires import OUTSIDE, Wires
from tests.waiting import eventually_sync

from ovenbird_lab.lab.process import Completed

INSTALL = "tutorial/install.md"
RELEASE = "bookworm"
NUMBERS = {"h1": 1, "h2": 2, "h3": 3, "h4": 4, "n1": 5, "ctl": 6}
"""The last byte of each machine's address."""
CENTRAL = ("h1", "h2", "h3")
CLIENT = "a machine outside"
PLACEHOLDERS = {"TOKEN": r"ovb1-\S+", "FILE": r"/var/lib/ovenbird/backups/\S+"}
"""How to find each placeholder's value in the output of an earlier command."""

_BLOCK = re.compile(r"^( *)```sh\n(.*?)^\1```", re.MULTILINE | re.DOTALL)
_COMMAND = re.compile(r"^.*<< 'EOF'\n(?s:.*?)\nEOF$|^.+$", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Command:
    """One command of the manual."""

    hosts: tuple[str, ...]
    text: str
    status: int


def commands(page: str, heading: str) -> list[Command]:
    """Return the commands of a section and its subsections."""
    text = (CHECKOUT / "docs" / page).read_text()
    start = re.search(rf"^(##+) {re.escape(heading)}\n", text, re.MULTILINE)
    assert start is not None, f"{page} has no heading {heading!r}"
    section = re.split(rf"(?m)^#{{2,{len(start[1])}}} ", text[start.end() :])[0]
    found = []
    for _, block in _BLOCK.findall(section):
        comment, _, script = textwrap.dedent(block).partition("\n")
        assert comment.startswith("# On "), f"{page}: a block of {heading!r} does not name its host"
        hosts = tuple(re.split(", | and ", comment.removeprefix("# On ")))
        for command in _COMMAND.findall(script):
            status = re.search(r"#.* exit code (\d+)$", command)
            found.append(Command(hosts, command, int(status[1]) if status else 0))
    assert found, f"{page}: {heading!r} has no commands"
    return found


class ManualMachines:
    """The machines of the manual's examples."""

    def __init__(self, package: Path, disks: Path, wires: Wires) -> None:
        self.machines: dict[str, Machine] = {}
        self._package, self._disks, self._wires = package, disks, wires
        self._values: dict[str, str] = {}

    def __getitem__(self, name: str) -> Machine:
        return self.machines[name]

    def boot_new(self, *names: str, root: Path, masked: tuple[str, ...] = (), runs_containers: bool = False) -> None:
        """Boot fresh systems that have the package file in root's home directory. `masked` services do not start."""
        for name in names:
            machine = self.machines[name] = Machine(name, NUMBERS[name], root, self._disks / name, self._wires)
            shutil.copy(self._package, machine.place(f"/root/{self._package.name}"))
            for service in masked:
                machine.place(f"/etc/systemd/system/{service}.service").symlink_to("/dev/null")
            machine.runs_containers = runs_containers
            machine.power_on()
        for name in names:
            self[name].await_up()

    def install(self, *names: str) -> None:
        """Install the package."""
        for name in names:
            self[name].do("dpkg", "--install", f"/root/{self._package.name}", timeout_s=600)

    def install_new(self, *names: str, further: tuple[str, ...] = ()) -> None:
        """Boot fresh systems and install the package. The images have its dependencies, and `further` packages."""
        self.boot_new(*names, root=root_with_all(RELEASE, *further))
        (install,) = commands(INSTALL, "1. Install the package")
        self._run(Command(names, install.text, 0))

    def lose(self, *names: str) -> None:
        """Cut the power of machines and destroy their disks."""
        for name in names:
            self[name].pull_the_plug()
        for name in names:
            self.machines.pop(name).remove()

    def follow(self, page: str, heading: str, *, only_on: str = "", matching: str = "") -> None:
        """Run the commands of a section without any pause: all, those for one host, or those that match a pattern."""
        for command in commands(page, heading):
            if (not only_on or only_on in command.hosts) and re.search(matching, command.text):
                self._run(command)

    def copy(self, source: str, target: str, *paths: str) -> None:
        """Copy files and directories to the same place on another machine."""
        self[source].do("tar", "--create", "--file=/root/copied.tar", *paths)
        shutil.copy(self[source].path("/root/copied.tar"), self[target].path("/root/copied.tar"))
        self[target].do("tar", "--extract", "--file=/root/copied.tar", "--directory=/")

    def adapted(self, command: str, _host: str) -> str:
        """Return a command with the changes that the manual prescribes for this kind of site."""
        return command

    def _run(self, command: Command) -> None:
        text = re.sub(rf"\b({'|'.join(PLACEHOLDERS)})\b", lambda found: self._values[found[1]], command.text)
        began_s = time.monotonic()

        def run_on(host: str):
            if host == CLIENT:
                done = self._wires.outside("sh", "-c", text)
                return Completed(argv=tuple(done.args), status=done.returncode, stdout=done.stdout, stderr=done.stderr)
            return self[host].run("sh", "-c", f"cd /root && {self.adapted(text, host)}", timeout_s=1200)

        with ThreadPoolExecutor() as pool:
            results = list(pool.map(run_on, command.hosts))
        for host, result in zip(command.hosts, results, strict=True):
            output = result.stdout + result.stderr
            print(f"{host}# {command.text}    [{time.monotonic() - began_s:.0f} s]\n{output[-2000:]}")  # noqa: T201
            assert result.status == command.status, f"`{command.text}` on {host}: status {result.status}: {output}"
            for name, pattern in PLACEHOLDERS.items():
                if values := re.findall(pattern, output):
                    self._values[name] = max(values)  # the newest backup

    def status(self, host: str = "h1") -> dict:
        """Return the cluster's status, or {} if the API does not respond."""
        return self[host].ask("status")

    def await_verdict(self, verdict: str, host: str = "h1") -> None:
        """Wait until the cluster has this health status."""
        eventually_sync(lambda: self.status(host).get("verdict") == verdict, within_s=120, every_s=1)

    def objects(self) -> str:
        """Return the declared objects."""
        return self["h1"].do("ovenbird", "get", "-o", "yaml")

    def assert_recovered(self, objects: str, central: tuple[str, ...] = CENTRAL) -> None:
        """Check the members and the objects, and that every workload reaches vm1 and the upstream router."""
        databases = json.loads(self["h1"].do("ovenbird", "db", "members", "-o", "json"))["databases"]
        for database in databases.values():
            assert sorted((one["host"], one["life"]) for one in database["members"]) == [
                (host, "lives") for host in central
            ]
        assert self.objects() == objects
        attachments = json.loads(self["h1"].do("ovenbird", "port", "list", "-o", "json"))["attachments"]
        assert {one["node"] for one in attachments} == self.machines.keys()
        for one in attachments:
            for address in ("192.168.1.11", OUTSIDE):
                self[one["node"]].do("ip", "netns", "exec", one["port"], "ping", "-c", "1", "-w", "10", address)

    def remove(self) -> None:
        """Stop all machines and delete their disks."""
        self.lose(*self.machines)


@contextmanager
def tutorial_site(package: Path, root: Path, disks: Path, wires: Wires) -> Iterator[ManualMachines]:
    """Boot the three machines of the installation tutorial, on which the package is not installed yet."""
    site = ManualMachines(package, disks / "tutorial", wires)
    try:
        site.boot_new(*CENTRAL, root=root)
        yield site
    finally:
        site.remove()
