"""Decides which OVN releases a rolling upgrade may target, and when the database schemas may be upgraded. Pure.

OVN supports rolling upgrades from an LTS release to any release up to the next LTS, and from any other release to the
next LTS (Documentation/intro/install/ovn-upgrades.rst). Within that span the newer ovn-controller understands what the
older ovn-northd writes. 23.03 to 25.03 is outside that span, and relies on tests/hosts/test_upgrade.py.

In that test the older ovn-controller dropped traffic under the newer ovn-northd, and the older ovsdb-server crashed
when the newer one converted a database. So the older ovn-northd keeps running until every host has the newer OVN. Then
NB and SB are converted, and the newer ovn-northd starts.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from ovenbird.model.cluster import Cluster
from ovenbird.model.versions import as_numbers, is_older

OVN, OVS = "ovn", "ovs"
"""Packages as agents name them in `HostFacts.versions`."""
TESTED_UPGRADES = {"23.03": "25.03"}
"""Rolling upgrades that OVN does not support, but that passed Ovenbird's upgrade test."""


def release_of(version: str) -> str:
    """Return 23.03 for 23.03.1; "" for an invalid version."""
    return ".".join(version.split(".")[:2]) if len(as_numbers(version)) >= 2 else ""


def next_lts(release: str) -> str:
    """Return the first LTS release after a release. They appear in March of even years, since 22.03."""
    year, month = as_numbers(release)
    year += year % 2 or (2 if month >= 3 else 0)
    return f"{max(year, 22)}.03"


def _is_lts(release: str) -> bool:
    year, month = as_numbers(release)
    return year >= 22 and year % 2 == 0 and month == 3


def can_roll(old: str, new: str) -> bool:
    """Whether a rolling upgrade from one release to a later one is supported by OVN, or was tested."""
    return new in (next_lts(old), TESTED_UPGRADES.get(old)) or (_is_lts(old) and is_older(new, next_lts(old)))


def rolling_targets(release: str) -> str:
    """Describe the releases for which `can_roll` holds."""
    supported = f"{'any release up to ' if _is_lts(release) else ''}{next_lts(release)} (supported by OVN)"
    return (
        f"{supported} or {TESTED_UPGRADES[release]} (tested with Ovenbird only)"
        if release in TESTED_UPGRADES
        else supported
    )


def schema_upgrade_blockers(
    cluster: Cluster, active_host: str, versions: Mapping[str, Mapping[str, str]]
) -> Iterator[str]:
    """Yield the reasons why the schemas cannot be upgraded to the OVN version of the active controller's host.

    `versions` has the running daemons' versions for each host with a recent report. A host that is down blocks the
    upgrade only if it is central.
    """
    newest = versions.get(active_host, {})
    for host in cluster.hosts:
        running = versions.get(host.name, {})
        if host.name not in versions:
            if host.is_central:
                yield f"{host.name} is down"
        elif is_older(running.get(OVN, ""), newest.get(OVN, "")):
            yield f"{host.name} runs OVN {running[OVN]}"
        elif host.is_central and is_older(running.get(OVS, ""), newest.get(OVS, "")):
            yield f"the databases on {host.name} run Open vSwitch {running[OVS]}"
