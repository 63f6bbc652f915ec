"""Labels for enumerated API values in tables. JSON and YAML output keeps the values themselves."""

from __future__ import annotations

_LABELS = {
    # The state of a database member.
    "lives": "up",
    "away": "down",
    "gone for good": "permanently lost",
    "is to leave": "to be removed",
    # The impact of a host's failure.
    "weaker": "degraded",
    "goes on": "continues",
}


def label(value: str) -> str:
    """Return the text for a member's state or a failure's impact."""
    return _LABELS.get(value, value)
