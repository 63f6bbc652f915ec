"""Hosts that run the first version and the current one work together during a rolling upgrade."""

from __future__ import annotations

import subprocess
from functools import partial
from pathlib import Path

import pytest
from tests.daemons.site import Site, cluster_of
from tests.waiting import eventually

from ovenbird.client.client import Client
from ovenbird.model.cluster import Database
from ovenbird.model.errors import OvenbirdError
from ovenbird.process.daemons.schemas import packaged_version

pytestmark = pytest.mark.daemons

FIRST = "37447cf"
"""The oldest commit whose interfaces and stored state stay supported (docs/development.md)."""


class OldSite(Site):
    """A site whose hosts start with an older version, loaded from a folder."""

    def __init__(self, directory: Path, code: Path) -> None:
        super().__init__(directory, cluster_of(3))
        self.old = {host.name for host in self.cluster.hosts}
        self._code = code

    def agent_argv(self, name: str) -> list[str]:
        older = ["env", f"PYTHONPATH={self._code}"] if name in self.old else []
        return [*older, *super().agent_argv(name)]

    async def declare_everywhere(self, when: str) -> set[str]:
        """Declare a network through each host's API, and return the names once all were accepted."""
        names = {host.name: f"{host.name}-{when}" for host in self.cluster.hosts}
        for host, name in names.items():
            await eventually(partial(self._declare, host, name), within_s=60, every_s=0.2)
        return set(names.values())

    def _declare(self, host: str, name: str) -> bool:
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


async def test_rolling_upgrade_from_the_first_version(tmp_path: Path) -> None:
    site = OldSite(tmp_path / "site", source_of(FIRST, tmp_path))
    try:
        site.start()
        declared = await site.declare_everywhere("before")
        with pytest.raises(OvenbirdError, match="Not Found"):
            site.api("c1").get("/v1/upgrade")
        for host in sorted(site.old):
            site.stop_agent(host)
            site.old.remove(host)
            site.start(host)
            declared |= await site.declare_everywhere(f"after-{host}")
        for host in site.cluster.hosts:
            found = site.api(host.name).get("/v1/objects", query={"kind": "Network"})["objects"]
            assert {each["name"] for each in found} == declared
        wanted = packaged_version(Database.OVENBIRD)
        await eventually(lambda: site.api("c1").get("/v1/upgrade")["schemas"]["ovenbird"] == wanted, within_s=60)
        active = await eventually(lambda: site.api("c1").get("/v1/status")["controller"]["leader"], within_s=30)
        assert site.api(active).get("/v1/audit")["steps"] == 0
    finally:
        site.power_cut()
