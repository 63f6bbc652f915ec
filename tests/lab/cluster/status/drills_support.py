"""What `test_drills.py` shares with other tests."""

from tests.lab.cluster.site import RunningCluster


def drill_objects(site: RunningCluster) -> list[str]:
    return [item["name"] for item in site.api.get("/v1/objects")["objects"] if item["name"].startswith("drill-")]
