"""Watches all settings of the bridges that Ovenbird manages. The decisions are in `plan.chassis.settings`."""

import asyncio
import json
import logging
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from ovenbird.host.chassis.chassis import SWITCH_REPAIRED, Chassis
from ovenbird.host.switch.daemons import VSWITCH_SCHEMA, restore_files
from ovenbird.host.switch.database import DATABASE
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.model.reports.sections import HostFinding
from ovenbird.ovsdb import Client, OvsdbError, Replica, Row
from ovenbird.plan.chassis.settings import RESTART_SWITCH, RSTP, Change, changes, is_generated, watched_columns
from ovenbird.process.agent_state import repair_pause
from ovenbird.process.command import run
from ovenbird.process.daemons.daemon import Running

POLL_S = 2.0

_log = logging.getLogger(__name__)


class SettingsWatch:
    """The settings of one chassis."""

    def __init__(self, chassis: Chassis, layout: Layout) -> None:
        self._chassis = chassis
        self._layout = layout
        self._first: dict[str, Row | None] = {}
        """Each row's original state. None for one poll, in which its creator may still complete it."""
        self._reported: list[Change] = []
        self._rstp: dict[str, tuple[Running | None, bool]] = {}
        """Bridge -> the ovs-vswitchd that has run RSTP on it, and whether it still does."""

    @property
    def findings(self) -> list[HostFinding]:
        """What is not reverted."""
        return [HostFinding(message=change.text, command=change.command) for change in self._reported] + [
            HostFinding(message=f"ports of {name} may still be blocked by RSTP", command=RESTART_SWITCH)
            for name, state in self._rstp.items()
            if state == (self._chassis.vswitchd, False)
        ]

    async def run(self) -> None:
        """Watch until cancelled."""
        await self._chassis.settled.wait()
        columns, version = watched_columns(json.loads(Path(VSWITCH_SCHEMA).read_bytes())), None
        async with (
            Client(DATABASE, [self._layout.ovs_socket], leader_only=False) as client,
            Replica(client, columns) as replica,
        ):
            while True:
                await asyncio.sleep(POLL_S)
                with suppress(OvsdbError, OvenbirdError, OSError):  # other tasks report a server that is down
                    if not repair_pause.is_active:
                        await restore_files(self._layout)
                    if replica.synced and (seen := replica.version) != version:
                        version = seen if await self._check(replica) else None

    async def _check(self, replica: Replica) -> bool:
        """Revert or report the changes. Return False if there is more to do even if nothing else changes."""
        rows = list(self._rows(replica))
        self._remember_first_states(row for _, row, _ in rows)
        self._rstp = {name: (running, False) for name, (running, _) in self._rstp.items()}
        self._rstp |= {row["name"]: (self._chassis.vswitchd, True) for _, row, _ in rows if row.get(RSTP)}
        to_revert: list[Change] = []
        to_report: list[Change] = []
        for table, row, interface in rows:
            first = self._first[row.uuid]
            if first is None or first is row:
                continue
            changed = [change for change in changes(table, first, row) if not self._is_declared(change)]
            if is_generated(self._first.get(interface) or {}):
                to_revert += changed
            else:
                to_report += changed
        if repair_pause.is_active:
            self._reported = to_report + to_revert
        else:
            self._reported = to_report
            for change in to_revert:
                await run("ovs-vsctl", f"--db={self._layout.ovs_socket}", "--no-wait", *change.undo[1:])
                _log.warning(SWITCH_REPAIRED, extra={"what": change.text})
        return all(self._first.values()) and not to_revert

    def _remember_first_states(self, rows: Iterable[Row]) -> None:
        """Take a row's state at the second poll that sees it, because its creator may write it in several steps."""
        first_states: dict[str, Row | None] = {}
        for row in rows:
            if row.uuid in self._first:
                first_states[row.uuid] = self._first[row.uuid] or row
            else:
                first_states[row.uuid] = None
        self._first = first_states

    def _is_declared(self, change: Change) -> bool:
        return change.column == "mtu" and self._chassis.ports.attached_mtu(change.row) == change.now

    def _rows(self, replica: Replica) -> Iterator[tuple[str, Row, str]]:
        """Yield each row with its table, and with the UUID of its interface if it has one."""
        ports, interfaces = replica.table("Port"), replica.table("Interface")
        yield from (("Open_vSwitch", row, "") for row in replica.table("Open_vSwitch").values())
        for bridge in replica.table("Bridge").values():
            if bridge["name"] in self._chassis.bridges:
                yield "Bridge", bridge, ""
                for port in map(ports.__getitem__, bridge["ports"]):
                    yield "Port", port, min(port["interfaces"])
                    yield from (("Interface", interfaces[uuid], uuid) for uuid in port["interfaces"])
