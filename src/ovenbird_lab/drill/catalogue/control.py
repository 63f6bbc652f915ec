"""Drills for the databases, northd, controllers and whole hosts. Data only; see `ovenbird_lab.drill.catalogue.all`."""

from dataclasses import replace
from functools import partial

from ovenbird_lab.drill.catalogue.script import (
    CONTROLLER,
    HA,
    PEER_LOST,
    VSWITCHD,
    Detector,
    Drill,
    Each,
    Heal,
    Hold,
    Inject,
    Ready,
    once,
)
from ovenbird_lab.drill.judge.expect import Expect
from ovenbird_lab.drill.judge.invariants import ALWAYS

ELECTION_MS = 6000.0
"""Maximum write outage, allowing for one election in each database, one after another."""
ONE_WAY_PARTITION_MS = 8000.0
"""Maximum time until all clients have left a leader that can send but not receive.

Its pending messages may take 2 s to arrive. Then come 1 s of inactivity, 1 s for the inactivity probe, and 1 s until
another member reports that it is the leader. The controller that then gets the lock may only now find that its own NB
connection goes to the same member.
"""
RESTART_MS = 5000.0
"""Maximum outage of a workload while ovs-vswitchd restarts on its host, including TCP's exponential backoff."""
CONTROL_PLANE = (*ALWAYS, "east-west-lossless")
"""Invariants for faults that affect only the control plane."""
UNRESPONSIVE_CONTROLLER_MS = 7000.0
"""An unresponsive controller loses its lock 3 s after its last heartbeat. Allow twice that, plus 1 s to take over."""
DISK_FULL = (
    r"No space left on device",
    r"raft: (internal error: deferred append_reply|Dropped)",
    r"database\.failed",
    r"daemon\.start_failed",
)
"""Errors that a database server and its agent log while the disk is full."""
_CONTROL = Expect(write_outage_ms=ELECTION_MS, streams={"nb": ELECTION_MS}, invariants=CONTROL_PLANE)
_NB, _SB, _CONTROLLER = (replace(_CONTROL, failovers=(name,)) for name in ("nb", "sb", "controller"))
_database = partial(
    Drill,
    expect=_CONTROL,
    needs=HA,
    detector=Detector.ELECTION,
    announced=PEER_LOST,
)
_control_plane_gone = partial(
    Drill,
    expect=Expect(invariants=CONTROL_PLANE),
    needs=HA,
    detector=Detector.ELECTION,
    announced=PEER_LOST,
    return_timeout_s=90.0,
)

CONTROL: tuple[Drill, ...] = (
    _database(
        name="nb-leader-kill",
        expect=_NB,
        what="kill -9 of the NB leader",
        steps=once("kill", "nb-leader", daemon="nb"),
    ),
    _database(
        name="nb-leader-stop",
        expect=_NB,
        what="the NB leader is frozen for 10 s and then resumes",
        steps=once("stop", "nb-leader", hold_s=10, daemon="nb"),
    ),
    _database(
        name="nb-leader-partition",
        expect=_NB,
        what="the NB leader's host is partitioned for 10 s",
        steps=once("partition", "nb-leader", hold_s=10),
    ),
    _database(
        name="nb-leader-send-only-partition",
        expect=replace(_NB, streams={"nb": ONE_WAY_PARTITION_MS}),
        what="the NB leader's host can send but not receive for 10 s",
        steps=once("partition", "nb-leader", hold_s=10, direction="in"),
    ),
    _database(
        name="sb-leader-kill",
        expect=_SB,
        what="kill -9 of the SB leader",
        steps=once("kill", "sb-leader", daemon="sb"),
    ),
    _database(
        name="central-minority-off",
        expect=_NB,
        what="a minority of the central hosts, including the NB leader, loses power for 10 s",
        steps=once("power-off", "minority-centrals", hold_s=10),
    ),
    _control_plane_gone(
        name="central-all-off-10s",
        what="all central hosts are off for 10 s; east-west traffic must see no loss",
        steps=once("power-off", "centrals", hold_s=10),
    ),
    _control_plane_gone(
        name="central-all-off-60s",
        what="all central hosts are off for 60 s; east-west traffic must see no loss",
        steps=once("power-off", "centrals", hold_s=60),
    ),
    _database(
        name="northd-kill",
        what="kill -9 of the active ovn-northd",
        steps=once("kill", "northd-active", daemon="northd"),
        detector=Detector.NONE,
    ),
    _database(
        name="northd-stop",
        what="the active ovn-northd hangs for 15 s",
        steps=once("stop", "northd-active", hold_s=15, daemon="northd"),
        detector=Detector.NONE,
    ),
    _database(
        name="controller-kill",
        expect=_CONTROLLER,
        what="kill -9 of the agent that runs the active controller",
        steps=once("kill", "controller-leader", hold_s=5, daemon="agent"),
        detector=Detector.NONE,
    ),
    _database(
        name="controller-stop",
        what="the active controller hangs for 15 s and then resumes",
        steps=once("stop", "controller-leader", hold_s=15, daemon="agent"),
        detector=Detector.NONE,
        expect=replace(_CONTROLLER, streams={"nb": UNRESPONSIVE_CONTROLLER_MS}),
    ),
    _database(
        name="controller-partition",
        what="the active controller's host is partitioned for 15 s",
        steps=once("partition", "controller-leader", hold_s=15),
        expect=replace(_CONTROLLER, streams={"nb": UNRESPONSIVE_CONTROLLER_MS}),
    ),
    Drill(
        name="ovn-controller-kill",
        what="kill -9 of ovn-controller on the active gateway",
        steps=once("kill", "gateway-active", daemon=CONTROLLER),
        expect=Expect(),
        needs=HA,
    ),
    Drill(
        name="ovn-controller-restart",
        what="SIGTERM to ovn-controller on every compute host; the agent restarts it",
        steps=once("kill", "computes", daemon=CONTROLLER, signal="TERM"),
        expect=Expect(),
        needs=HA,
        is_safe_live=True,
    ),
    Drill(
        name="vswitchd-restart",
        what="ovs-vswitchd on one compute host is terminated and restarts",
        steps=once("kill", "one-compute", daemon=VSWITCHD, signal="TERM"),
        expect=Expect(others_ms=RESTART_MS),
        needs=HA,
    ),
    _database(
        name="disk-full-on-leader",
        expect=_NB,
        what="the NB leader's disk is full for 10 s",
        steps=once("disk-full", "nb-leader", hold_s=10),
        announced=(*PEER_LOST, *DISK_FULL),
    ),
    _database(
        name="rolling-restart",
        what="every central host is power-cycled, one at a time",
        steps=(Each("centrals", (Inject("power-off", "it"), Hold(2.0), Heal(), Ready(60.0))),),
    ),
    Drill(
        name="everything-off-and-on",
        what="all hosts lose power and boot in random order",
        steps=(Inject("power-off", "everything"), Hold(3.0), Heal()),
        expect=Expect(others_ms=None),
        needs=HA,
        return_timeout_s=90.0,
        announced=(*PEER_LOST, "Network is down"),
    ),
)
