"""The operator's terminal: runs the real CLI on the hosts of a lab, and reads each host's API."""

import json
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

from ovenbird.client.client import Client
from ovenbird.model.cluster import Host
from ovenbird.model.errors import Bug, OvenbirdError, Timeout
from ovenbird.model.layout import Layout
from ovenbird_lab.drill.soak.checks import CRASH, Violation
from ovenbird_lab.drill.soak.timeline import Timeline
from ovenbird_lab.lab import joining
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import ovenbird_command, start_agent
from ovenbird_lab.lab.process import Completed

COMMAND_S = 45.0
"""The operator presses Ctrl-C after this time."""
READ_S = 15.0
_TOKEN = re.compile(r"ovb1-\S+")


class Terminal:
    """Commands may fail in any way, except with a traceback or as an internal error."""

    def __init__(self, lab: Lab, timeline: Timeline) -> None:
        self._lab = lab
        self._timeline = timeline

    def run(
        self, host: str, *words: str, stdin: str = "", kill_after_s: float = 0, wrapper: Sequence[str] = ()
    ) -> Completed | None:
        """Run a command on a host, or with "" on a central host that has a quorum. Return None if it did not end."""
        host = host or self.central()
        shown = f"{host or 'no host'}$ ovenbird {_TOKEN.sub('TOKEN', ' '.join(words))}"
        self._timeline.note(shown)
        try:
            node = self._lab.node(host)
            done = node.run([*wrapper, *ovenbird_command(), *words], timeout_s=kill_after_s or COMMAND_S, stdin=stdin)
        except OvenbirdError as error:
            self._timeline.note(f"{shown}: {'killed' if isinstance(error, Timeout) else error.message}")
            return None
        said = "" if done.ok else " ".join(_TOKEN.sub("TOKEN", done.stderr or done.stdout).split())[-500:]
        self._timeline.note(f"{shown}: exit {done.status} {said}")
        if done.status == Bug.exit_status or "Traceback" in done.stderr:
            self._timeline.violate(Violation(CRASH, f"{shown} exited with {done.status}: {said}"))
        return done

    def interrupt(self, host: str, *words: str, after_s: float) -> str:
        """Run a command, press Ctrl-C after a while, and return what it has printed."""
        done = self.run(host, *words, wrapper=("timeout", "-s", "INT", f"{after_s:g}"))
        return "" if done is None else done.stdout

    def succeeds(self, host: str, *words: str, stdin: str = "", kill_after_s: float = 0) -> bool:
        """Run a command, and return whether it exited with 0."""
        done = self.run(host, *words, stdin=stdin, kill_after_s=kill_after_s)
        return done is not None and done.ok

    def client(self, host: str) -> Client:
        """Return a client of one host's API. Raises `Refused` if the host is off."""
        return Client([self._lab.node(host).path(str(Layout().api_socket))])

    def get(self, host: str, path: str, **query: str) -> dict[str, Any] | None:
        """Return a response of one host's API, or None if there is none."""
        try:
            return self.client(host).get(path, query=query, timeout_s=READ_S)
        except Bug as error:
            self._timeline.violate(Violation(CRASH, f"GET {path} on {host}: {error.message}"))
        except OvenbirdError:
            pass
        return None

    def serving(self) -> list[str]:
        """Return the hosts that are on and have an API socket."""
        found = []
        for name, node in self._lab.nodes.items():
            with suppress(OvenbirdError, OSError):
                found += [name] if node.path(str(Layout().api_socket)).exists() else []
        return found

    def central(self, *, besides: str = "") -> str:
        """Return a host on which every database has a leader, or else any that responds, or else ""."""
        responding = ""
        for name in sorted(self.serving(), key=lambda name: name == besides):
            if (status := self.get(name, "/v1/status")) is not None:
                if has_leaders(status):
                    return name
                responding = responding or name
        return responding

    def hosts(self, central: str) -> dict[str, dict[str, Any]] | None:
        """Return the specs of the declared hosts, or None if they cannot be read."""
        response = self.get(central, "/v1/objects", kind="Host")
        return None if response is None else {one["name"]: one["spec"] for one in response["objects"]}

    def edit_host(self, via: str, name: str, fields: Mapping[str, Any], *options: str, kill_after_s: float = 0) -> bool:
        """Change fields of a Host with `apply`."""
        if (spec := (self.hosts(self.central()) or {}).get(name)) is None:
            return False
        document = json.dumps({"kind": "Host", "name": name, "spec": {**spec, **fields}})
        self._timeline.note(f"editing Host/{name}: {json.dumps(fields)}")
        return self.succeeds(via, "apply", "-f", "-", *options, stdin=document, kill_after_s=kill_after_s)

    def join(self, host: Host, via: str = "", *options: str, token: str = "", kill_after_s: float = 0) -> bool:
        """Get a token unless one is given, join a host, and start its agent, as systemd would."""
        if not token:
            roles = joining.roles_option(host)
            added = self.run(via or self.central(besides=host.name), "host", "add", host.name, "--roles", roles)
            if added is None or not (token := token_in(added.stdout)):
                return False
        words = ("join", token, "--address", host.address, *joining.network_options(host), *options)
        has_joined = self.succeeds(host.name, *words, kill_after_s=kill_after_s)
        with suppress(OvenbirdError):
            if joining.is_member(node := self._lab.node(host.name)):
                start_agent(node)
        return has_joined


def has_leaders(status: Mapping[str, Any] | None) -> bool:
    """Return whether a status shows a leader of every database."""
    return status is not None and all(database.get("leader") for database in status["databases"].values())


def token_in(text: str) -> str:
    """Return the join token in a command's output, or ""."""
    return found.group().strip('",') if (found := _TOKEN.search(text)) else ""
