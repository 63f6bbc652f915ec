"""The state of a host upgrade in a mark, in a format that central hosts of every version read."""

import json
from collections.abc import Mapping
from dataclasses import dataclass

from ovenbird.model.lenient_json import from_json, to_json
from ovenbird.model.records.marks import UPGRADE_MARK
from ovenbird.model.untrusted_json import read_object


@dataclass(frozen=True, slots=True, kw_only=True)
class Upgrading:
    """The upgrade of one host. Only one host is upgraded at a time."""

    host: str
    boot_id: str
    """The boot ID (random(4)) when the upgrade began. A different ID means that the new daemons are running."""
    since_s: int
    """Unix time in seconds."""
    was_drained: bool = False
    """Whether the host was already drained before the upgrade, in which case it stays drained."""
    ended_s: int = 0
    """When the host returned to service; 0 until then."""
    operation: str = ""
    """The ID of its operation; "" if an older version started it."""

    def to_text(self) -> str:
        """Serialize the record for its mark."""
        return json.dumps(to_json(self))


def read_upgrading(marks: Mapping[str, str] | None) -> Upgrading | None:
    """Return the record of the current or most recent host upgrade."""
    return from_json(Upgrading, read_object((marks or {}).get(UPGRADE_MARK, "")))
