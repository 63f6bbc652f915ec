"""What becomes of the settings in Ovenbird's NB rows that it does not write itself. Pure.

The schema decides, so that a column of a future OVN is covered too. A plain column is reset to its default. Options and
references to other rows may be an operator's, so they are kept, and named in the status.
"""

import shlex
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import islice

from ovenbird.plan.northbound.diff import IDS, MAC_BINDING_AGING, OWNED_KEYS, is_default
from ovenbird.plan.northbound.view import CHILD_SETS, LISTS, MEMBER_SETS, TABLES, WATCHED_COLUMNS, ActualRow, NbIndex

MAX_NAMED = 10
OF_NORTHD = frozenset({"up", "dynamic_addresses", "ipv6_prefix", "status"})
_ACL_LOGGING = frozenset({"log", "name", "severity", "meter", "label", "sample_new", "sample_est"})
"""An operator may log any rule by hand, which does not affect traffic."""


def is_logging(table: str, column: str) -> bool:
    """Return whether a column only logs or samples packets."""
    return table == "ACL" and column in _ACL_LOGGING


@dataclass(frozen=True, slots=True, kw_only=True)
class KeptSetting:
    """A setting in one of Ovenbird's rows that Ovenbird has not written."""

    owner: str
    """Kind/name of the declared object."""
    text: str
    command: str
    """The shell command that removes it."""


def owned_rows(index: NbIndex) -> list[ActualRow]:
    """Return Ovenbird's rows. Within a table, the latest changes come first."""
    return [row for table in TABLES for row in reversed(list(index.rows(table).values())) if row.owner]


def has_kept_setting(row: ActualRow, index: NbIndex) -> bool:
    """Return whether one of Ovenbird's rows has a setting of someone else."""
    return any(_foreign(row, index))


def kept_settings(rows: Iterable[ActualRow], index: NbIndex) -> tuple[list[KeptSetting], int]:
    """Return the first kept settings in some of Ovenbird's rows, and the number of others."""
    found = ((row, column, item) for row in rows for column, item in _foreign(row, index))
    named = [_kept(*each) for each in islice(found, MAX_NAMED)]
    return named, sum(1 for _ in found)


def _foreign(row: ActualRow, index: NbIndex) -> Iterator[tuple[str, str]]:
    """Yield the column and the key or UUID of each foreign setting."""
    table = row.table
    plain, sets = index.defaults[table], _SETS[table]
    for column, value in row.columns.items():
        # Other systems plug their own ports into declared networks.
        if not value or column in plain or column in (IDS, "ports") or is_logging(table, column):
            continue
        if (owned := OWNED_KEYS.get((table, column))) is not None:
            keys = sorted(value.keys() - owned - {MAC_BINDING_AGING})
            yield from ((column, key) for key in keys if not is_default((table, column), key, value[key]))
        elif column in sets:
            others = (index.row(sets[column], uuid) for uuid in sorted(value))
            yield from ((column, other.uuid) for other in others if other and not other.owner)
        elif column not in WATCHED_COLUMNS[table] or column == "gateway_chassis":
            yield from ((column, item) for item in ([value] if isinstance(value, str) else sorted(value)))


_SETS = {table: CHILD_SETS.get(table, {}) | MEMBER_SETS.get(table, {}) | LISTS.get(table, {}) for table in TABLES}


def _kept(row: ActualRow, column: str, item: str) -> KeptSetting:
    value = row.columns[column]
    what = f"{column}:{item}={value[item]}" if isinstance(value, Mapping) else f"{item} in {column}"
    command = shlex.join(["ovenbird", "db", "exec", "ovn-nbctl", "remove", row.table, row.uuid, column, item])
    return KeptSetting(owner=str(row.owner), text=f"{row.table} {what}", command=command)
