"""Keeps the settings of a host that is being replaced, for a successor that joins after the host has been removed.

They can contain BGP passwords. So they are not in the operation's record, which the API shows to every user.
"""

from __future__ import annotations

from ovenbird.controller.store.marks import drop_mark, put_mark
from ovenbird.controller.store.state import DeclaredState
from ovenbird.controller.store.writer import Proposal
from ovenbird.model.objects.kinds import Host
from ovenbird.model.records.marks import REPLACED_MARK


def settings_of(state: DeclaredState, name: str) -> Host | None:
    """Return a host's saved settings, or None if there are none that this version can read."""
    try:
        return Host.model_validate_json(state.marks.get(REPLACED_MARK + name, ""))
    except ValueError:
        return None


def save(state: DeclaredState, name: str, settings: Host) -> Proposal[None]:
    """Propose to save a host's settings."""
    text = settings.model_dump_json(exclude_defaults=True)
    return put_mark(state, REPLACED_MARK + name, text, f"saved the settings of {name} for its successor")


def forget(state: DeclaredState, name: str) -> Proposal[None]:
    """Propose to delete a host's saved settings."""
    return drop_mark(state, REPLACED_MARK + name, f"deleted the saved settings of {name}")
