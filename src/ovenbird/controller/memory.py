"""Garbage collector settings for a process that holds replicas of whole databases.

Such a process creates millions of small, long-lived, acyclic objects. By default the collector scans the young
generation after every 700 allocations, which was measured at half the time of a large apply. Reference counting still
frees memory; only cycles are collected later. The settings are process-wide, so only entry points should apply them,
never the controller itself.
"""

from __future__ import annotations

import gc

YOUNG_OBJECTS = 500_000
YOUNG_ROUNDS = 5
MIDDLE_ROUNDS = 20


def expect_many_objects() -> None:
    """Make the garbage collector run less often."""
    gc.set_threshold(YOUNG_OBJECTS, YOUNG_ROUNDS, MIDDLE_ROUNDS)
