"""Compares the rows that objects should have with those in NB. It reads only replicas, and writes nothing."""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from ovenbird.controller.ovn.nb_watch import NbWatch
from ovenbird.controller.reconcile.worklist import Batch
from ovenbird.controller.store.store import Store
from ovenbird.model.objects.kinds import Key
from ovenbird.ovsdb import NotConnected
from ovenbird.plan.northbound.bfd_watch import BFD_WATCH
from ovenbird.plan.northbound.compile import CompileContext, compile_object
from ovenbird.plan.northbound.diff import diff
from ovenbird.plan.northbound.earlier_orders import EARLIER_ORDERS
from ovenbird.plan.objects.dns_names import shared_name_count
from ovenbird.plan.objects.rows import Plan


class Plans(NamedTuple):
    """The changes that a batch needs."""

    whole: Plan
    repairs: Plan
    """The part that is drift."""
    repaired: Sequence[Key]


@dataclass(frozen=True, slots=True)
class Planner:
    """Plans from the current state of the replicas."""

    store: Store
    nb: NbWatch
    context: Callable[[], CompileContext]
    on_progress: Callable[[], None]

    def plan(self, owners: Collection[Key]) -> Plan:
        """Return the steps that give these objects their rows."""
        self.on_progress()
        context, inventory = self.context(), self.store.inventory
        desired = {key: compile_object(key, inventory, context) for key in owners}
        return diff(owners, desired, self.nb.index)

    def plan_to_write(self, owners: Collection[Key]) -> Plan:
        """Return `plan`, or raise NotConnected if a replica has lost sync. Unknown objects would seem to be deleted."""
        if not (self.store.synced and self.nb.synced):
            raise NotConnected("the replica of the desired state or of NB is not in sync")
        return self.plan(owners)

    def plans(self, batch: Batch) -> Plans:
        """Return the plan of a batch, and which of it is drift."""
        whole = self.plan_to_write(batch.owners)
        repairs = self.plan(batch.suspects) if whole and batch.suspects else Plan()
        return Plans(whole, repairs, [key for key in sorted(batch.suspects) if self.plan((key,))] if repairs else [])

    def size(self, batch: Batch) -> int:
        """Return the number of objects that are read to plan a batch."""
        networks = (key for key in batch.owners if key.kind == "Network")
        return len(batch.owners) + sum(shared_name_count(key, self.store.inventory) for key in networks)

    def is_established(self, key: Key) -> bool:
        """Return whether an object is both declared and in NB."""
        return self.store.inventory.get(key) is not None and any(self.nb.index.rows_of(key))

    def is_new(self, key: Key) -> bool:
        """Return whether an object is declared, but not in NB yet."""
        return self.store.inventory.get(key) is not None and not any(self.nb.index.rows_of(key))

    def everything(self) -> set[Key]:
        """Return all objects that are declared or have rows in NB."""
        declared = (each.key for each in self.store.inventory)
        return {BFD_WATCH, EARLIER_ORDERS, *declared, *self.nb.index.owners()}
