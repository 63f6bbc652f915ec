"""Losses of acknowledged changes, which stay in marks until an operator acknowledges them."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field

from ovenbird.model.lenient_json import from_json, to_json
from ovenbird.model.problems import first_few
from ovenbird.model.records.marks import LOSS_MARK
from ovenbird.model.untrusted_json import read_object

CHANGES_LOST = "changes.lost"


@dataclass(frozen=True, slots=True, kw_only=True)
class Loss:
    """Changes that only one archived database file has."""

    id: str
    host: str
    """The host that has the archive."""
    database: str
    archive: str
    at_s: int
    """Unix time at which the loss was found."""
    summary: str

    @property
    def mark(self) -> str:
        """The key of its mark."""
        return LOSS_MARK + self.id

    @property
    def hint(self) -> str:
        """The next step."""
        return f"run `ovenbird db lost {self.id}` on {self.host}"

    @property
    def text(self) -> str:
        """The loss and the next step, for the event log."""
        return f"{self.summary}; {self.hint}"

    def to_text(self) -> str:
        """Return the value of its mark."""
        return json.dumps(to_json(self), sort_keys=True)


def read_losses(marks: Mapping[str, str]) -> list[Loss]:
    """Return the losses that have not been acknowledged, oldest first."""
    found = (from_json(Loss, read_object(text)) for key, text in marks.items() if key.startswith(LOSS_MARK))
    return sorted(filter(None, found), key=lambda loss: (loss.at_s, loss.id))


@dataclass(frozen=True, slots=True, kw_only=True)
class LostChanges:
    """What an archive has and its cluster lacks."""

    revisions: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Revision of the desired state -> the objects that it changed, as Kind/name."""
    manifest: str = ""
    """Those objects as they were after the last lost revision."""
    deleted: tuple[str, ...] = ()
    """Those of them that did not exist then."""
    requests: tuple[str, ...] = ()
    """Requests that create no revision, such as a drain, in the words of the event log."""
    rows: tuple[str, ...] = ()
    """NB rows that Ovenbird does not own."""
    is_partial: bool = False
    """Whether more may be lost than the archive shows."""
    is_unacknowledged: bool = False
    """Whether they were still waiting for the standby, so that their requests have failed or timed out."""

    @property
    def count(self) -> int:
        """The number of lost revisions, requests and rows that are known."""
        return len(self.revisions) + len(self.requests) + len(self.rows)

    def summary(self, database: str) -> str:
        """Describe the loss in one line."""
        if not self.count:
            return f"{database} may have lost acknowledged changes, which cannot be listed"
        objects = sorted({name for names in self.revisions.values() for name in names})
        count = f"{'at least ' if self.is_partial else ''}{self.count}"
        what = first_few([*objects, *self.requests, *self.rows])[:_MAX_NAMES_LENGTH]
        kind = "unacknowledged" if self.is_unacknowledged else "acknowledged"
        return f"{database} has lost {count} {kind} change{'' if self.count == 1 else 's'}: {what}"


_MAX_NAMES_LENGTH = 150
"""Leaves room for the next step in an event's text."""
