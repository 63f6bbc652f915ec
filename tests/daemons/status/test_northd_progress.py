"""How `status` reports an ovn-northd that claims to be active but writes nothing to SB."""

import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from tests.daemons.site import CentralHosts, cluster_of
from tests.waiting import eventually_sync

from ovenbird.api.status.northd_progress import SETTLE_S
from ovenbird.client.client import Client

pytestmark = pytest.mark.daemons
NORTHD = "run/ovn/ovn-northd.pid"


@pytest.fixture
def site(tmp_path: Path) -> Iterator[CentralHosts]:
    """One central host, healthy."""
    made = CentralHosts(tmp_path, cluster_of(1))
    try:
        made.start()
        eventually_sync(lambda: rules(made) == set(), within_s=30)
        yield made
    finally:
        made.power_cut()


def api(site: CentralHosts) -> Client:
    return Client([site.layout("c1").api_socket])


def reasons(site: CentralHosts) -> dict[str, Any]:
    return {one["rule"]: one for one in api(site).get("/v1/status")["reasons"]}


def rules(site: CentralHosts) -> set[str]:
    try:
        return set(reasons(site))
    except Exception as error:
        return {str(error)}


def nbctl(site: CentralHosts, *words: str) -> None:
    socket = f"unix:{site.layout('c1').ovn_run / 'ovnnb_db.sock'}"
    subprocess.run(site.enter("ovn-nbctl", "--timeout=10", f"--db={socket}", *words), check=True, timeout=15)


def declare(site: CentralHosts, name: str, cidr: str) -> None:
    text = f"kind: Network\nname: {name}\nspec: {{cidr: {cidr}}}\n"
    api(site).post("/v1/apply", {"documents": [{"file": "x", "text": text}]})


@pytest.mark.long
def test_northd_with_failing_commits_is_reported_after_the_next_change(site: CentralHosts) -> None:
    # Both rows make ovn-northd write an Address_Set with this name. SB has a unique index on it, so every commit fails.
    nbctl(site, "pg-add", "twice", "--", "create", "Address_Set", "name=twice_ip4")
    declare(site, "blue", "10.1.0.0/24")
    found = eventually_sync(lambda: reasons(site).get("northd.behind"), within_s=40)
    assert "has not updated SB" in found["message"]
    assert "ovn-northd.log on c1" in found["hint"]
    nbctl(site, "pg-del", "twice")
    eventually_sync(lambda: rules(site) == set(), within_s=30)


@pytest.mark.long
def test_a_change_that_a_client_waits_for_is_confirmed_only_once(site: CentralHosts) -> None:
    declare(site, "blue", "10.1.0.0/24")
    first = api(site).post("/v1/wait", {})["nb_cfg"]
    settled_s = time.monotonic() + SETTLE_S + 1
    eventually_sync(lambda: time.monotonic() > settled_s, within_s=10)
    assert api(site).post("/v1/wait", {})["nb_cfg"] == first + 1


def test_hung_northd_is_killed_and_changes_resume(site: CentralHosts) -> None:
    hung = site.pids("c1")[NORTHD]
    subprocess.run(site.enter("kill", "-STOP", str(hung)), check=True, timeout=5)
    ended = eventually_sync(lambda: site.events("c1", "northd.hung_ended"), within_s=10)
    assert "stopped" in ended[0]["evidence"]
    eventually_sync(lambda: site.pids("c1").get(NORTHD, hung) != hung, within_s=10)
    nbctl(site, "--wait=sb", "sync")
