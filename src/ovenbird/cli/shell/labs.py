"""What the product's commands need of labs and drills. No other module imports `ovenbird_lab`."""

from collections.abc import Sequence
from pathlib import Path
from typing import NoReturn

from ovenbird.model.errors import Unavailable
lazy from ovenbird_lab.drill.catalogue.all import DRILLS
lazy from ovenbird_lab.drill.report.latest import LatestRuns
lazy from ovenbird_lab.lab import central_sockets, labs_up, state
lazy from ovenbird_lab.lab.lab import Lab
lazy from ovenbird_lab.lab.node import Node, ovenbird_command

type LabNode = Node


def names() -> list[str]:
    """Return the labs on this machine."""
    return state.names()


def running() -> list[str]:
    """Return the labs that are running."""
    return list(labs_up())


def sockets(lab: str) -> tuple[Path, ...]:
    """Return the API sockets of a lab's central nodes. Raises Unavailable if none is running."""
    return tuple(central_sockets(lab)) or _no_central(lab)


def central(lab: str) -> LabNode:
    """Return the first running central node of a lab, for a command that needs a host's files and daemons."""
    return next(iter(Lab.open(lab).running_centrals()), None) or _no_central(lab)


def node(lab: str, name: str) -> LabNode:
    """Return a node of a lab."""
    return Lab.open(lab).node(name)


def command(*words: str) -> Sequence[str]:
    """Return the command line that runs this `ovenbird` on a node."""
    return [*ovenbird_command(), *words]


def drill_names() -> list[str]:
    """Return the names of all drills."""
    return [drill.name for drill in DRILLS]


def latest_runs(reports: Path) -> LatestRuns:
    """Return the drill reports in a directory, for the web UI."""
    return LatestRuns(reports)


def _no_central(lab: str) -> NoReturn:
    hint = f"`ovenbird lab ps --name {lab}` lists its nodes"
    raise Unavailable(f'no central node of lab "{lab}" is running', code="no_server", hint=hint)
