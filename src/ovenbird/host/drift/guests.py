"""Remembers the guests in br-int, because their hypervisor adds them only once.

A guest that disappears with the bridge is added again. One that was removed on its own may have been unplugged on
purpose, so it is reported for as long as its interface stays up.
"""

import asyncio
import json
import logging
import shlex
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace

from ovenbird.host.chassis.chassis import SWITCH_REPAIRED, Chassis
from ovenbird.host.switch.database import view_of
from ovenbird.host.switch.link import interface_indexes, is_running_alone
from ovenbird.model.cluster import INTEGRATION_BRIDGE
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.model.lenient_json import from_json, to_json
from ovenbird.model.reports.sections import HostFinding
from ovenbird.model.untrusted_json import read_object
from ovenbird.plan.chassis.guests import IFACE_ID
from ovenbird.plan.chassis.switch import SwitchView
from ovenbird.process.agent_state import repair_pause
from ovenbird.process.atomic_file import read_or_empty, write_atomically
from ovenbird.process.command import run

POLL_S = 1.0
UNPLUGGING_S = 8.0
"""A hypervisor removes the port first, and the device within this time."""

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class Plugged:
    """One guest's interface."""

    index: int = 0
    """Another device of the same name has another index, and must not inherit the port."""
    bridge: str = ""
    """The UUID of br-int."""
    ids: Mapping[str, str] = field(default_factory=dict)

    def add_port(self, name: str) -> tuple[str, ...]:
        """Return the arguments of ovs-vsctl that plug it in."""
        ids = (f"external_ids:{json.dumps(key)}={json.dumps(value)}" for key, value in self.ids.items())
        return ("--may-exist", "add-port", INTEGRATION_BRIDGE, name, "--", "set", "Interface", name, *ids)


class GuestKeeper:
    """The guests of one chassis."""

    def __init__(self, chassis: Chassis, layout: Layout) -> None:
        self._chassis = chassis
        self._layout = layout
        stored = read_object(read_or_empty(layout.plugged_guests)).items()
        self._guests = {name: one for name, each in stored if (one := from_json(Plugged, each))}
        self._missing_s: dict[str, float] = {}
        self.findings: tuple[HostFinding, ...] = ()

    async def run(self) -> None:
        """Watch until cancelled."""
        await self._chassis.settled.wait()
        seen = None
        while True:
            replica = self._chassis.replica
            if replica is not None and replica.synced and INTEGRATION_BRIDGE in (view := view_of(replica)).bridges:
                if view is not seen or self._missing_s:
                    self._update(view)
                    await self._restore(view.bridges[INTEGRATION_BRIDGE].uuid)
                seen = view
            await asyncio.sleep(POLL_S)

    def _update(self, view: SwitchView) -> None:
        bridge, now_s = view.bridges[INTEGRATION_BRIDGE], time.monotonic()
        ids = {name: one.interface_ids for name, one in bridge.ports.items() if IFACE_ID in one.interface_ids}
        guests = {
            name: Plugged(index=index, bridge=bridge.uuid, ids=_without_state(ids[name]))
            for name, index in interface_indexes(name for name in ids if not bridge.ports[name].mark).items()
        }
        bound = {each[IFACE_ID] for each in ids.values()}
        gone = self._guests.keys() - {name for each in view.bridges.values() for name in each.ports}
        missing = {
            name: one
            for name, index in interface_indexes(sorted(gone)).items()
            if (one := self._guests[name]).index == index and one.ids.get(IFACE_ID) not in bound
        }
        self._missing_s = {name: self._missing_s.get(name, now_s) for name in missing}
        self.findings = tuple(
            HostFinding(
                message=f"the guest of port {one.ids.get(IFACE_ID)} has no network: {name} was removed from br-int",
                command=shlex.join(["ovs-vsctl", *one.add_port(name)]),
            )
            for name, one in missing.items()
            if now_s - self._missing_s[name] >= UNPLUGGING_S and is_running_alone(name)
        )
        # One that was unplugged on its own stays unplugged when the bridge is recreated later.
        guests |= {name: replace(one, bridge="") if one.bridge == bridge.uuid else one for name, one in missing.items()}
        if guests != self._guests:
            self._guests = guests
            with suppress(OSError):
                write_atomically(
                    self._layout.plugged_guests, json.dumps({name: to_json(one) for name, one in guests.items()})
                )

    async def _restore(self, bridge: str) -> None:
        for name in self._missing_s:
            if (guest := self._guests[name]).bridge not in ("", bridge) and not repair_pause.is_active:
                with suppress(OvenbirdError):  # it is retried, and reported
                    await run("ovs-vsctl", f"--db={self._layout.ovs_socket}", "--no-wait", *guest.add_port(name))
                    _log.warning(SWITCH_REPAIRED, extra={"what": f"port {name} of {INTEGRATION_BRIDGE}"})


def _without_state(ids: Mapping[str, str]) -> dict[str, str]:
    return {key: value for key, value in ids.items() if not key.startswith("ovn-installed")}
