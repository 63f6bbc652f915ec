"""Snapshots of a node's disk, to revert the node or to boot a copy of it on another node.

A snapshot has the directories in which OVN, Open vSwitch and Ovenbird keep their state. Logs are not included.
"""

import shutil
from pathlib import Path

from ovenbird_lab.lab.faults.still import StandStill
from ovenbird_lab.lab.joining import is_member
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import start_agent

DIRECTORIES = ("etc/ovenbird", "etc/openvswitch", "var/lib/ovenbird", "var/lib/ovn", "var/lib/openvswitch")
TAR_TIMEOUT_S = 60.0
_TRANSFER = "/var/log/snapshot.tar"
"""/var/log is the only directory that both the node and the host can write at any time."""


def take(lab: Lab, name: str, file: Path) -> None:
    """Copy a running node's state to a file. The node is frozen meanwhile, as a hypervisor would freeze it."""
    node, frozen = lab.node(name), StandStill(lab=lab, node=name)
    frozen.inject()
    try:
        node.run(["tar", "-C", "/", "-cf", _TRANSFER, *DIRECTORIES], timeout_s=TAR_TIMEOUT_S).checked(subject=name)
    finally:
        frozen.heal()
    shutil.move(node.disk(_TRANSFER), file)


def erase(lab: Lab, name: str) -> None:
    """Power a node off, and leave it as a freshly installed system."""
    node = lab.node(name)
    with lab.file.locked():
        lab.power_off(name)
        if node.disk("/var/lib").exists():
            lab.replace_disk(name)
        for directory in DIRECTORIES:
            shutil.rmtree(node.disk(directory), ignore_errors=True)


def boot(lab: Lab, name: str, file: Path) -> None:
    """Replace a node's state with a snapshot of the same or another node, and boot it."""
    node = lab.node(name)
    with lab.file.locked():
        erase(lab, name)
        lab.power_on(name)
        shutil.copyfile(file, node.disk(_TRANSFER))
        node.run(["tar", "-C", "/", "-xpf", _TRANSFER], timeout_s=TAR_TIMEOUT_S).checked(subject=name)
        node.disk(_TRANSFER).unlink()
        if is_member(node):
            start_agent(node)
