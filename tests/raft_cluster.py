"""Real clustered ovsdb-servers on loopback, in the foreground, for tests and benchmarks.

Every member is a child process with its own directory, so killing the children and removing the directory leaves
nothing behind.
"""

import json
import re
import signal
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType

from tests.ports import free_port
from tests.waiting import eventually_sync

NB_SCHEMA = Path("/usr/share/ovn/ovn-nb.ovsschema")
SB_SCHEMA = Path("/usr/share/ovn/ovn-sb.ovsschema")
OVENBIRD_SCHEMA = Path(__file__).parent.parent / "src/ovenbird/ovenbird.ovsschema"
COMMAND_DEADLINE_S = 10.0


def run(*command: str) -> str:
    """Run a command with a timeout and return its output. Raises CalledProcessError."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=COMMAND_DEADLINE_S, check=True)
    return done.stdout


def _log_end(status: str) -> int:
    return int(re.search(r"^Log: \[\d+, (\d+)\]", status, re.M)[1])


@dataclass
class Member:
    """One member of a Raft database."""

    directory: Path
    database: str
    client_port: int
    raft_port: int
    process: subprocess.Popen[bytes] | None = None

    @property
    def control(self) -> Path:
        return self.directory / "db.ctl"

    @property
    def file(self) -> Path:
        return self.directory / "db"

    @property
    def remote(self) -> str:
        return f"tcp:127.0.0.1:{self.client_port}"

    @property
    def raft_address(self) -> str:
        return f"tcp:127.0.0.1:{self.raft_port}"

    def start(self) -> None:
        command = [
            "ovsdb-server",
            f"--unixctl={self.control}",
            f"--remote=ptcp:{self.client_port}:127.0.0.1",
            f"--log-file={self.directory / 'log'}",
            "-vconsole:off",
            str(self.file),
        ]
        self.process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def status(self) -> str:
        """Return the output of cluster/status, or "" if the member does not respond."""
        if self.process is None or self.process.poll() is not None:
            return ""
        try:
            return run("ovs-appctl", "-T", "2", "-t", str(self.control), "cluster/status", self.database)
        except subprocess.CalledProcessError, subprocess.TimeoutExpired:
            return ""

    @property
    def is_leader(self) -> bool:
        return re.search(r"^Role: leader$", self.status(), re.M) is not None

    @property
    def is_settled(self) -> bool:
        status = self.status()
        return "Status: cluster member" in status and re.search(r"^Leader: (?!unknown)", status, re.M) is not None

    def signal(self, number: int) -> None:
        assert self.process is not None
        self.process.send_signal(number)

    def kill(self) -> None:
        """Kill it with SIGKILL."""
        if self.process is not None:
            if self.process.poll() is None:
                self.process.send_signal(signal.SIGCONT)
                self.process.kill()
            self.process.wait(timeout=COMMAND_DEADLINE_S)
            self.process = None


class RaftDatabase:
    """One database as a Raft cluster of `size` members."""

    def __init__(
        self, directory: Path, name: str, schema: Path, *, size: int = 3, election_timer_ms: int = 1000
    ) -> None:
        self.name = name
        self.schema = schema
        self.election_timer_ms = election_timer_ms
        self.members = [Member(directory / f"{name}-{index}", name, free_port(), free_port()) for index in range(size)]

    @property
    def remotes(self) -> tuple[str, ...]:
        return tuple(member.remote for member in self.members)

    def __enter__(self) -> RaftDatabase:
        first, *others = self.members
        for member in self.members:
            member.directory.mkdir(parents=True)
        timer = f"--election-timer={self.election_timer_ms}"
        run("ovsdb-tool", timer, "create-cluster", str(first.file), str(self.schema), first.raft_address)
        for member in others:
            run("ovsdb-tool", "join-cluster", str(member.file), self.name, member.raft_address, first.raft_address)
        try:
            for member in self.members:
                member.start()
            self.wait_settled(self.members)
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.stop()

    def wait_settled(self, members: Sequence[Member], *, within_s: float = 30.0) -> None:
        """Wait until each of these members has joined the cluster and knows the leader."""

        def settled() -> bool:
            unsettled = [member.status() for member in members if not member.is_settled]
            assert not unsettled, f"{self.name}: {unsettled}"
            return True

        eventually_sync(settled, within_s=within_s)

    def leader(self, *, within_s: float = 20.0) -> Member:
        """Wait for a leader and return it."""

        def leading() -> Member:
            found = next((member for member in self.members if member.is_leader), None)
            assert found is not None, f"{self.name}: no leader: {[member.status() for member in self.members]}"
            return found

        return eventually_sync(leading, within_s=within_s)

    def reset(self) -> None:
        """Start the members that a test has killed, and delete all rows."""
        for member in self.members:
            if member.process is None:
                member.start()
        self.wait_settled(self.members)
        tables = json.loads(self.schema.read_text())["tables"]
        deletion = json.dumps([self.name, *({"op": "delete", "table": table, "where": []} for table in tables)])
        results = json.loads(run("ovsdb-client", "transact", self.leader().remote, deletion))
        assert all("count" in result for result in results), results

        def is_applied(member: Member) -> bool:
            status = member.status()
            return "Entries not yet applied: 0" in status and _log_end(status) >= end

        end = _log_end(self.leader().status())
        eventually_sync(lambda: all(map(is_applied, self.members)), within_s=10, every_s=0.01)

    def stop(self) -> None:
        for member in self.members:
            member.kill()
