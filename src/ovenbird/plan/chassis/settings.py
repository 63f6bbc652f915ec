"""Judges changes to the Open vSwitch settings that Ovenbird does not write itself. Pure.

Nobody configures a tunnel or a patch port by hand, so a change to one is reverted. Any other may be an operator's or a
hypervisor's, so it is reported. A setting counts as changed if it differs from when the row was new, or the agent
started.
"""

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
    r"|Bridge\.flood_vlans|Port\.qos"
)
"""What the agent or ovn-controller writes."""
_RECONCILED_BY_TYPE = {"geneve": ("options", "bfd", "type"), "internal": ("mtu_request",)}


def watched_columns(schema: Mapping[str, Any]) -> dict[str, list[str]]:
    """Return the columns with settings, from the RFC 7047 schema."""
    watched = {}
    for table in TABLES:
        columns = schema["tables"][table]["columns"]
        watched[table] = [name for name, column in columns.items() if _is_setting(name, column)]
    return watched


def _is_setting(name: str, column: Mapping[str, Any]) -> bool:
    if name in _LINK:  # they are status columns, but show what `ip link set` has done
        return True
    return not (column.get("ephemeral") or _STATUS.fullmatch(name) or name == "external_ids")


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
            setting = ("mtu", str(self.before)) if self.column == "mtu" else ("up",)
            return ("ip", "link", "set", self.row, *setting)
        if self.key and self.before is None:
            return ("ovs-vsctl", "remove", self.table, self.row, self.column, self.key)
        return ("ovs-vsctl", "set", self.table, self.row, f"{self.setting}={_value(self.before)}")

    @property
    def command(self) -> str:
        """The `undo` for an operator's shell."""
        return shlex.join(self.undo) + (f" && {RESTART_SWITCH}" if self.column == RSTP else "")


def _value(value: Any) -> str:
    """Return a value in the syntax of ovs-vsctl."""
    if value is None:
        return "[]"
    if isinstance(value, frozenset):
        return f"[{','.join(sorted(map(_value, value)))}]"
    if isinstance(value, str) and re.fullmatch(r"[\w.-]+", value):
        return value
    return json.dumps(value)


def changes(table: str, before: Mapping[str, Any], now: Mapping[str, Any]) -> Iterator[Change]:
    """Yield the settings that differ between two states of a row."""
    reconciled_columns = _RECONCILED_BY_TYPE.get(before.get("type", ""), ())
    for column, new_value in now.items():
        old_value = before.get(column, new_value)
        if old_value == new_value or column in reconciled_columns:
            continue
        if column in _LINK and not _harms_link(now["type"], old_value, new_value):
            continue
        is_map = isinstance(new_value, Mapping)
        old_by_key = old_value if is_map else {"": old_value}
        new_by_key = new_value if is_map else {"": new_value}
        for key in sorted({*old_by_key, *new_by_key}):
            change = Change(table, now.get("name", "."), column, str(key), old_by_key.get(key), new_by_key.get(key))
            if change.before != change.now and not _RECONCILED.fullmatch(f"{table}.{change.setting}"):
                yield change


def _harms_link(interface_type: str, old_value: Any, new_value: Any) -> bool:
    """Return whether a Linux interface was set down, or got a smaller MTU. A missing device has no value."""
    if interface_type not in ("", "system") or not (old_value and new_value):
        return False
    return bool(new_value < old_value)  # "down" sorts before "up"


def is_generated(interface: Mapping[str, Any]) -> bool:
    """Return whether an interface is a tunnel or a patch port that OVN or Ovenbird has created.

    The name must match too, or an operator's changes to a patch port of their own would be reverted.
    """
    return interface.get("type") in ("patch", "geneve") and bool(re.match(r"patch-.*-to-|ovn", interface["name"]))
