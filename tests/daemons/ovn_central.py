"""A private NB, SB and ovn-northd on unix sockets in a directory, as children of the test."""

import re
import subprocess
from functools import partial
from pathlib import Path
from types import TracebackType

from tests.waiting import eventually, is_listening

from ovenbird.controller.reconcile.steps import add_steps
from ovenbird.ovsdb import Client, Replica, Transaction
from ovenbird.plan.northbound.view import WATCHED_COLUMNS, NbIndex
from ovenbird.plan.objects.rows import Plan

SCHEMAS = Path("/usr/share/ovn")
DEADLINE_S = 15.0


class OvnCentral:
    """NB, SB, ovn-northd, and a client and replica of NB. All of them stop at the end of the `async with`."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._children: list[subprocess.Popen[bytes]] = []
        self.client = Client("OVN_Northbound", [f"unix:{directory}/nb.sock"], leader_only=False)
        self.replica = Replica(self.client, WATCHED_COLUMNS)

    async def __aenter__(self) -> OvnCentral:
        try:
            for database in ("nb", "sb"):
                self._serve(database)
                # ovn-nbctl fails immediately if the server does not listen yet.
                await eventually(partial(is_listening, self._directory / f"{database}.sock"), within_s=DEADLINE_S)
            self._start(
                "ovn-northd",
                f"--ovnnb-db=unix:{self._directory}/nb.sock",
                f"--ovnsb-db=unix:{self._directory}/sb.sock",
                f"--unixctl={self._directory}/northd.ctl",
                f"--log-file={self._directory}/northd.log",
                "-vconsole:off",
            )
            self.nbctl("init")
            await self.client.__aenter__()
            await self.client.wait_connected(timeout_s=DEADLINE_S)
            await self.replica.__aenter__()
            await self.replica.ready(timeout_s=DEADLINE_S)
        except BaseException:
            self._end()
            raise
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            await self.replica.__aexit__(kind, error, trace)
            await self.client.__aexit__(kind, error, trace)
        finally:
            self._end()

    def _serve(self, database: str) -> None:
        file, control = self._directory / f"{database}.db", self._directory / f"{database}.ctl"
        create = ["ovsdb-tool", "create", str(file), str(SCHEMAS / f"ovn-{database}.ovsschema")]
        subprocess.run(create, check=True, timeout=DEADLINE_S)
        socket = self._directory / f"{database}.sock"
        self._start("ovsdb-server", f"--remote=punix:{socket}", f"--unixctl={control}", "-vconsole:off", str(file))

    def _start(self, *command: str) -> None:
        self._children.append(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))

    def _end(self) -> None:
        for child in reversed(self._children):
            child.kill()
            child.wait(timeout=DEADLINE_S)
        self._children.clear()

    def stop_northd(self) -> None:
        northd = self._children.pop()
        northd.kill()
        northd.wait(timeout=DEADLINE_S)

    def nbctl(self, *arguments: str) -> str:
        return self._ctl("ovn-nbctl", "nb", *arguments)

    def sbctl(self, *arguments: str) -> str:
        return self._ctl("ovn-sbctl", "sb", *arguments)

    def _ctl(self, program: str, database: str, *arguments: str) -> str:
        remote = f"--db=unix:{self._directory}/{database}.sock"
        command = [program, remote, f"--timeout={DEADLINE_S:.0f}", *arguments]
        done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S + 5, check=False)
        assert done.returncode == 0, f"{command}: {done.stderr}"
        return done.stdout.strip()

    def trace(self, switch: str, packet: str) -> str:
        """Trace the first packet of a connection through the logical flows. An unparsable flow fails the test."""
        command = ["ovn-trace", f"--db=unix:{self._directory}/sb.sock", "--summary", "--ct=new", switch, packet]
        done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, check=True)
        assert done.stderr == ""
        return done.stdout

    def realise(self) -> None:
        """Wait until ovn-northd has translated all of NB to SB."""
        self.nbctl("--wait=sb", "sync")

    def complaints(self) -> list[str]:
        """Return the warnings and errors in the ovn-northd log, except those that only mean the machine is busy."""
        log = (self._directory / "northd.log").read_text()
        return [line for line in log.splitlines() if re.search(r"(?<!\|timeval)\|(WARN|ERR|EMER)\|", line)]

    def binding(self, port: str, column: str) -> str:
        """Return a column of an SB Port_Binding, or "" if there is no such binding or value."""
        return self.sbctl("--bare", f"--columns={column}", "find", "Port_Binding", f"logical_port={port}")

    async def execute(self, plan: Plan) -> None:
        """Commit a plan as one transaction."""
        transaction = Transaction("test")
        add_steps(transaction, plan.steps)
        await self.client.transact(transaction, timeout_s=DEADLINE_S)

    def index(self) -> NbIndex:
        """Return an index of the NB replica's current content."""
        index = NbIndex()
        for table in WATCHED_COLUMNS:
            for uuid, row in self.replica.table(table).items():
                index.apply(table, uuid, row)
        return index
