"""Drills with many routers or busy gateways. Data only; see `drill.catalogue.all`."""

from functools import partial

from ovenbird_lab.drill.catalogue.script import (
    LOW_WRITE_RATE,
    PEER_LOST,
    Count,
    Detector,
    Drill,
    Heal,
    Hold,
    Inject,
    Needs,
    Return,
    once,
)
from ovenbird_lab.drill.judge.expect import Effect, Expect
from ovenbird_lab.drill.judge.invariants import ALWAYS

FAILOVER_MS = 2500.0
"""Five hosts recompute the flows of 100 routers at the same time, which takes 0.1 s of CPU time each.

On two shared CPUs this took 0.6 to 1.2 s (`drill.watch.flow_recompute` reports both times). The goal of 300 ms on
dedicated hosts is listed with the other gateway goals in `ovenbird_lab.drill.benchmarks.goals`.
"""
AT_ONCE_MS = 1500.0
"""One gateway and one compute host recompute flows. With one CPU for each, this took 300 to 443 ms."""
RETURN_MS = 2000.0
"""A returning gateway must not take over routers from healthy gateways.

Without protection it did so for 2.3 s or more, because its BFD sessions come up one by one.
"""
TCP_MS = 4000.0
"""A TCP connection resumes with its next retransmission, and the retransmission timeout doubles on each attempt."""
PLANNED_MS = 250.0
"""Maximum outage of a planned move on a busy machine."""
BALANCED = (*ALWAYS, "gateways-level")
_gateways = partial(
    Drill, needs=Needs(centrals=3, gateways=2, computes=2), returns=Return.HEALTHY, writes_per_s=LOW_WRITE_RATE
)


def _stream_limits(limit_ms: float) -> dict[str, float]:
    """Return the outage limits of the streams that a failover of many routers affects."""
    tcp = dict.fromkeys(("snat-tcp", "from-outside-tcp"), TCP_MS)
    return tcp | dict.fromkeys(("snat*", "floating-ip*", "from-outside*", "router-*"), limit_ms)


def _expect(moved_ms: float) -> Expect:
    return Expect(
        streams=_stream_limits(moved_ms),
        return_outage_ms=RETURN_MS,
        effect=Effect.STREAMS,
        moves=True,
        invariants=BALANCED,
    )


_failover = partial(
    _gateways,
    steps=(Inject("power-off", "gateway-active"), Hold(6.0), Count(), Heal()),
    more_routers=100,
    has_baseline=True,
    spacing_ms=20.0,
    detector=Detector.BFD,
    announced=PEER_LOST,
)

MANY: tuple[Drill, ...] = (
    _gateways(
        name="gateway-rebalance",
        what="one of two gateways with 50 routers is drained, and the routers are then rebalanced over both",
        steps=(
            Inject("drain", "gateway-active"),
            Hold(4.0),
            Heal(),
            Hold(3.0),  # until all hosts know that it is no longer drained
            Inject("rebalance", "gateway-standby"),
            Hold(3.0),
            Count(),
        ),
        expect=Expect(others_ms=PLANNED_MS, return_outage_ms=PLANNED_MS, invariants=BALANCED),
        more_routers=50,
        spacing_ms=20.0,
    ),
    _failover(
        name="gateway-many-routers",
        what=(
            "one of four gateways with 100 routers in total loses power; its routers must fail over evenly to "
            "the others"
        ),
        expect=_expect(FAILOVER_MS),
        needs=Needs(centrals=1, gateways=4, computes=2),
    ),
    _failover(
        name="gateway-many-at-once",
        what="one of two gateways with 100 routers in total loses power; the other takes over 50 routers at once",
        expect=_expect(AT_ONCE_MS),
        needs=Needs(centrals=1, gateways=2, computes=1),
    ),
    _gateways(
        name="gateway-heal",
        what=(
            "the tunnels of one of four gateways with 36 routers in total are cut for 10 s; as they recover one "
            "by one, it must not take over routers from the healthy gateways"
        ),
        steps=once("partition", "gateway-active", hold_s=10, plane="data"),
        expect=Expect(
            streams=_stream_limits(FAILOVER_MS), return_outage_ms=PLANNED_MS, effect=Effect.STREAMS, moves=True
        ),
        more_routers=36,
        spacing_ms=20.0,
        needs=Needs(centrals=1, gateways=4, computes=2),
        detector=Detector.BFD,
        announced=PEER_LOST,
    ),
    _gateways(
        name="bfd-soak",
        what="every gateway is under CPU load for 20 s; BFD must not report a failure",
        steps=once("cpu-load", "gateways", hold_s=20, processes=2),
        expect=Expect(others_ms=PLANNED_MS, return_outage_ms=PLANNED_MS),
    ),
)
