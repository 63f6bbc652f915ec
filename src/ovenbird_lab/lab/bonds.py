"""Creates a node's bonded uplink at boot, as an operator's network configuration would."""

import shlex

from ovenbird.host.switch.daemons import VSWITCH_SCHEMA, ovs_database
from ovenbird.model.cluster import provider_bridge
from ovenbird.model.errors import Unavailable
from ovenbird.model.layout import Layout
from ovenbird_lab.lab.node import Node
from ovenbird_lab.lab.topology import BOND, BOND_MEMBERS, PHYSNET


def create_bond(node: Node, kind: str) -> None:
    """Create the bond. Raises `Unavailable`."""
    done = node.run(["sh", "-ec", "\n".join(_linux() if kind == "linux" else _open_vswitch())], timeout_s=60)
    if not done.ok:
        hint = "a Linux bond needs the kernel module `bonding`; use `bond: ovs`" if kind == "linux" else ""
        raise Unavailable(f"cannot create {BOND}", subject=node.name, evidence=done.stderr.strip(), hint=hint)


def _linux() -> list[str]:
    return [
        f"ip link add {BOND} type bond mode active-backup miimon 100",
        *(f"ip link set {name} down; ip link set {name} master {BOND}" for name in BOND_MEMBERS),
        f"ip link set {BOND} up",
    ]


def _open_vswitch() -> list[str]:
    """Start the server of conf.db, which the agent adopts, because `init` and `join` look for the bond there."""
    layout, bridge = Layout(), provider_bridge(PHYSNET)
    server = ovs_database(layout)
    options = ("--detach", "--monitor", "--no-chdir", f"--pidfile={server.pidfile}", f"--log-file={server.log}")
    return [
        f"mkdir -p {layout.ovs_run}",
        f"[ -e {layout.conf_db} ] || ovsdb-tool create {layout.conf_db} {VSWITCH_SCHEMA}",
        f"setsid {shlex.join((*server.argv, *options))} < /dev/null > /dev/null 2>&1",
        f"ovs-vsctl --no-wait --may-exist add-br {bridge}",
        f"ovs-vsctl --no-wait --may-exist add-bond {bridge} {BOND} {' '.join(BOND_MEMBERS)}",
    ]
