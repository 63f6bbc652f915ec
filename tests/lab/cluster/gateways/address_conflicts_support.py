"""What `test_address_conflicts.py` shares with other tests."""

import contextlib
from collections.abc import Iterator
from typing import Any

from tests.lab.cluster.site import RunningCluster

from ovenbird.plan.objects.names import gateway_group
from ovenbird_lab.lab.faults import Stop


@contextlib.contextmanager
def second_gateway(site: RunningCluster, router: str) -> Iterator[None]:
    """Make the standby gateway serve a router, while the active one has stopped following and still serves it too."""
    stale, successor = site.active(router), site.standby(router)
    with contextlib.ExitStack() as stack:
        assert site.cli("pause", "--for", "5m", "--reason", "priorities are set by hand").status == 0
        stack.callback(site.cli, "resume")
        for daemon in ("agent", "ovn-controller"):
            frozen = Stop(lab=site.lab, node=stale, daemon=daemon)
            frozen.inject()
            stack.callback(frozen.heal)
        # The controller would not move a router away from a gateway that cannot follow.
        promote = ("ha-chassis-group-add-chassis", gateway_group(router), successor, "32767")
        site.central().run(["ovn-nbctl", "--no-leader-only", *promote]).checked()
        yield


def reasons(site: RunningCluster) -> list[dict[str, Any]]:
    return [one for one in site.status()["reasons"] if one["rule"].startswith("address.")]


def assigned(site: RunningCluster, kind: str, name: str) -> dict[str, str]:
    found: dict[str, str] = site.api.get(f"/v1/objects/{kind}/{name}")["assigned"]
    return found
