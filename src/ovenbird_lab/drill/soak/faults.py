"""Carries out the steps that are faults, with the injectors of the labs."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

from ovenbird.model.errors import OvenbirdError
from ovenbird_lab.drill.soak.schedule import Step
from ovenbird_lab.drill.soak.shapes import SPARE
from ovenbird_lab.drill.soak.site import Site
from ovenbird_lab.lab import faults
from ovenbird_lab.lab.faults import snapshot
from ovenbird_lab.lab.node import start_agent
from ovenbird_lab.lab.topology import OUTSIDE, UPLINK_INTERFACE

HEAL_S = 90.0
"""A fault on a host cannot be healed while another step has powered that host off."""
RETRY_S = 1.0
_RENAMED = "missing0"

_PARAMETERS: Mapping[str, Callable[[Step], dict[str, Any]]] = {
    **dict.fromkeys(("kill", "exit", "stop", "crash-loop"), lambda step: {"daemon": step.how}),
    **dict.fromkeys(("link-down", "link-flap"), lambda step: {"interface": step.how}),
    **dict.fromkeys(("power-off", "stand-still", "next-hop-cut", "disk-full"), lambda _: {}),
    "partition": lambda step: dict(zip(("plane", "direction"), step.how.split("/"), strict=True)),
    "db-damage": lambda step: dict(zip(("daemon", "how"), step.how.split("/"), strict=True)),
    "raft-failpoint": lambda step: dict(zip(("daemon", "scenario"), step.how.split("/"), strict=True)),
    "loss": lambda step: {"percent": float(step.how)},
    "rate": lambda step: {"kbit_per_s": int(step.how)},
    "delay": lambda step: {"delay_ms": float(step.how)},
    "clock-jump": lambda step: {"offset_s": int(step.how)},
    "cpu-load": lambda _: {"processes": 1},
}
"""Kind of lab fault -> its parameters besides the node."""


def _lab_fault(site: Site, step: Step) -> None:
    kind = faults.KINDS[step.do]
    target: dict[str, Any] = {"nodes": (step.host,)} if issubclass(kind, faults.Partition) else {"node": step.host}
    _hold(site, kind(lab=site.lab, **target, **_PARAMETERS[step.do](step)), step.for_s)


def _upstream_down(site: Site, step: Step) -> None:
    _hold(site, faults.LinkDown(lab=site.lab, node=OUTSIDE, interface="eth0"), step.for_s)


def _hold(site: Site, fault: faults.Fault, for_s: float) -> None:
    fault.inject()
    site.hold(for_s)
    deadline_s = time.monotonic() + HEAL_S
    while fault.stays:
        try:
            return fault.heal()
        except (OvenbirdError, OSError):
            if time.monotonic() > deadline_s or site.stopping.wait(RETRY_S):
                raise
    return None


def _revert(site: Site, step: Step) -> None:
    """Boot a host from a snapshot of the start of the run, or of the start of this step."""
    file = site.snapshots / f"{step.host}.{step.how}"
    if step.how == "recent":
        snapshot.take(site.lab, step.host, file)
    site.hold(step.for_s)
    snapshot.boot(site.lab, step.host, file)


def _clone(site: Site, step: Step) -> None:
    """Boot a copy of a host with another address. It tries to join, and is then reset."""
    file = site.snapshots / "clone"
    snapshot.take(site.lab, step.host, file)
    snapshot.boot(site.lab, SPARE, file)
    site.hold(step.for_s)
    site.terminal.join(site.host(SPARE))
    site.terminal.run(SPARE, "host", "reset")


def _missing_uplink(site: Site, step: Step) -> None:
    """Reboot a host whose uplink interface has another name for a while."""
    node = site.lab.node(step.host)

    def rename(old: str, new: str) -> None:
        script = f"ip link set {old} down && ip link set {old} name {new} && ip link set {new} up"
        node.run(["sh", "-c", script]).checked(subject=step.host)

    with site.lab.file.locked():
        site.lab.power_off(step.host)
        site.lab.power_on(step.host, agent=False)
        rename(UPLINK_INTERFACE, _RENAMED)
        start_agent(node)
    site.hold(step.for_s)
    rename(_RENAMED, UPLINK_INTERFACE)


def _guest(site: Site, step: Step) -> None:
    site.guest.stop()
    if step.how == "restart":
        site.hold(step.for_s)
    with suppress(OvenbirdError):  # the repair starts it
        site.guest.start(step.host)


FAULTS: Mapping[str, Callable[[Site, Step], None]] = {
    **dict.fromkeys(_PARAMETERS, _lab_fault),
    "upstream-down": _upstream_down,
    "disk-reverted": _revert,
    "clone": _clone,
    "missing-uplink": _missing_uplink,
    "guest": _guest,
}
