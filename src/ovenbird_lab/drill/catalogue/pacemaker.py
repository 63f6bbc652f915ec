"""The drills of active-backup databases under Pacemaker: data only (`ovenbird_lab.drill.catalogue.all`)."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from ovenbird_lab.drill.catalogue.control import CONTROL_PLANE
from ovenbird_lab.drill.catalogue.defaults import PEER_LOST
from ovenbird_lab.drill.catalogue.script import Drill, Needs, once
from ovenbird_lab.drill.judge.expect import Expect

MOVED_MS = 6000.0
"""Pacemaker takes four steps, one after the other: a busy lab needs some times the second of real hosts."""
LOST_MS = 9000.0
"""Corosync's token of 1.5 s, 1.8 s until the others agree, and then as for a move."""
_MAY_LOSE = tuple(name for name in CONTROL_PLANE if name != "no-lost-write")
"""What reached no other host is lost with the active one."""
_MOVED = Expect(write_outage_ms=MOVED_MS, streams={"nb": MOVED_MS}, failovers=("nb",), invariants=CONTROL_PLANE)
_LOST = replace(_MOVED, write_outage_ms=LOST_MS, streams={"nb": LOST_MS}, invariants=_MAY_LOSE)
_pacemaker = partial(Drill, needs=Needs(centrals=2, computes=2, active_backup=True), announced=PEER_LOST)

PACEMAKER: tuple[Drill, ...] = (
    _pacemaker(
        name="pacemaker-move",
        what="the active databases are moved to the other host on purpose",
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
        what="the host with the active databases stands still for 10 s, and must take nothing when it goes on",
        steps=once("stand-still", "nb-leader", hold_s=10),
        expect=_LOST,
    ),
    _pacemaker(
        name="pacemaker-server-kill",
        what="kill -9 of the active NB's server, which goes on where it was",
        steps=once("kill", "nb-leader", daemon="nb"),
        expect=replace(_MOVED, failovers=()),
    ),
    _pacemaker(
        name="pacemaker-corosync-kill",
        what="kill -9 of Corosync, and with it of Pacemaker, on the host with the active databases",
        steps=once("kill", "nb-leader", daemon="corosync", hold_s=LOST_MS / 1000),
        expect=replace(_LOST, failovers=()),
    ),
)
