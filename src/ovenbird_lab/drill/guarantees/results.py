"""Stores the measured cells, one JSON line each, so that any part of the table can be measured again."""

from __future__ import annotations

import fcntl
import json
import os
from collections.abc import Iterable
from dataclasses import asdict
from pathlib import Path

from ovenbird.model.errors import UserError
from ovenbird.process.atomic_file import write_atomically
from ovenbird_lab.drill.guarantees.page import markdown
from ovenbird_lab.drill.guarantees.table import Case, Cell, Impact, Layout

RESULTS, PAGE = "guarantees.jsonl", "what-survives-what.md"


def read_cells(folder: Path) -> list[Cell]:
    """Return the cells that are stored in a folder. Raises `UserError`."""
    file = folder / RESULTS
    lines = file.read_text(encoding="utf-8-sig", errors="replace").splitlines() if file.exists() else []
    cells = []
    for number, line in enumerate(lines, 1):
        try:
            if line.strip():
                cells.append(_cell(line))
        except (ValueError, TypeError, KeyError, AttributeError) as error:
            message, hint = f"line {number} of {file} is not a result", "delete the line, and measure that cell again"
            raise UserError(message, code="bad_figures", subject=str(file), evidence=str(error), hint=hint) from error
    return cells


def publish(cells: Iterable[Cell], folder: Path) -> Path:
    """Replace these cells in a folder's results, and return the page that is generated from all of them."""
    folder.mkdir(parents=True, exist_ok=True)
    lock = os.open(folder, os.O_RDONLY)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)  # several labs may run side by side
        merged = {cell.case.name: cell for cell in (*read_cells(folder), *cells)}
        lines = (json.dumps(asdict(merged[name]), separators=(",", ":")) + "\n" for name in sorted(merged))
        write_atomically(folder / RESULTS, "".join(lines))
        write_atomically(folder / PAGE, markdown(merged.values()))
    finally:
        os.close(lock)
    return folder / PAGE


def _cell(line: str) -> Cell:
    stored = json.loads(line)
    case = Case(**stored["case"] | {"layout": Layout(**stored["case"]["layout"])})
    routers = {router: Impact(**impact) for router, impact in stored["routers"].items()}
    return Cell(**stored | {"case": case, "routers": routers})
