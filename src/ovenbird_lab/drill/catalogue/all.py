"""The drill catalogue. Data only: each drill's faults, invariants and time limits.

The limits assume a lab's default timers (BFD 200 ms x 3, election timer 1 s) on a small machine. They are upper bounds
for a passing run, not benchmark results; for those, see docs/reference/benchmarks.md.
"""

from __future__ import annotations

import difflib
from collections.abc import Sequence

from ovenbird.model.errors import UserError
from ovenbird_lab.drill.catalogue.control import CONTROL
from ovenbird_lab.drill.catalogue.defaults import HA
from ovenbird_lab.drill.catalogue.gateways import GATEWAYS
from ovenbird_lab.drill.catalogue.many_routers import MANY
from ovenbird_lab.drill.catalogue.members import MEMBERS
from ovenbird_lab.drill.catalogue.pacemaker import PACEMAKER
from ovenbird_lab.drill.catalogue.script import Drill, Return, once
from ovenbird_lab.drill.judge.expect import Expect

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
