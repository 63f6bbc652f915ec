"""Carries out the steps of a schedule: faults with the labs' injectors, and administrative tasks with the real CLI.

Any command may be refused or killed. Whatever a step leaves unfinished, `repair` finishes after the round.
"""

import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from ipaddress import ip_address
from typing import Any

from ovenbird.model.cluster import Role
from ovenbird.model.errors import OvenbirdError
from ovenbird_lab.drill.load import testbed, writer
from ovenbird_lab.drill.soak.checks import Undo
from ovenbird_lab.drill.soak.paths import Impact
from ovenbird_lab.drill.soak.schedule import Step
from ovenbird_lab.drill.soak.shapes import SPARE, hosts_with
from ovenbird_lab.drill.soak.site import Effect, Site
from ovenbird_lab.drill.soak.terminal import token_in
from ovenbird_lab.lab import faults
from ovenbird_lab.lab.faults import snapshot
from ovenbird_lab.lab.node import start_agent
from ovenbird_lab.lab.topology import OUTSIDE, PHYSNET, UPLINK_INTERFACE

DOWN_S = 20.0
"""After this time, the cluster counts a host that is off as down."""
RETRY_S, TRIES = 5.0, 4
UNDONE_REVISIONS = 5
LATE_S = 60.0
"""A request whose command was killed may still take effect for this long."""
ADDRESS_OFFSET = 100


def _main(site: Site, step: Step, *words: str) -> bool:
    """Run the step's main command, on the host and with the time limit that the step names."""
    return site.terminal.succeeds(step.via, *words, kill_after_s=step.kill_after_s)


def _for_a_while(site: Site, step: Step, begin: tuple[str, ...], end: tuple[str, ...]) -> None:
    _main(site, step, *begin)
    site.hold(step.for_s)
    site.terminal.run("", *end)


def _drain(site: Site, step: Step) -> None:
    _for_a_while(site, step, ("gateway", "drain", step.host, "--wait"), ("gateway", "undrain", step.host))


def _pause(site: Site, step: Step) -> None:
    _main(site, step, "pause", "--reason", "soak test", "--for", "10m")
    site.hold(step.for_s)
    if not site.terminal.succeeds("", "resume"):
        site.effects.append(Effect(step.host, Impact.PAUSE))


def _upgrade(site: Site, step: Step) -> None:
    _for_a_while(site, step, ("upgrade", "host", step.host, "--again"), ("upgrade", "host", step.host, "--abort"))


def _move_router(site: Site, step: Step) -> None:
    words = ("move", testbed.ROUTER, "--to", step.host) if step.how == "move" else ("rebalance",)
    _main(site, step, "gateway", *words, "--wait")


def _database(site: Site, step: Step) -> None:
    _main(site, step, "db", step.how, step.host)


def _certificates(site: Site, step: Step) -> None:
    _main(site, step, "cert", step.how)


def _restore(site: Site, step: Step) -> None:
    file = f"/run/soak-backup-{time.time_ns()}.tar.gz"
    if site.terminal.succeeds(step.host, "backup", "create", file):
        site.hold(step.for_s)
        is_done = _main(site, replace(step, via=step.host), "backup", "restore", file)
        # The backup is of that host's copy, which may lag.
        site.undos.append(Undo(until_s=time.time() + (0 if is_done else LATE_S), only_deletes=True))


def _rollback(site: Site, step: Step) -> None:
    """Undo the last few revisions, but none of an earlier round."""
    listing = site.terminal.get(step.host, "/v1/objects", kind="Port") or {"objects": []}
    written = sorted(one["revision"] for one in listing["objects"] if one["spec"]["network"] == writer.NETWORK)
    if written:
        revision = written[-UNDONE_REVISIONS:][0]
        is_done = _main(site, step, "rollback", str(revision))
        site.undos.append(Undo(until_s=time.time() + (0 if is_done else LATE_S), after_revision=revision))


def _roles(site: Site, step: Step) -> None:
    roles = {role.value for role in site.host(step.host).roles}
    changed = sorted(roles ^ {step.how[1:]})
    site.terminal.edit_host(step.via, step.host, {"roles": changed}, kill_after_s=step.kill_after_s)
    site.hold(step.for_s)
    site.terminal.edit_host("", step.host, {"roles": sorted(roles)})


def _uplink(site: Site, step: Step) -> None:
    interface, _, force = step.how.partition("/")
    options = ("--force",) if force else ()
    fields = {"uplinks": {PHYSNET: interface}}
    site.terminal.edit_host(step.via, step.host, fields, *options, kill_after_s=step.kill_after_s)
    site.hold(step.for_s)
    site.terminal.edit_host("", step.host, {"uplinks": dict(site.host(step.host).uplinks)})


def _new_address(site: Site, step: Step) -> None:
    """Reboot a host with another address, or with its first one again, and declare that address."""
    node = site.lab.node(step.host)
    with site.lab.file.locked():
        site.lab.power_off(step.host)
        with site.lab.file.change() as state:
            if state.moved.pop(step.host, None) is None:
                state.moved[step.host] = str(ip_address(node.address) + ADDRESS_OFFSET)
        site.lab.power_on(step.host)
    site.hold(step.for_s)
    site.terminal.edit_host(step.via, step.host, {"address": node.address}, kill_after_s=step.kill_after_s)


def _reinstall(site: Site, step: Step) -> None:
    site.outsiders.add(step.host)
    snapshot.erase(site.lab, step.host)
    site.hold(step.for_s)
    site.lab.power_on(step.host)
    site.terminal.join(site.host(step.host), step.via, kill_after_s=step.kill_after_s)


def _power_off_if_wanted(site: Site, step: Step) -> None:
    site.outsiders.add(step.host)
    if step.how == "off":
        site.lab.power_off(step.host)
        site.hold(DOWN_S)


def _remove(site: Site, step: Step) -> None:
    """Remove a host. If it is off, it then boots again with its old disk."""
    _power_off_if_wanted(site, step)
    _main(site, step, "host", "remove", step.host, "--force")
    site.hold(step.for_s)
    site.lab.power_on(step.host)


def _add(site: Site, step: Step) -> None:
    site.lab.power_on(SPARE)
    host = replace(site.host(SPARE), roles=frozenset({Role(step.how)}))
    site.terminal.join(host, step.via, kill_after_s=step.kill_after_s)


def _replace(site: Site, step: Step) -> None:
    _power_off_if_wanted(site, step)
    site.effects.append(Effect(SPARE, Impact.NEW_MEMBER))
    site.lab.power_on(SPARE)
    # The command shows its progress until the new host has joined, so the operator interrupts it.
    printed = site.terminal.interrupt(step.via, "host", "replace", step.host, SPARE, "--force", after_s=DOWN_S / 2)
    if token := token_in(printed):
        site.terminal.join(site.successor(SPARE, site.host(step.host)), token=token, kill_after_s=step.kill_after_s)
    site.hold(step.for_s)
    site.lab.power_on(step.host)


def _recover(site: Site, step: Step) -> None:
    """Recover from the step's host. The other central hosts are off unless that is needless, and boot again later."""
    lost = [name for name in hosts_with(site.shape, Role.CENTRAL) if name != step.host]
    words = ("db", "recover", *(word for name in lost for word in ("--without", name)))
    if step.how == "needless" and not _main(site, replace(step, via=step.host), *words):
        return
    site.effects.extend(Effect(name, Impact.HOST | Impact.WORKLOADS) for name in lost)
    if step.how == "needless":  # other steps have made the hosts unreachable, so they may keep a cluster of their own
        site.undos.append(site.replicas.undo_beyond(step.host))
        return
    for name in lost:
        site.lab.power_off(name)
    site.replicas.read(step.host)
    site.undos.append(site.replicas.undo_beyond(step.host, time.time()))
    for attempt in range(TRIES):
        site.hold(RETRY_S)
        if site.terminal.succeeds(step.host, *words, kill_after_s=0 if attempt else step.kill_after_s):
            break
    if step.how == "remove":
        site.outsiders.update(lost)
        site.hold(DOWN_S)
        for name in lost:
            site.terminal.run(step.host, "host", "remove", name, "--force")
    site.hold(step.for_s)
    for name in lost:
        site.lab.power_on(name)


COMMANDS: Mapping[str, Callable[[Site, Step], None]] = {
    "disk-replaced": _reinstall,
    "new-address": _new_address,
    "remove": _remove,
    "add": _add,
    "replace": _replace,
    "roles": _roles,
    "uplink": _uplink,
    "drain": _drain,
    "move-router": _move_router,
    "database": _database,
    "upgrade": _upgrade,
    "certificates": _certificates,
    "restore": _restore,
    "rollback": _rollback,
    "recover": _recover,
    "pause": _pause,
}

HEAL_S = 90.0
"""A fault on a host cannot be healed while another step has powered that host off."""
FAULT_RETRY_S = 1.0
_RENAMED = "missing0"

_PARAMETERS: Mapping[str, Callable[[Step], dict[str, Any]]] = {
    **dict.fromkeys(("kill", "exit", "stop", "crash-loop"), lambda step: {"daemon": step.how}),
    **dict.fromkeys(("link-down", "link-flap"), lambda step: {"interface": step.how.partition("/")[0]}),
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
    hold_fault(site, kind(lab=site.lab, **target, **_PARAMETERS[step.do](step)), step.for_s)


def _upstream_down(site: Site, step: Step) -> None:
    hold_fault(site, faults.LinkDown(lab=site.lab, node=OUTSIDE, interface="eth0"), step.for_s)


def hold_fault(site: Site, fault: faults.Fault, for_s: float) -> None:
    """Inject a fault, and heal it after a while."""
    fault.inject()
    site.hold(for_s)
    deadline_s = time.monotonic() + HEAL_S
    while fault.stays:
        try:
            return fault.heal()
        except OvenbirdError, OSError:
            if time.monotonic() > deadline_s or site.stopping.wait(FAULT_RETRY_S):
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
