"""The drill catalogue. Data only: each drill's faults, invariants and time limits.

The limits assume a lab's default timers (BFD 200 ms x 3, election timer 1 s) on a small machine. They are upper bounds
for a passing run, not benchmark results; for those, see docs/reference/benchmarks.md.
"""

import difflib
from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from ovenbird.model.errors import UserError
from ovenbird_lab.drill.catalogue.control import CONTROL, CONTROL_PLANE
from ovenbird_lab.drill.catalogue.gateways import FORWARDING, GATEWAYS, ZONES
from ovenbird_lab.drill.catalogue.many_routers import MANY
from ovenbird_lab.drill.catalogue.members import MEMBERS
from ovenbird_lab.drill.catalogue.script import HA, PEER_LOST, Drill, Needs, Return, once
from ovenbird_lab.drill.judge.expect import Expect

MOVED_MS = 6000.0
"""Pacemaker runs four steps in sequence. This takes one second on real hosts and several times that in a busy lab."""
LOST_MS = 9000.0
"""Corosync's token timeout of 1.5 s, 1.8 s for consensus, and then the same steps as for a planned switchover."""
_MOVED = Expect(write_outage_ms=MOVED_MS, streams={"nb": MOVED_MS}, failovers=("nb",), invariants=CONTROL_PLANE)
_LOST = replace(_MOVED, write_outage_ms=LOST_MS, streams={"nb": LOST_MS})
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

DRILLS: tuple[Drill, ...] = (
    Drill(
        name="noop",
        what="no fault: measures the packet delays that this machine causes on its own",
        steps=once("noop", "everything", hold_s=5.0),
        expect=Expect(write_outage_ms=1000.0),
        returns=Return.NONE,
        is_safe_live=True,
    ),
    *GATEWAYS,
    *FORWARDING,
    *ZONES,
    *MANY,
    *CONTROL,
    *MEMBERS,
    *PACEMAKER,
)

BY_NAME: dict[str, Drill] = {drill.name: drill for drill in DRILLS}


def select_drills(names: Sequence[str]) -> tuple[Drill, ...]:
    """Return the named drills in the given order. "all" selects every drill that a default lab can run.

    Raises `UserError` for an unknown name.
    """
    found: list[Drill] = []
    for name in names:
        if name == "all":
            found += [
                drill for drill in DRILLS if drill.needs.gateways <= HA.gateways and not drill.needs.active_backup
            ]
        elif name in BY_NAME:
            found.append(BY_NAME[name])
        else:
            near = difflib.get_close_matches(name, BY_NAME, n=1)
            hint = f'did you mean "{near[0]}"?' if near else "`ovenbird drill list` shows the available drills"
            raise UserError(f"there is no drill {name}", subject=name, hint=hint)
    return tuple(found)
