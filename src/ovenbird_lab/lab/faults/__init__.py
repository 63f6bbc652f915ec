"""Faults for the nodes of a lab. Each can be injected, verified, and healed by any later command.

This package must only affect resources that are listed in the lab's state file.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from ovenbird.model.errors import OvenbirdError
from ovenbird_lab.lab.faults.clock import ClockJump
from ovenbird_lab.lab.faults.daemons import CrashLoop, Exit, FlowsLost, Kill, Stop
from ovenbird_lab.lab.faults.database_file import DatabaseDamage
from ovenbird_lab.lab.faults.databases import Backup, MoveLeader, Recover, Restore
from ovenbird_lab.lab.faults.failpoint import RaftFailpoint
from ovenbird_lab.lab.faults.fault import Fault, NoEffect, inject
from ovenbird_lab.lab.faults.gateways import Drain, Rebalance
from ovenbird_lab.lab.faults.hosts import CentralRole, DiskReplaced, NewAddress
from ovenbird_lab.lab.faults.network import ArpPolicer, Delay, IpDrop, Loss, NextHopCut, Partition, Rate, UplinkLoss
from ovenbird_lab.lab.faults.resources import CpuLoad, DiskFull
from ovenbird_lab.lab.faults.slowness import CpuQuota, DiskStall
from ovenbird_lab.lab.faults.still import StandStill
from ovenbird_lab.lab.faults.wires import LinkDown, LinkFlap, PowerOff
from ovenbird_lab.lab.lab import Lab

__all__ = [
    "KINDS",
    "ArpPolicer",
    "Backup",
    "CentralRole",
    "ClockJump",
    "CpuLoad",
    "CpuQuota",
    "CrashLoop",
    "DatabaseDamage",
    "Delay",
    "DiskFull",
    "DiskReplaced",
    "DiskStall",
    "Drain",
    "Exit",
    "Fault",
    "FlowsLost",
    "IpDrop",
    "Kill",
    "LinkDown",
    "LinkFlap",
    "Loss",
    "MoveLeader",
    "NewAddress",
    "NextHopCut",
    "NoEffect",
    "Partition",
    "PowerOff",
    "RaftFailpoint",
    "Rate",
    "Rebalance",
    "Recover",
    "Restore",
    "StandStill",
    "Stop",
    "UplinkLoss",
    "active",
    "heal",
    "inject",
]

_CLASSES: Sequence[type[Fault]] = (
    Kill,
    Exit,
    Stop,
    StandStill,
    CrashLoop,
    PowerOff,
    LinkDown,
    LinkFlap,
    Partition,
    Loss,
    Rate,
    NextHopCut,
    UplinkLoss,
    ArpPolicer,
    IpDrop,
    FlowsLost,
    Delay,
    DiskFull,
    DiskReplaced,
    DatabaseDamage,
    RaftFailpoint,
    ClockJump,
    Drain,
    Rebalance,
    MoveLeader,
    Recover,
    Backup,
    Restore,
    CentralRole,
    NewAddress,
    CpuLoad,
    CpuQuota,
    DiskStall,
)
KINDS: Mapping[str, type[Fault]] = {cls.kind: cls for cls in _CLASSES}
"""Kind -> class."""


def active(lab: Lab) -> list[Fault]:
    """Return the faults that are recorded as active, oldest first."""
    return [_restored(lab, item) for item in lab.file.require().faults]


def heal(lab: Lab, *, node: str = "") -> list[Fault]:
    """Heal all active faults, or those of one node, newest first, and return them.

    If a fault cannot be healed, the others are still healed, and then the first error is raised.
    """
    healed: list[Fault] = []
    errors: list[OvenbirdError] = []
    for fault in reversed(active(lab)):
        if node and not fault.concerns(node):
            continue
        try:
            fault.heal()
            healed.append(fault)
        except OvenbirdError as error:
            errors.append(error)
    if errors:
        raise errors[0]
    return healed


def _restored(lab: Lab, item: Mapping[str, Any]) -> Fault:
    return KINDS[item["kind"]].restored(lab, item)
