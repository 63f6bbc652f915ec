"""What `test_package.py` shares with other tests."""

from tests.hosts.machine import Machine

DEBIAN_UNITS = (
    "openvswitch-switch", "ovsdb-server", "ovs-vswitchd", "ovn-central", "ovn-ovsdb-server-nb", "ovn-ovsdb-server-sb",
    "ovn-northd", "ovn-host", "ovn-controller", "bird",
)  # fmt: skip
"""Debian's own units for the daemons that Ovenbird runs."""


def running(machine: Machine) -> list[str]:
    """Return those of Debian's own units that are active."""
    units = [f"{name}.service" for name in DEBIAN_UNITS]
    states = machine.run("systemctl", "is-active", *units).stdout.split()
    return [unit for unit, state in zip(units, states, strict=True) if state == "active"]
