"""Host installations, the records of removed ones, and what a central host answers about one.

An installation is what one `init` or `join` puts on a machine. Host names and addresses are reused and disks are
copied, so only the installation's UUID says whether a machine is the host that the cluster means.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum

from ovenbird.model.records.marks import REMOVED_MARK
from ovenbird.model.untrusted_json import as_timestamp, read_object


@dataclass(frozen=True, slots=True, kw_only=True)
class Installation:
    """An installation, as its certificate describes it."""

    host: str
    id: str = ""
    """The join ID, which is the UUID in hexadecimal. "" until a certificate of an older version has been renewed."""
    begins_s: int = 0
    """Start of validity, in Unix seconds, of its first certificate. It orders the installations with one name."""
    address: str = ""
    key: str = ""
    """SHA-256 of its current public key."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Removal:
    """The record that an installation was removed, or replaced by a later join with the same name."""

    cluster_uuid: str = ""
    host: str
    id: str = ""
    address: str = ""
    was_central: bool = False
    removed_s: int
    last_begins_s: int
    """Start of validity of a certificate issued at the time of the removal."""
    signatures: tuple[str, ...] = ()
    """Of `statement`, by the CAs of that time, which the host can still verify after it has missed a CA rotation."""

    @property
    def statement(self) -> bytes:
        """What the CAs sign."""
        words = ("ovenbird: removed installation", self.cluster_uuid, self.host, self.id, str(self.last_begins_s))
        return "\n".join(words).encode(errors="replace")

    def covers(self, installation: Installation) -> bool:
        """Whether this is the installation that was removed. Time decides only for one without an ID."""
        if installation.host != self.host:
            return False
        return installation.id == self.id if installation.id else installation.begins_s <= self.last_begins_s


class Standing(Enum):
    """The relation of an installation to its cluster. Of conflicting answers, the one listed first applies."""

    REMOVED = "removed"
    """The cluster has a record of its removal, or of a later join with its name."""
    DUPLICATE = "duplicate"
    """It is a member, but another machine is running it too."""
    MEMBER = "member"
    UNDECLARED = "undeclared"
    """No host has its name. That alone proves nothing: the central host may have old data."""
    OTHER_CA = "other_ca"
    """The central hosts have certificates from a CA that the installation does not trust. Never sent."""
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True, kw_only=True)
class Answer:
    """What a central host says about an installation."""

    standing: Standing = Standing.UNKNOWN
    cluster_uuid: str = ""
    removal: Removal | None = None
    members: tuple[str, ...] | None = None
    """The server ID prefixes of all Raft members, such as "nb:1f2e", or None if they are unknown."""


REMOVAL_GRACE_S = 10.0
"""Time that a host has to learn of its removal and delete its rows from the databases."""
RETENTION_S = 366 * 86400
"""The longest lifetime of a certificate."""


def removal_time_s(marks: Mapping[str, str], address: str) -> float | None:
    """Return when a host with this address was last removed, or None."""
    return _removed(marks).get(address)


def with_removed(marks: Mapping[str, str], address: str, now_s: float) -> str:
    """Return the record with an address added and with expired entries removed."""
    there = {one: removed_s for one, removed_s in _removed(marks).items() if now_s - removed_s < RETENTION_S}
    return json.dumps({**there, address: int(now_s)})


def _removed(marks: Mapping[str, str]) -> dict[str, float]:
    times = {
        address: as_timestamp(removed_s) for address, removed_s in read_object(marks.get(REMOVED_MARK, "")).items()
    }
    return {address: removed_s for address, removed_s in times.items() if removed_s is not None}
