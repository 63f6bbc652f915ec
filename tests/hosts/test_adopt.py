"""An OVN that was built by hand from Debian's packages is adopted and returned as the manual says, under traffic."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.hosts.debs import Packages
from tests.hosts.foreign_routers import pinging
from tests.hosts.hand_built import FLOATING, build_by_hand, chassis_name
from tests.hosts.manual import CENTRAL, Site
from tests.hosts.wires import Wires
from tests.waiting import eventually_sync

pytestmark = [pytest.mark.lab, pytest.mark.timeout(3600)]

PAGE = "how-to/adopt.md"
MAX_OUTAGE_S = 1.0


@pytest.fixture(scope="module", params=["raft", "standalone"])
def databases(request: pytest.FixtureRequest) -> tuple[str, ...]:
    """The hosts that run the databases."""
    return CENTRAL if request.param == "raft" else CENTRAL[:1]


@pytest.fixture(scope="module")
def site(packages: Packages, disks: Path, wires: Wires, databases: tuple[str, ...]) -> Iterator[Site]:
    """The OVN, without Ovenbird."""
    site = Site(packages("trixie"), disks / f"adopt-{len(databases)}", wires)
    try:
        build_by_hand(site, databases)
        yield site
    finally:
        site.remove()


@pytest.fixture(scope="module")
def installed(site: Site) -> None:
    """Ovenbird's package is installed."""
    site.install(*(name for name in CENTRAL if not site[name].run("ovenbird", "--version").ok))


@pytest.fixture
def adopted(site: Site, installed: None) -> None:
    """Ovenbird manages the hosts."""
    if not site["h1"].run("systemctl", "is-active", "ovenbird").ok:
        adopt(site)


def switch_pids(site: Site) -> list[str]:
    return [site[name].do("pidof", "ovs-vswitchd") for name in CENTRAL]


def adopt(site: Site) -> None:
    site.follow(PAGE, "Steps")
    site.follow(PAGE, "Verification")


def roll_back(site: Site) -> None:
    """Follow the manual, and wait until the restored OVN has realised a new switch."""
    site.follow(PAGE, "Rollback")
    change = ("ovn-nbctl", "--no-leader-only", "--timeout=10", "--wait=hv", "--may-exist", "ls-add", "later")
    eventually_sync(lambda: site["h1"].run(*change).ok, within_s=60, every_s=1)


@pytest.mark.before("installed")
def test_ovn_built_by_hand_is_refused_without_the_option(site: Site, wires: Wires) -> None:
    with pinging(wires, "installation", FLOATING) as (pings,):
        site.install(*CENTRAL)
        refused = site["h1"].run("ovenbird", "init", timeout_s=120)
    assert not refused.ok
    assert "--adopt" in refused.stderr
    assert pings.outage_s <= MAX_OUTAGE_S


@pytest.mark.before("adopted")
@pytest.mark.usefixtures("installed")
def test_adoption_keeps_traffic_rows_and_names(site: Site, wires: Wires) -> None:
    rows, pids = site["h1"].do("ovn-nbctl", "--no-leader-only", "show"), switch_pids(site)
    with pinging(wires, "adoption", FLOATING) as (pings,):
        adopt(site)
    assert pings.outage_s <= MAX_OUTAGE_S
    assert switch_pids(site) == pids
    assert sorted(site["h1"].do("ovenbird", "db", "exec", "ovn-nbctl", "show").split()) == sorted(rows.split())
    spec = json.loads(site["h1"].do("ovenbird", "get", "host", "h2", "-o", "json"))["spec"]
    assert (spec["chassis"], spec["bridges"], spec["zone"]) == (chassis_name("h2"), {"physnet_1": "br-ex"}, "east")
    assert spec["uplinks"] == {"physnet_1": "eth1"}


@pytest.mark.destructive
@pytest.mark.usefixtures("adopted")
def test_rollback_returns_to_a_working_ovn_and_a_second_adoption_fails_over_and_survives_a_reboot(
    site: Site, wires: Wires
) -> None:
    with pinging(wires, "rollback", FLOATING):
        roll_back(site)
    assert not site["h1"].run("systemctl", "is-active", "ovenbird").ok

    adopt(site)
    assert "(later)" in site["h1"].do("ovenbird", "db", "exec", "ovn-nbctl", "show")
    with pinging(wires, "power loss", FLOATING):
        site["h2"].pull_the_plug()
    site["h2"].boot()
    # The address was set by hand, as the host's own network configuration would at boot.
    restore = f"ip address replace {site['h2'].address}/24 dev br-under && ip link set br-under up"
    eventually_sync(lambda: site["h2"].run("sh", "-c", restore).ok, within_s=60, every_s=1)
    site.await_verdict("healthy")
    eventually_sync(lambda: '"active": "h2"' in site["h1"].do("ovenbird", "gateway", "list", "-o", "json"), within_s=60)
    with pinging(wires, "after the reboot", FLOATING):
        pass
