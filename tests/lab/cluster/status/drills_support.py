"""What `test_drills.py` shares with other tests."""

from tests.lab.cluster.site import Site


def drill_objects(site: Site) -> list[str]:
    return [item["name"] for item in site.api.get("/v1/objects")["objects"] if item["name"].startswith("drill-")]
