"""What `test_raft_members.py` shares with other tests."""

import subprocess

from tests.daemons.site import CentralHosts

from ovenbird.model.cluster import Database


def end(site: CentralHosts, name: str) -> None:
    """Stop a host's agent and kill all its daemons."""
    site.stop_agent(name)
    # A PID file may belong to a daemon that has not been restarted yet.
    subprocess.run(site.enter("kill", "-9", *map(str, site.pids(name).values())), check=False, timeout=5)


def lose_disk(site: CentralHosts, name: str) -> None:
    """Kill a host's daemons and delete its database files, as a disk replacement does."""
    end(site, name)
    for database in Database:
        site.layout(name).database_file(database).unlink()


async def members(site: CentralHosts, name: str) -> dict[Database, int]:
    """Return the member count of each database according to this host."""
    found = {database: await site.status(name, database) for database in Database}
    return {database: len(status.members) for database, status in found.items() if status is not None}
