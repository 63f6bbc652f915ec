"""Divides many new ports among several transactions, so that a failover waits for only one of them (ADR 0069).

A port is written together with its membership in port groups. Changes to existing rows are never divided, so that no
mixture of old and new rules is in effect.
"""

from collections.abc import Callable
from dataclasses import replace

from ovenbird.controller.reconcile.worklist import Batch
from ovenbird.model.objects.kinds import Key

PART = 250
"""The number of new ports that NB takes in within about 0.1 s."""


class NewPorts:
    """The new ports that wait for their transaction."""

    def __init__(self) -> None:
        self._waiting: list[Key] = []

    def __bool__(self) -> bool:
        return bool(self._waiting)

    def limit(self, batch: Batch, is_new: Callable[[Key], bool], *, is_moving: bool) -> Batch:
        """Take many new ports out of a batch, or else add the next part to it. No part delays a move of routers."""
        new = {key for key in batch.declared if key.kind == "Port" and is_new(key)}
        if batch.suspects and self._waiting:  # their missing rows are no drift
            batch = replace(batch, suspects=batch.suspects.difference(self._waiting))
        if len(new) > PART:
            self._waiting = sorted(new.union(self._waiting), reverse=True)
            return batch.without(new)  # the rest has their networks and security groups
        if is_moving or not self._waiting:
            return batch
        part, self._waiting = self._waiting[-PART:], self._waiting[:-PART]
        return replace(batch, declared=batch.declared.union(part))
