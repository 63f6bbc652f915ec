"""What `test_raft_recovery.py` shares with other tests."""

import json
import subprocess
import sys
from pathlib import Path

from tests.daemons.site import CentralHosts

from ovenbird.model.cluster import Database
from ovenbird.ovsdb import Client, Transaction


def recover(site: CentralHosts, name: str, *words: str) -> dict:
    """Run the recovery command on a host, and return its JSON result or error."""
    command = [
        str(Path(sys.prefix, "bin/ovenbird")),
        "db",
        "recover",
        "--root",
        str(site.layout(name).root),
        "--node",
        name,
    ]
    entered = site.enter(*command, *words, "-o", "json")
    done = subprocess.run(entered, capture_output=True, text=True, timeout=120, check=False)
    return json.loads(done.stdout)


async def switches(site: CentralHosts, name: str) -> list[str]:
    """Return the names of the logical switches in a host's NB member."""
    remote = f"unix:{site.layout(name).database_run(Database.NB)}.sock"
    async with Client(Database.NB.value, [remote], leader_only=False) as client:
        await client.wait_connected(timeout_s=10)
        txn = Transaction()
        txn.select("Logical_Switch", columns=["name"])
        return [row["name"] for row in (await client.transact(txn, timeout_s=10)).rows(0)]


async def add_switch(site: CentralHosts, name: str) -> None:
    remotes = [f"unix:{site.layout(host.name).database_run(Database.NB)}.sock" for host in site.cluster.hosts]
    async with Client(Database.NB.value, remotes) as client:
        await client.wait_connected(timeout_s=10)
        txn = Transaction()
        txn.insert("Logical_Switch", {"name": name})
        await client.transact(txn, timeout_s=10)
