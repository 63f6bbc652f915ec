"""What `test_upgrade.py` shares with other tests."""

import subprocess
from functools import partial
from pathlib import Path

import pytest
from tests.daemons.site import CentralHosts, cluster_of
from tests.waiting import eventually

from ovenbird.client.client import Client
from ovenbird.model.cluster import Cluster
from ovenbird.model.errors import OvenbirdError


class OldSite(CentralHosts):
    """A site whose hosts start with an older version, loaded from a folder."""

    def __init__(self, directory: Path, code: Path, cluster: Cluster | None = None) -> None:
        super().__init__(directory, cluster or cluster_of(3))
        self.old = {host.name for host in self.cluster.hosts}
        self._code = code

    def agent_argv(self, name: str) -> list[str]:
        older = ["env", f"PYTHONPATH={self._code}"] if name in self.old else []
        return [*older, *super().agent_argv(name)]

    async def declare_everywhere(self, when: str) -> set[str]:
        """Declare a network through each host's API, and return the names once all were accepted."""
        names = {host.name: f"{host.name}-{when}" for host in self.cluster.hosts}
        for host, name in names.items():
            await eventually(partial(self.declare, host, name), within_s=60, every_s=0.2)
        return set(names.values())

    def declare(self, host: str, name: str) -> bool:
        text = f"{{kind: Network, name: {name}, spec: {{cidr: 192.168.1.0/24}}}}"
        asked = {"documents": [{"file": "test", "text": text}], "dry_run": False}
        try:
            self.api(host).post("/v1/apply", asked)
        except OvenbirdError:
            return False
        return True

    def api(self, host: str) -> Client:
        return Client([self.layout(host).api_socket])


def source_of(commit: str, directory: Path) -> Path:
    """Unpack an earlier version, and return the folder to import it from."""
    packed = subprocess.run(["git", "archive", commit, "src"], capture_output=True, check=False, timeout=60)
    if packed.returncode:
        pytest.skip(f"commit {commit} is missing: the git history was not fetched")
    subprocess.run(["tar", "-x", "-C", str(directory)], input=packed.stdout, check=True, timeout=60)
    return directory / "src"
