"""Judges changes to the Open vSwitch settings that Ovenbird does not write itself. Pure.

Nobody configures a tunnel or a patch port by hand, so a change to one is reverted. Any other may be an operator's or a
hypervisor's, so it is named. A setting counts as changed if it differs from when the row was new, or the agent started.
"""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

TABLES = ("Open_vSwitch", "Bridge", "Port", "Interface")
_STATUS = re.compile(
    r".*_(version|types|cfg|status|initialized)|system_type|ofport|error|bond_active_slave|cfm_flap_count|datapaths"
)
"""The persistent columns that ovs-vswitchd and ovs-ctl write."""
RSTP, RESTART_SWITCH = "rstp_enable", "systemctl restart ovenbird-ovs-vswitchd"
"""Open vSwitch 3.1 keeps ports blocked after RSTP is switched off, until it restarts."""
_LINK = ("admin_state", "mtu")
_RECONCILED = re.compile(
    r"Open_vSwitch\.(bridges|ssl|manager_options|other_config:(flow-restore-wait|vlan-limit|bundle-idle-timeout|ovn-.*))"
    r"|Bridge\.(ports|datapath_type|fail_mode|protocols|mirrors|flow_tables.*|other_config:(hwaddr|disable-in-band))"
    r"|Port\.qos"
)
"""What the agent or ovn-controller writes."""
_RECONCILED_BY_TYPE = {"geneve": ("options", "bfd", "type"), "internal": ("mtu_request",)}


def watched_columns(schema: Mapping[str, Any]) -> dict[str, list[str]]:
    """Return the columns with settings, from the RFC 7047 schema."""
    return {
        table: [
            name
            for name, column in schema["tables"][table]["columns"].items()
            if name in _LINK or not (column.get("ephemeral") or _STATUS.fullmatch(name) or name == "external_ids")
        ]
        for table in TABLES
    }


@dataclass(frozen=True, slots=True)
class Change:
    """One changed column, or key of a map."""

    table: str
    row: str
    column: str
    key: str
    before: Any
    now: Any

    @property
    def setting(self) -> str:
        """Its name for ovs-vsctl."""
        return f"{self.column}:{self.key}" if self.key else self.column

    @property
    def text(self) -> str:
        """A description for the operator."""
        where = self.table if self.row == "." else f"{self.table} {self.row}"
        return f"{self.setting} of {where} was changed to {_value(self.now)[:80]}"

    @property
    def undo(self) -> tuple[str, ...]:
        """The command that reverts it."""
        if self.column in _LINK:
            return ("ip", "link", "set", self.row, *(("mtu", str(self.before)) if self.column == "mtu" else ("up",)))
        if self.key and self.before is None:
            return ("ovs-vsctl", "remove", self.table, self.row, self.column, self.key)
        return ("ovs-vsctl", "set", self.table, self.row, f"{self.setting}={_value(self.before)}")

    @property
    def command(self) -> str:
        """The `undo` for an operator's shell."""
        return shlex.join(self.undo) + (f" && {RESTART_SWITCH}" if self.column == RSTP else "")


def _value(value: Any) -> str:
    if value is None or isinstance(value, frozenset):
        return f"[{','.join(sorted(map(_value, value or ())))}]"
    return value if isinstance(value, str) and re.fullmatch(r"[\w.-]+", value) else json.dumps(value)


def changes(table: str, before: Mapping[str, Any], now: Mapping[str, Any]) -> Iterator[Change]:
    """Yield the settings that differ between two states of a row."""
    for column, value in now.items():
        old = before.get(column, value)
        if old == value or column in _RECONCILED_BY_TYPE.get(before.get("type", ""), ()):
            continue
        if column in _LINK and not (old and value and value < old and now["type"] in ("", "system")):
            continue  # only "down" and a smaller MTU harm
        was, has = (old, value) if isinstance(value, Mapping) else ({"": old}, {"": value})
        for key in sorted({*was, *has}):
            change = Change(table, now.get("name", "."), column, str(key), was.get(key), has.get(key))
            if change.before != change.now and not _RECONCILED.fullmatch(f"{table}.{change.setting}"):
                yield change


def is_generated(interface: Mapping[str, Any]) -> bool:
    """Return whether an interface is a tunnel or a patch port that OVN or Ovenbird has created."""
    return interface.get("type") in ("patch", "geneve") and bool(re.match(r"patch-.*-to-|ovn", interface["name"]))
