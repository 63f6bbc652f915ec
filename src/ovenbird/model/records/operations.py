"""The stored record of a multi-step operation, such as an upgrade or the removal of a host.

All records are in one mark, so that one compare-and-swap checks for conflicts and starts an
operation. Every host can read that key: a record must never contain a secret.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum
from functools import lru_cache
from typing import Any

from ovenbird.model.lenient_json import from_json, to_json
from ovenbird.model.records.marks import OPERATIONS_MARK
from ovenbird.model.untrusted_json import read_object

MAX_FINISHED = 10
MAX_STEPS = 30


class Kind(Enum):
    """The command that started an operation."""

    UPGRADE = "upgrade"
    ROTATE_CA = "rotate-ca"
    ENCRYPT = "encrypt"
    CONVERT = "convert"
    RESTART = "restart"
    MOVE_LEADER = "move-leader"
    REMOVE_HOST = "remove-host"
    REPLACE_HOST = "replace-host"
    ENABLE_IPSEC = "enable-ipsec"
    DISABLE_IPSEC = "disable-ipsec"


class Activity(Enum):
    """What a command does to the cluster: a row and a column of the conflict table (`plan.operations.conflicts`)."""

    UPGRADE = "upgrade"
    ROTATE_CA = "rotate-ca"
    ENCRYPT = "encrypt"
    CONVERT = "convert"
    RESTART = "restart"
    MOVE_LEADER = "move-leader"
    CHANGE_CENTRALS = "change-centrals"
    """Adds, removes or replaces a running central host, or changes its address or the database settings."""
    CHANGE_OTHER_HOST = "change-other-host"
    """Adds or removes a running host that is not central."""
    REMOVE_DOWN_HOST = "remove-down-host"
    RESTORE = "restore"
    """Replaces the declared network objects with earlier ones."""
    SWITCH_IPSEC = "switch-ipsec"


class State(Enum):
    """Whether an operation has ended, and how."""

    RUNNING = "running"
    ABORTING = "aborting"
    DONE = "done"
    FAILED = "failed"
    ABORTED = "aborted"


_TITLES = {
    Kind.UPGRADE: "upgrade of {host}",
    Kind.ROTATE_CA: "CA rotation",
    Kind.ENCRYPT: "migration to TLS",
    Kind.CONVERT: "database conversion",
    Kind.RESTART: "database restart on {host}",
    Kind.MOVE_LEADER: "leadership transfer from {host}",
    Kind.REMOVE_HOST: "removal of {host}",
    Kind.REPLACE_HOST: "replacement of {host}",
    Kind.ENABLE_IPSEC: "change to encrypted tunnels",
    Kind.DISABLE_IPSEC: "change to plaintext tunnels",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Operation:
    """One operation. A request is an operation that has no ID yet."""

    kind: Kind
    activity: Activity
    host: str = ""
    """The host that it concerns; "" for the whole cluster."""
    arguments: Mapping[str, Any] = field(default_factory=dict)
    """A request with the same kind, host and arguments joins the running operation."""
    id: str = ""
    by: str = ""
    address: str = ""
    """The source address of a remote user."""
    executor: str = ""
    """The central host whose agent runs the steps."""
    state: State = State.RUNNING
    started_s: int = 0
    progressed_s: int = 0
    ended_s: int = 0
    steps: tuple[str, ...] = ()
    """The most recent completed steps."""
    waiting: str = ""
    """What the next step is waiting for."""
    needs_operator: bool = False
    """Whether it waits for something that only an operator can do, such as a reboot."""
    needs_backup: bool = False
    checkpoint: Mapping[str, Any] = field(default_factory=dict)
    """What the next step must know and cannot observe."""
    result: Mapping[str, Any] = field(default_factory=dict)
    error: Mapping[str, Any] = field(default_factory=dict)

    @property
    def is_open(self) -> bool:
        """Whether it has not ended yet."""
        return self.state in (State.RUNNING, State.ABORTING)

    @property
    def title(self) -> str:
        """A noun phrase for messages, such as "upgrade of h2"."""
        return _TITLES[self.kind].format(host=self.host)

    def is_same_request(self, other: Operation) -> bool:
        """Whether two operations were asked to do the same."""
        return (self.kind, self.host, self.arguments) == (other.kind, other.host, other.arguments)


def read_operations(marks: Mapping[str, str]) -> tuple[Operation, ...]:
    """Return the stored operations that this version can read, oldest first."""
    return _parse(marks.get(OPERATIONS_MARK, ""))


@lru_cache(maxsize=2)  # the runner reads them many times per change of the cluster
def _parse(text: str) -> tuple[Operation, ...]:
    found = (from_json(Operation, each) for each in read_object(text).values())
    return tuple(each for each in found if each is not None)


def with_operation(marks: Mapping[str, str], operation: Operation) -> str:
    """Return the value of `OPERATIONS_MARK` with one operation added or updated. Records of newer versions are kept."""
    stored = {**read_object(marks.get(OPERATIONS_MARK, "")), operation.id: to_json(operation)}
    finished = [each for each in read_operations(marks) if not each.is_open and each.id != operation.id]
    excess = len(finished) + (not operation.is_open) - MAX_FINISHED
    dropped = {each.id for each in finished[: max(0, excess)]}
    return json.dumps({key: value for key, value in stored.items() if key not in dropped}, separators=(",", ":"))
