"""Hosts that run the first version and the current one work together during a rolling upgrade."""

from pathlib import Path

import pytest
from tests.daemons.hosts.upgrade_support import OldSite, source_of
from tests.waiting import eventually

from ovenbird.model.cluster import Database
from ovenbird.model.errors import OvenbirdError
from ovenbird.process.daemons.schemas import packaged_version

pytestmark = pytest.mark.daemons

FIRST = "37447cf"
"""The oldest commit whose interfaces and stored state stay supported (docs/development.md)."""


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
