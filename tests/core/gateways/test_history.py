"""The gateway history keeps the cause of each move across lost connections and controller changes."""

import asyncio
from types import SimpleNamespace
from typing import Any, cast

import pytest

from ovenbird.controller.gateways.history import FIRST, GatewayHistory
from ovenbird.controller.store.records import GatewayChangeRecord
from ovenbird.plan.gateways.health.partition import PairFault
from ovenbird.plan.gateways.values import Cause

Recorded = tuple[str, str, str]
"""From, to, cause."""


class Cluster:
    """A stand-in for the history's collaborators: one router, its active gateway and its planned moves."""

    def __init__(self, *changes: GatewayChangeRecord) -> None:
        self.active = "g1"
        self.planned: dict[str, Cause] = {}
        self.has_taken_over = True
        self.first = "g1"
        self.fault: PairFault | None = None
        self.recorded: list[Recorded] = []
        self.leadership = SimpleNamespace(is_leader=True, epoch=1, on_change=lambda _wake: None)
        known = {(change.at_ms, change.router): change for change in changes}
        self.store = SimpleNamespace(synced=True, state=SimpleNamespace(gateway_changes=known))
        foreign = SimpleNamespace(is_known=True, tracked=lambda: None)
        view = SimpleNamespace(active_gateways=lambda: {"r1": self.active}, foreign=foreign)
        parts: list[Any] = [self.store, self.leadership, view, self, self]
        self.history = GatewayHistory(*parts, events=cast("Any", None), wall_clock=lambda: 1000.0)

    def moved_to(self, _router: str, gateway: str) -> Cause | None:
        return self.planned.pop(gateway, None)

    def first_gateway(self, _router: str) -> str:
        return self.first if self.has_taken_over else ""

    def between(self, _one: str, _other: str) -> PairFault | None:
        return self.fault

    def note(self, change: GatewayChangeRecord) -> None:
        self.recorded.append((change.before, change.after, change.cause))

    def moves(self, gateway: str, cause: Cause) -> None:
        """Move the router as the active controller would."""
        self.first = self.active = gateway
        self.planned[gateway] = cause


def change(before: str, after: str) -> GatewayChangeRecord:
    return GatewayChangeRecord(at_ms=1, router="r1", before=before, after=after, cause=FIRST)


def test_change_is_recorded_once_with_its_cause_despite_a_lost_connection() -> None:
    cluster = Cluster(change("", "g1"))
    cluster.history.observe()
    cluster.moves("g2", Cause.UNFIT)
    cluster.history.observe()
    cluster.store.synced = False
    cluster.history.observe()
    cluster.store.synced = True
    cluster.history.observe()
    assert cluster.recorded == [("g1", "g2", "unfit")]


def test_change_during_a_lost_connection_is_recorded_afterwards() -> None:
    cluster = Cluster(change("", "g1"))
    cluster.history.observe()
    cluster.store.synced = False
    cluster.moves("g2", Cause.DRAIN)
    cluster.history.observe()
    assert not cluster.recorded
    cluster.store.synced = True
    cluster.history.observe()
    assert cluster.recorded == [("g1", "g2", "drain")]


def test_new_controller_records_nothing_before_it_knows_the_order() -> None:
    cluster = Cluster(change("", "g1"))
    cluster.active = cluster.first = "g2"
    cluster.has_taken_over = False
    cluster.history.observe()
    assert not cluster.recorded
    cluster.has_taken_over = True
    cluster.history.observe()
    assert cluster.recorded == [("g1", "g2", "preempted")], "g2 has the highest priority, so this is not a failover"


def test_next_controller_resumes_from_the_stored_history() -> None:
    cluster = Cluster(change("g2", "g1"))
    cluster.history.observe()
    cluster.moves("g2", Cause.MOVE)
    cluster.history.observe()
    cluster.leadership.epoch = 2
    cluster.store.state.gateway_changes[1000, "r1"] = change("g1", "g2")
    cluster.history.observe()
    assert cluster.recorded == [("g1", "g2", "move")]


@pytest.mark.parametrize(("claims", "causes"), [(["g2"], ["unpaired"]), (["g2", "g1"], ["failover", "preempted"])])
def test_gateway_that_takes_its_router_back_was_not_dead(claims: list[str], causes: list[str], monkeypatch) -> None:
    monkeypatch.setattr("ovenbird.controller.gateways.history.WRITE_DELAY_S", 0)
    cluster = Cluster(change("", "g1"))
    cluster.fault = PairFault.UNPAIRED
    for cluster.active in ("g1", *claims):
        cluster.history.observe()
    written = asyncio.run(cluster.history._with_causes(list(cluster.history._unwritten)))
    assert [one.cause for one in written] == causes
