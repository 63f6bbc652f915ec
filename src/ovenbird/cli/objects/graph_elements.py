"""The nodes and edges of `ovenbird graph`."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Node:
    """A box."""

    id: str
    """Kind/name."""
    kind: str
    lines: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Edge:
    """A line between two boxes."""

    source: str
    target: str
    label: str = ""
