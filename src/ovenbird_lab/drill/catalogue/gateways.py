"""Drills for gateways. Data only; see `ovenbird_lab.drill.catalogue.all`."""

from dataclasses import replace
from functools import partial

from ovenbird_lab.drill.catalogue.script import (
    CONTROLLER,
    LOW_WRITE_RATE,
    PEER_LOST,
    VSWITCHD,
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
from ovenbird_lab.drill.load.sessions import BREAKING, UNAFFECTED

PAIR = Needs(centrals=1, gateways=2, computes=2)
FAILOVER_MS = 1500.0
TCP_MS = 4000.0
"""A TCP connection resumes with its next retransmission, and the retransmission timeout doubles on each attempt."""
NORTH_SOUTH = {
    "snat-tcp": TCP_MS,
    "from-outside-tcp": TCP_MS,
    "snat*": FAILOVER_MS,
    "floating-ip*": FAILOVER_MS,
    "from-outside*": FAILOVER_MS,
}
UNHEALTHY_MS = 3000.0
"""Time to detect an unhealthy gateway whose BFD sessions are still up, and to move its routers."""
UNHEALTHY = {**NORTH_SOUTH, "snat*": UNHEALTHY_MS, "floating-ip*": UNHEALTHY_MS, "from-outside*": UNHEALTHY_MS}
FLAPPING = {
    "snat-tcp": 6000.0,
    "from-outside-tcp": 6000.0,
    "snat*": 3000.0,
    "floating-ip*": 3000.0,
    "from-outside*": 3000.0,
}
"""A gateway that is isolated from all other hosts still attracts traffic while its uplink works.

This happens each second that the link is down, until another gateway responds, and again when the link comes up.
"""
PLANNED_MS = 250.0
"""Maximum outage of a planned move: two gateways update their flows one after the other, on a busy machine."""
RESCHEDULED_MS = 3000.0
"""Time until a majority sees a gateway as dead and the controller has moved its gateway routers."""
UNAFFECTED_MS = 250.0
"""Maximum outage of a flow through another gateway, on a machine that is busy handling the fault."""
PARTITIONED_MS = 1500.0
"""Time until one of two gateways that cannot reach each other stops answering for the router."""
SELF_FENCED_MS = 4000.0
"""Time until a fully isolated gateway stops answering: SB must be unreachable for 2 s, plus 1 s."""
IDLE_MS = 12_000.0
"""Time until the controller replaces a dead gateway that OVN cannot replace; its agent must first miss a heartbeat."""
ISOLATED_MS = 3000.0
"""A gateway with its underlay down and its uplink up receives neither BFD nor SB updates.

It keeps answering until the link returns a second later and it learns of the failover.
"""
RESCHEDULED = {**NORTH_SOUTH, "spread-*": RESCHEDULED_MS, "mode-*": RESCHEDULED_MS}
SPREAD = {**NORTH_SOUTH, "spread-*": FAILOVER_MS, "mode-*": FAILOVER_MS}
_FAILOVER = Expect(streams=NORTH_SOUTH, effect=Effect.STREAMS, moves=True, return_outage_ms=2500.0)
_BY_BFD = replace(_FAILOVER, waits_for_bfd=True)
_gateway = partial(
    Drill,
    expect=_FAILOVER,
    needs=PAIR,
    detector=Detector.BFD,
    returns=Return.GATEWAY,
    has_baseline=True,
    announced=PEER_LOST,
    writes_per_s=LOW_WRITE_RATE,
)
_unhealthy = partial(
    _gateway,
    expect=Expect(streams=UNHEALTHY, effect=Effect.STREAMS, moves=True, return_outage_ms=2500.0),
    returns=Return.HEALTHY,
    return_timeout_s=90.0,
    detector=Detector.NONE,
)
LOSSY_S = 30.0
"""Time until a router has left a lossy gateway and stays away. Until then, TCP backs off with each loss."""
_lossy = partial(
    _unhealthy,
    expect=Expect(
        streams={**UNHEALTHY, "snat-tcp": 1000 * LOSSY_S, "from-outside-tcp": 1000 * LOSSY_S},
        moves=True,
        settles_s=LOSSY_S,
        return_outage_ms=2500.0,
    ),
    moves_on_loss=True,
)
_hung = partial(Drill, expect=Expect(), needs=PAIR, announced=PEER_LOST)
_edge_router = partial(
    Drill,
    needs=PAIR,
    detector=Detector.BFD,
    settle_s=10.0,
    announced=PEER_LOST,
)

GATEWAYS: tuple[Drill, ...] = (
    _gateway(
        name="gateway-crash",
        what=f"kill -9 of the active gateway's {VSWITCHD}",
        steps=once("kill", "gateway-active", daemon=VSWITCHD),
    ),
    _gateway(
        name="gateway-power-off",
        what="the active gateway loses power for 10 s",
        steps=once("power-off", "gateway-active", hold_s=10),
        expect=_BY_BFD,
    ),
    _gateway(
        name="gateway-tunnel-cut",
        what="the active gateway's tunnels are cut for 10 s while its uplink stays up",
        steps=once("partition", "gateway-active", hold_s=10, plane="data"),
        expect=_BY_BFD,
    ),
    _gateway(
        name="gateway-isolated",
        what=("the active gateway loses the underlay, including the central hosts, for 15 s while its uplink stays up"),
        steps=once("partition", "gateway-active", hold_s=15),
        overlap_ms=SELF_FENCED_MS,
    ),
    _gateway(
        name="gateway-partition",
        what="the two gateways are partitioned from each other for 10 s; all other hosts reach both",
        steps=once("partition", "gateway-active", hold_s=10, plane="data", peers_target="gateway-standby"),
        expect=Expect(others_ms=PLANNED_MS, return_outage_ms=PLANNED_MS),
        returns=Return.HEALTHY,
        return_timeout_s=90.0,
        overlap_ms=PARTITIONED_MS,
    ),
    _gateway(
        name="central-off-gateway-crash",
        what="all central hosts are off; 40 s later the active gateway loses power",
        steps=(
            Inject("power-off", "centrals"),
            Hold(40.0),
            Inject("power-off", "gateway-active"),
            Hold(6.0),
            Heal(target="centrals"),
            # A gateway that returns before a controller is active takes its routers back at once, as documented.
            Hold(20.0),
            Heal(),
        ),
        expect=replace(_BY_BFD, return_outage_ms=PLANNED_MS),
        # SB is off too and never records the failover, so only ARP shows it and no failback can be observed.
        returns=Return.HEALTHY,
        return_timeout_s=120.0,
        has_baseline=False,
    ),
    _gateway(
        name="gateway-pair-idle",
        what="the gateway of a router without workloads loses power for 20 s; OVN alone does not fail it over",
        steps=once("power-off", "gateway-active", hold_s=20),
        is_idle=True,
        expect=Expect(streams={"from-outside": IDLE_MS}, effect=Effect.STREAMS, return_outage_ms=2500.0),
        needs=Needs(centrals=1, gateways=2),
        return_timeout_s=90.0,
    ),
    _unhealthy(
        name="gateway-uplink-cut",
        what="the active gateway's uplink is down for 10 s",
        steps=once("link-down", "gateway-active", hold_s=10, interface="eth1"),
    ),
    _unhealthy(
        name="gateway-nexthop-cut",
        what="the active gateway cannot reach the upstream router for 10 s while all links stay up",
        steps=once("next-hop-cut", "gateway-active", hold_s=10),
    ),
    _hung(
        name="gateway-controller-kill",
        what=f"kill -9 of {CONTROLLER} on the active gateway during network changes",
        steps=once("kill", "gateway-active", daemon=CONTROLLER),
    ),
    _hung(
        name="gateway-controller-stop",
        what=f"{CONTROLLER} on the active gateway hangs during network changes",
        steps=once("stop", "gateway-active", hold_s=10, daemon=CONTROLLER),
    ),
    _gateway(
        name="gateway-flap",
        what="the active gateway's underlay link flaps five times",
        steps=once("link-flap", "gateway-active", hold_s=10.5, interface="eth0", times=5, down_s=1.0, up_s=1.0),
        expect=Expect(streams=FLAPPING, effect=Effect.STREAMS, moves=True, return_outage_ms=ISOLATED_MS),
        returns=Return.HEALTHY,
        # The hold-down of gateways whose connectivity flaps grows with each flap.
        return_timeout_s=90.0,
        overlap_ms=ISOLATED_MS,
    ),
    _gateway(
        name="gateway-return",
        what=f"kill -9 of the active gateway's {VSWITCHD}; measures the outage of the failback",
        steps=once("kill", "gateway-active", daemon=VSWITCHD),
        expect=Expect(streams=NORTH_SOUTH, effect=Effect.STREAMS, moves=True, return_outage_ms=PLANNED_MS),
        has_baseline=False,
    ),
    _gateway(
        name="gateway-restart-fast",
        what=f"the active gateway's {VSWITCHD} crashes and its monitor restarts it before BFD detects the failure",
        steps=once("kill", "gateway-active", daemon=VSWITCHD, signal="SEGV"),
        announced=(*PEER_LOST, r"died, killed \(Segmentation fault\)"),
        returns=Return.HEALTHY,
        # A failover is not required: the restart is meant to be fast enough to avoid one.
        expect=Expect(streams=NORTH_SOUTH, effect=Effect.STREAMS, return_outage_ms=2500.0),
    ),
    _gateway(
        name="gateway-drain",
        what="the active gateway is drained for 5 s, and then its routers fail back",
        steps=once("drain", "gateway-active", hold_s=5),
        expect=Expect(others_ms=PLANNED_MS, return_outage_ms=PLANNED_MS, moves=True),
        detector=Detector.NONE,
        has_baseline=False,
        announced=(),
        is_safe_live=True,
    ),
    _edge_router(
        name="gateway-router-crash",
        what=f"kill -9 of {VSWITCHD} on the gateway of a gateway router, which only the controller can move",
        steps=once("kill", "carrier-of:drill-mode", daemon=VSWITCHD),
        mode="gateway-router",
        expect=Expect(streams=RESCHEDULED, effect=Effect.STREAMS, return_outage_ms=2500.0),
    ),
    _edge_router(
        name="gateway-active-active",
        what=f"kill -9 of {VSWITCHD} on one of the two gateways of an active-active router",
        steps=once("kill", "carrier-of:drill-mode_2", daemon=VSWITCHD),
        mode="active-active",
        expect=Expect(streams=SPREAD, effect=Effect.STREAMS, unaffected_ms=UNAFFECTED_MS, return_outage_ms=2500.0),
    ),
    _gateway(
        name="gateway-session",
        what=(f"kill -9 of the active gateway's {VSWITCHD} with one long-lived TCP connection on each path through it"),
        steps=once("kill", "gateway-active", daemon=VSWITCHD),
        expect=Expect(
            streams={"distributed-*": 500.0},
            others_ms=2 * TCP_MS,
            effect=Effect.STREAMS,
            return_outage_ms=2500.0,
            moves=True,
            sessions_survive=True,
            breaking=BREAKING,
            unaffected=UNAFFECTED,
        ),
        has_sessions=True,
    ),
)

FORWARDING: tuple[Drill, ...] = (
    _unhealthy(
        name="gateway-cut-from-hosts",
        what="the active gateway cannot send to the hosts with the workloads for 10 s; the standby can",
        steps=once("partition", "gateway-active", hold_s=10, plane="data", direction="out", peers_target="computes"),
    ),
    _unhealthy(
        name="gateway-no-flows",
        what="the active gateway loses all flows of br-int",
        steps=once("flows-lost", "gateway-active", hold_s=10),
        # The flows may be back before the router has moved.
        expect=Expect(streams=UNHEALTHY, effect=Effect.STREAMS, return_outage_ms=2500.0),
    ),
    _lossy(
        name="gateway-lossy-uplink",
        what="the active gateway's uplink loses 20 % of the frames that it sends, for 40 s",
        steps=once("uplink-loss", "gateway-active", hold_s=40, percent=20),
    ),
    _lossy(
        name="gateway-lossy-underlay",
        what="the active gateway's underlay link loses 10 % of its packets in each direction, for 40 s",
        steps=once("loss", "gateway-active", hold_s=40, percent=10),
    ),
    Drill(
        name="upstream-polices-arp",
        what="the upstream router takes only five ARP requests a second for 45 s; nothing must move",
        steps=once("arp-policer", "outside", hold_s=45),
        expect=Expect(settles_s=0.0),
        needs=PAIR,
        writes_per_s=LOW_WRITE_RATE,
    ),
    _unhealthy(
        name="central-off-uplink-cut",
        what="all central hosts are off; 12 s later the active gateway's uplink is down for 10 s",
        steps=(
            Inject("power-off", "centrals"),
            Hold(12.0),
            Inject("link-down", "gateway-active", {"interface": "eth1"}),
            Hold(10.0),
            Heal(kind="link-down"),
            Hold(3.0),
            Heal(),
        ),
        return_timeout_s=120.0,
        has_baseline=False,
    ),
)
"""Faults that only measurements of the forwarding reveal, or that no controller sees."""

ZONES: tuple[Drill, ...] = (
    _gateway(
        name="zone-power-off",
        what="the zone with the database leaders and the active gateway loses power for 15 s",
        steps=once("power-off", "zone", hold_s=15),
        needs=Needs(centrals=3, gateways=3, computes=2, zones=True),
        return_timeout_s=120.0,
    ),
)
