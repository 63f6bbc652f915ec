"""What `test_internal_load_balancers.py` shares with other tests."""

from ovenbird.plan.capabilities import Capabilities
from ovenbird_lab.lab.node import Node


def capabilities_of(central: Node) -> Capabilities:
    version = central.run(["ovsdb-client", "get-schema-version", "unix:/run/ovn/ovnnb_db.sock", "OVN_Northbound"])
    return Capabilities(version.checked().stdout.strip())
