"""Runs the collection's playbook against test machines."""

import json
import re
import shlex
from pathlib import Path
from typing import Any, NamedTuple

from tests.automation_tools import install_collection, run_tool
from tests.hosts.machine import Machine


class Play(NamedTuple):
    is_ok: bool
    changed: set[str]
    """The hosts on which a task has reported a change."""
    output: str


class ControlNode:
    """A user's machine with the collection. Its `ssh` enters the test machines directly."""

    def __init__(self, home: Path, **variables: Any) -> None:
        self.home = home
        self.variables = {"ovenbird_uplinks": {"ext": "eth1"}, **variables}
        self.hosts: dict[str, dict[str, Any]] = {}
        home.mkdir(exist_ok=True)
        install_collection(home)

    def add(self, machine: Machine, **variables: Any) -> None:
        machine.do("sh", "-c", "rm -f /etc/apt/sources.list /etc/apt/sources.list.d/*")  # it has no mirror
        self.hosts[machine.name] = {"ansible_ssh_executable": str(self.home / f"ssh-{machine.name}"), **variables}
        self._write_ssh(machine.name, f'exec {shlex.join(machine.command_prefix())} sh -c "${{@: -1}}"')

    def disconnect(self, name: str) -> None:
        self._write_ssh(name, "exit 255")

    def _write_ssh(self, name: str, script: str) -> None:
        ssh = self.home / f"ssh-{name}"
        ssh.write_text(f"#!/bin/bash\n{script}\n")
        ssh.chmod(0o700)

    def play(self, *options: str) -> Play:
        connection = {"ansible_ssh_transfer_method": "piped", "ansible_python_interpreter": "/usr/bin/python3"}
        shared = {"ansible_user": "root", **connection, **self.variables}
        (self.home / "hosts.json").write_text(json.dumps({"ovenbird": {"hosts": self.hosts, "vars": shared}}))
        words = "ansible-playbook", "-i", "hosts.json", "ovenbird.cluster.site", "--diff", *options
        done = run_tool(self.home, *words, timeout_s=1200)
        assert "ovb1-" not in done.stdout, "a join token is in the output"
        changed = set(re.findall(r"(?m)^(\S+) +: ok=\d+ +changed=[1-9]", done.stdout))
        return Play(done.returncode == 0, changed, done.stdout)

    def succeeds(self, *options: str) -> set[str]:
        """Return the hosts that a successful run has changed."""
        play = self.play(*options)
        assert play.is_ok, play.output[-6000:]
        return play.changed
