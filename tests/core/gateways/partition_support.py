"""What `test_partition.py` shares with other tests."""

from collections.abc import Iterable

from ovenbird.plan.gateways.health.partition import (
    Host,
    PartitionState,
    evaluate,
)
from ovenbird.plan.gateways.hysteresis import HoldDown

HOLD_DOWN = HoldDown(first_s=8.0, longest_s=12.0)
G12 = frozenset(("g1", "g2"))


def host(name: str, *, heartbeat_age_s: float = 1.0, confirms: bool = True, matters: bool = True, **bfd: bool) -> Host:
    is_gateway = name.startswith("g")
    return Host(
        name=name, is_gateway=is_gateway, heartbeat_age_s=heartbeat_age_s, confirms=confirms, bfd=bfd, matters=matters
    )


def run(watch: PartitionState, hosts: Iterable[Host], *moments_s: float) -> PartitionState:
    there = tuple(hosts)
    for now_s in moments_s:
        watch = evaluate(there, watch, now_s, HOLD_DOWN)
    return watch


CONNECTED = (host("g1", g2=True, n1=True), host("g2", g1=True, n1=True), host("n1", g1=True, g2=True))
CUT = (host("g1", g2=False, n1=True), host("g2", g1=False, n1=True), host("n1", g1=True, g2=True))
