"""Stores the measured cells, one JSON line each, so that any part of the table can be measured again.

A cell that is measured again keeps the failures of its earlier attempts.
"""

import fcntl
import json
import os
from collections.abc import Callable, Collection
from dataclasses import asdict
from pathlib import Path

from ovenbird.model.errors import UserError
from ovenbird.process.atomic_file import write_atomically
from ovenbird_lab.drill.guarantees.ordinary import table as ordinary
from ovenbird_lab.drill.guarantees.ordinary.page import section
from ovenbird_lab.drill.guarantees.page import markdown
from ovenbird_lab.drill.guarantees.table import Attempt, Case, Cell, Impact, Layout

RESULTS, ORDINARY_RESULTS, PAGE = "guarantees.jsonl", "ordinary-events.jsonl", "what-survives-what.md"


def read_cells(folder: Path) -> list[Cell]:
    """Return the cells of failures that are stored in a folder. Raises `UserError`."""
    return _read(folder / RESULTS, _cell)


def page_of(folder: Path) -> str:
    """Return the page for the results that are stored in a folder. Raises `UserError`."""
    events = _read(folder / ORDINARY_RESULTS, _ordinary_cell)
    return markdown(read_cells(folder), section(events) if events else "")


def _read[T: (Cell, ordinary.Cell)](file: Path, parse: Callable[[str], T]) -> list[T]:
    lines = file.read_text(encoding="utf-8-sig", errors="replace").splitlines() if file.exists() else []
    cells = []
    for number, line in enumerate(lines, 1):
        try:
            if line.strip():
                cells.append(parse(line))
        except (ValueError, TypeError, KeyError, AttributeError) as error:
            message, hint = f"line {number} of {file} is not a result", "delete the line, and measure that cell again"
            raise UserError(message, code="bad_figures", subject=str(file), evidence=str(error), hint=hint) from error
    return cells


def publish(cells: Collection[Cell | ordinary.Cell], folder: Path) -> Path:
    """Replace these cells in a folder's results, and return the page that is generated from all of them."""
    folder.mkdir(parents=True, exist_ok=True)
    lock = os.open(folder, os.O_RDONLY)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)  # several labs may run side by side
        _merge(folder / RESULTS, _cell, [cell for cell in cells if isinstance(cell, Cell)])
        _merge(folder / ORDINARY_RESULTS, _ordinary_cell, [cell for cell in cells if isinstance(cell, ordinary.Cell)])
        write_atomically(folder / PAGE, page_of(folder))
    finally:
        os.close(lock)
    return folder / PAGE


def _merge[T: (Cell, ordinary.Cell)](file: Path, parse: Callable[[str], T], cells: Collection[T]) -> None:
    if cells:
        merged = {cell.case.name: cell for cell in _read(file, parse)}
        for cell in cells:
            replaced = merged.get(cell.case.name)
            merged[cell.case.name] = cell.after(replaced) if isinstance(cell, Cell) and replaced else cell
        lines = (json.dumps(asdict(merged[name]), separators=(",", ":")) + "\n" for name in sorted(merged))
        write_atomically(file, "".join(lines))


def _ordinary_cell(line: str) -> ordinary.Cell:
    stored = json.loads(line)
    runs = {side: ordinary.Measurement(**stored[side]) for side in ("ours", "stock")}
    return ordinary.Cell(**stored | runs | {"case": ordinary.Case(**stored["case"])})


def _cell(line: str) -> Cell:
    stored = json.loads(line)
    case = Case(**stored["case"] | {"layout": Layout(**stored["case"]["layout"])})
    routers = {router: Impact(**impact) for router, impact in stored["routers"].items()}
    earlier = tuple(Attempt(**each | {"failures": tuple(each["failures"])}) for each in stored.get("earlier", ()))
    return Cell(**stored | {"case": case, "routers": routers, "earlier": earlier})
