"""Selects what a restore takes from a backup's NB_Global: the settings of operators and of other systems. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from ovenbird.plan.adoption.inventory import DIGEST_KEY
from ovenbird.plan.raft.election_timer import NORTHD_PROBE, has_foreign_northd_probe
from ovenbird.plan.transfer.nb_import import Content, Row, pairs

GLOBAL = "NB_Global"
RESTORING_KEY = "ovenbird-restoring"
"""external_ids key while a new NB has only a part of the rows: the UUID of the backup's NB_Global."""
MAC_PREFIX = "mac_prefix"
_MAC_OPTIONS = frozenset({MAC_PREFIX, "svc_monitor_mac"})
"""A new ovn-northd chooses these at random, and would then give every dynamic port another MAC address."""
_LOCAL_OPTIONS = frozenset({"bfd-min-rx", "bfd-min-tx", "bfd-mult", "max_tunid", "northd_internal_version"})
"""These describe the running cluster. The controller and ovn-northd write them."""


@dataclass(frozen=True, slots=True)
class Settings:
    """The operations on NB_Global, and the names of what they write."""

    operations: tuple[Mapping[str, Any], ...]
    names: tuple[str, ...]


def global_options(content: Content) -> dict[str, str]:
    """Return `NB_Global.options`."""
    return pairs(_global_row(content), "options")


def restored_settings(backup: Content, ours: Content, *, replaces: bool, has_macs: bool) -> Settings:
    """Return the settings that are missing, and with `replaces` those that differ too.

    `has_macs` means that existing ports may depend on this NB's own MAC prefix.
    """
    old, now = _global_row(backup), _global_row(ours)
    kept = _LOCAL_OPTIONS | (_MAC_OPTIONS if has_macs else frozenset())
    if not has_foreign_northd_probe(pairs(old, "options")):
        kept |= {NORTHD_PROBE}
    columns = {name: old[name] for name in ("name", "ipsec") if _is_written(name, old, now, replaces)}
    names, mutations = list(columns), list[Any]()
    for column in ("options", "external_ids"):
        before, present = pairs(old, column), pairs(now, column)
        keys = [key for key in before if _is_written(key, before, present, replaces) and key not in kept]
        if keys := [key for key in keys if key == DIGEST_KEY or not key.startswith("ovenbird-")]:
            names += [f"{column}:{key}" for key in keys]
            mutations.append([column, "delete", ["set", keys]])
            mutations.append([column, "insert", ["map", [[key, before[key]] for key in keys]]])
    operations: list[Mapping[str, Any]] = []
    if names and not ours.rows.get(GLOBAL):
        operations.append({"op": "insert", "table": GLOBAL, "row": {}})
    if columns:
        operations.append({"op": "update", "table": GLOBAL, "where": [], "row": columns})
    if mutations:
        operations.append({"op": "mutate", "table": GLOBAL, "where": [], "mutations": mutations})
    return Settings(tuple(operations), tuple(names))


def is_unfinished(backup: Content, ours: Content) -> bool:
    """Whether a restore of this NB's backup into a new NB was interrupted between its transactions."""
    return pairs(_global_row(ours), "external_ids").get(RESTORING_KEY) == _identity(backup)


def marking(backup: Content) -> tuple[list[Mapping[str, Any]], list[Mapping[str, Any]]]:
    """Return the operations that set `RESTORING_KEY`, and those that remove it."""
    row = {"op": "mutate", "table": GLOBAL, "where": []}
    remove = {**row, "mutations": [["external_ids", "delete", ["set", [RESTORING_KEY]]]]}
    insert = {**row, "mutations": [["external_ids", "insert", ["map", [[RESTORING_KEY, _identity(backup)]]]]]}
    return [remove, insert], [remove]


def _identity(content: Content) -> str:
    return next(iter(content.rows.get(GLOBAL, ())), "")


def _global_row(content: Content) -> Row:
    return next(iter(content.rows.get(GLOBAL, {}).values()), {})


def _is_written(key: str, old: Mapping[str, Any], now: Mapping[str, Any], replaces: bool) -> bool:
    return key in old and (key not in now or (replaces and now[key] != old[key]))
