"""Hosts that run the last release and the current one work together during a rolling upgrade."""

from pathlib import Path

import pytest
from tests.daemons.hosts.upgrade_support import OldSite, source_of
from tests.releases import LAST_RELEASE
from tests.waiting import eventually

from ovenbird.model.cluster import Database
from ovenbird.process.daemons.schemas import packaged_version

pytestmark = pytest.mark.daemons


async def test_rolling_upgrade_from_the_last_release(tmp_path: Path) -> None:
    site = OldSite(tmp_path / "site", source_of(LAST_RELEASE, tmp_path))
    try:
        site.start()
        declared = await site.declare_everywhere("before")
        assert site.api("c1").get("/v1/upgrade")["schemas"]["ovenbird"] == "1.9.0"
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


async def test_agent_changes_nothing_beside_a_running_build_from_before_the_first_release(tmp_path: Path) -> None:
    code = source_of(LAST_RELEASE, tmp_path)
    module = code / "ovenbird/__init__.py"
    module.write_text(module.read_text().replace('"0.2.0"', '"0.1.0.20270101"'))
    site = OldSite(tmp_path / "site", code)
    try:
        site.start()
        await site.declare_everywhere("before")
        await eventually(lambda: site.api("c1").get("/v1/status")["verdict"] == "healthy", within_s=30)
        site.stop_agent("c1")
        daemons = site.pids("c1")
        site.old.remove("c1")
        site.start("c1")
        assert site.agents["c1"].wait(timeout=60) != 0
        assert "c1, c2, c3 must be upgraded to Ovenbird 0.2.0 first" in site.log("c1").read_text()
        assert (site.pids("c1"), site.layout("c1").migrated_flag.exists()) == (daemons, False)
    finally:
        site.power_cut()
