"""What `test_address_conflicts.py` shares with other tests."""

from __future__ import annotations

from typing import Any

from tests.lab.cluster.site import Site


def reasons(site: Site) -> list[dict[str, Any]]:
    return [one for one in site.status()["reasons"] if one["rule"].startswith("address.")]


def assigned(site: Site, kind: str, name: str) -> dict[str, str]:
    found: dict[str, str] = site.api.get(f"/v1/objects/{kind}/{name}")["assigned"]
    return found
