"""`ovenbird upgrade host` takes one host at a time out of service, and returns it after its reboot."""

import pytest
from tests.lab.cluster.hosts.upgrade_support import has_rebooted
from tests.lab.cluster.site import FULL, GATEWAYS, RunningCluster
from tests.waiting import eventually_sync

from ovenbird.model.errors import Refused

pytestmark = [pytest.mark.lab, pytest.mark.topology(FULL)]


def drained(site: RunningCluster) -> list[str]:
    return [one["name"] for one in site.api.get("/v1/gateways")["gateways"] if one["drained"]]


@pytest.mark.ci
def test_gateway_is_drained_and_returns_to_service_after_its_reboot(breakable: RunningCluster) -> None:
    site, name = breakable, breakable.active("r1")
    other = next(gateway for gateway in GATEWAYS if gateway != name)
    ready = site.cli("upgrade", "host", name)
    assert (ready.status, f"next on {name}: upgrade its packages" in ready.out) == (0, True), ready
    assert drained(site) == [name]
    eventually_sync(lambda: site.active("r1") == other, within_s=10)
    refused = site.cli("upgrade", "host", other)
    assert (refused.status, f"upgrade of {name}" in refused.err) == (Refused.exit_status, True), refused

    has_rebooted(site)
    back = site.cli("upgrade", "host", name)
    assert (back.status, "back in service" in back.out) == (0, True), back
    assert drained(site) == []
    assert "back in service" in site.cli("upgrade", "host", name).out, "the upgrade must not start again"


def test_aborted_upgrade_leaves_a_previously_drained_gateway_drained(breakable: RunningCluster) -> None:
    site, standby = breakable, breakable.standby("r1")
    assert site.cli("gateway", "drain", standby).status == 0
    try:
        assert site.cli("upgrade", "host", standby, "--again").status == 0
        assert site.cli("upgrade", "host", standby, "--abort").status == 0
        assert drained(site) == [standby]
    finally:
        assert site.cli("gateway", "undrain", standby).status == 0
