"""Drills for active-backup databases under Pacemaker. Data only; see `ovenbird_lab.drill.catalogue.all`."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from ovenbird_lab.drill.catalogue.control import CONTROL_PLANE
from ovenbird_lab.drill.catalogue.defaults import PEER_LOST
from ovenbird_lab.drill.catalogue.script import Drill, Needs, once
from ovenbird_lab.drill.judge.expect import Expect

MOVED_MS = 6000.0
"""Pacemaker runs four steps in sequence. This takes one second on real hosts and several times that in a busy lab."""
LOST_MS = 9000.0
"""Corosync's token timeout of 1.5 s, 1.8 s for consensus, and then the same steps as for a planned switchover."""
_MAY_LOSE = tuple(name for name in CONTROL_PLANE if name != "no-lost-write")
"""Writes that were not yet replicated are lost with the active host."""
_MOVED = Expect(write_outage_ms=MOVED_MS, streams={"nb": MOVED_MS}, failovers=("nb",), invariants=CONTROL_PLANE)
_LOST = replace(_MOVED, write_outage_ms=LOST_MS, streams={"nb": LOST_MS}, invariants=_MAY_LOSE)
_pacemaker = partial(Drill, needs=Needs(centrals=2, computes=2, active_backup=True), announced=PEER_LOST)

PACEMAKER: tuple[Drill, ...] = (
    _pacemaker(
        name="pacemaker-move",
        what="planned switchover of the active databases to the other host",
        steps=once("move-leader", "nb-leader", hold_s=2),
        expect=_MOVED,
    ),
    _pacemaker(
        name="pacemaker-host-off",
        what="the host with the active databases loses power for 15 s",
        steps=once("power-off", "nb-leader", hold_s=15),
        expect=_LOST,
    ),
    _pacemaker(
        name="pacemaker-host-stands-still",
        what="the host with the active databases is frozen for 10 s, and must reject writes when it resumes",
        steps=once("stand-still", "nb-leader", hold_s=10),
        expect=_LOST,
    ),
    _pacemaker(
        name="pacemaker-server-kill",
        what="kill -9 of the active NB server, which restarts on the same host",
        steps=once("kill", "nb-leader", daemon="nb"),
        expect=replace(_MOVED, failovers=()),
    ),
    _pacemaker(
        name="pacemaker-corosync-kill",
        what="kill -9 of Corosync, which also stops Pacemaker, on the host with the active databases",
        steps=once("kill", "nb-leader", daemon="corosync", hold_s=LOST_MS / 1000),
        expect=replace(_LOST, failovers=()),
    ),
)
