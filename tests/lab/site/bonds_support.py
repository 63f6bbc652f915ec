"""What `test_bonds.py` shares with other tests."""

from tests.lab.cluster.site import RunningCluster
from tests.lab.guest_events import shell


def bond(site: RunningCluster, host: str) -> dict:
    return site.facts(host)["bonds"]["bond0"]


def is_linux(site: RunningCluster, host: str) -> bool:
    return site.lab.node(host).spec.bond == "linux"


def change_member(site: RunningCluster, host: str, member: str) -> None:
    linux, ovs = "ip link set bond0 type bond active_slave", "ovs-appctl bond/set-active-member bond0"
    shell(site.lab.node(host), f"{linux if is_linux(site, host) else ovs} {member}")
