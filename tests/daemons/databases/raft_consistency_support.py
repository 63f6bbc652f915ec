"""What `test_raft_consistency.py` shares with other tests."""

import re
import subprocess
import sys
from pathlib import Path

from tests.daemons.hosts.moved_support import ask
from tests.daemons.site import CentralHosts
from tests.waiting import eventually

from ovenbird.model.cluster import Database

HOSTS = ("c1", "c2", "c3")
NO_ROW = "00000000-0000-4000-8000-000000000001"
WITHIN_S = 60


async def wait_for_status(site: CentralHosts, text: str, on: str = "c1") -> str:
    """Wait until the output of `ovenbird status` contains the text, and return the output."""

    def matching_output() -> str:
        out = ask(site, "status", on=on).out
        assert text in out, out
        return out

    return await eventually(matching_output, within_s=WITHIN_S, every_s=0.5)


def printed_recovery(status: str) -> list[str]:
    """Return the arguments of the command that the status asks for if no member is consistent."""
    found = re.search(r"run `ovenbird (db recover[^`]*)` on a central host", " ".join(status.split()))
    assert found, status
    return found[1].split()


def run_on(site: CentralHosts, host: str, command: list[str]) -> str:
    words = (str(Path(sys.prefix, "bin/ovenbird")), *command, "--root", str(site.layout(host).root), "--node", host)
    done = subprocess.run(site.enter(*words), capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def archived(site: CentralHosts, database: Database) -> set[str]:
    files = {host: site.layout(host).database_file(database) for host in HOSTS}
    return {host for host, file in files.items() if any(file.parent.glob(f"{file.name}.re*"))}


async def declare(site: CentralHosts, name: str, number: int) -> None:
    text = f"{{kind: Network, name: {name}, spec: {{cidr: 10.{number}.0.0/24}}}}"
    await eventually(lambda: ask(site, "apply", "-f", "-", given=text).status == 0, within_s=WITHIN_S, every_s=0.5)
