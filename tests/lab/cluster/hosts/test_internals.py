"""A host verifies the internals of its OVN, and a wrong assumption moves and restarts nothing."""

import time

import pytest
from tests.lab.cluster.gateways.gateway_forwarding_support import lost, moves
from tests.lab.drift.changes import output
from tests.waiting import eventually_sync

from ovenbird.plan import capabilities
from ovenbird_lab.lab.node import restart_agent

pytestmark = pytest.mark.lab


@pytest.mark.parametrize(
    ("edit", "features"),
    [
        ("s/(90, 91)/(190, 91)/; s/(66, 67)/(166, 67)/; s/(8, 10)/(8, 30)/", {"learning neighbors", "security groups"}),
        ("s/^INGRESS_TABLE = 8/INGRESS_TABLE = 9/", {"gateway announcements", "security groups"}),
    ],
    ids=["neighbors", "ingress"],
)
def test_wrong_table_switches_its_feature_off(breakable, edit, features):
    site, file, began_s = breakable, capabilities.__file__, time.time()
    node = site.lab.node(site.active("r1"))
    site.apply("{kind: Port, name: tracked, spec: {network: blue, max_connections: 9}}")
    daemons = site.facts(node.name)["daemons"]

    def are_named():
        named = [one["message"] for one in site.status()["reasons"] if one["rule"] == "host.feature_off"]
        assert len(named) == len(features), named
        return all(feature in str(named) for feature in features)

    output(site, node.name, f"sed '{edit}' {file} > /run/wrong.py; mount --bind /run/wrong.py {file}")
    try:
        restart_agent(node)
        eventually_sync(are_named, within_s=15, every_s=1)
        assert (lost(site, 100, 0.1), moves(site, began_s)) == (0, [])
        assert site.facts(node.name)["daemons"] == daemons
    finally:
        output(site, node.name, f"umount {file}")
        restart_agent(node)
        site.delete(("Port", "tracked"))
