"""What all hosts are told to do, or to look up, once: a mark in the row `Cluster`, and how it is written.

It is there while somebody waits for the answers, which hosts give in their facts, and is gone afterwards.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import TypeVar

from ovenbird.model.lenient_json import from_json, to_json
from ovenbird.model.untrusted_json import read_object

O = TypeVar("O", bound="HostRequest")  # noqa: E741 - an order


@dataclass(frozen=True, slots=True, kw_only=True)
class HostRequest:
    """What every order has."""

    id: str
    until_s: int
    """Unix seconds; later nobody waits for it."""

    def to_text(self) -> str:
        """Return it as the mark has it."""
        return json.dumps(to_json(self), separators=(",", ":"))


def read_request(kind: type[O], text: str) -> O | None:
    """Return the order in a mark; None for what is none."""
    return from_json(kind, read_object(text))
