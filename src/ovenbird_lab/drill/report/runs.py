"""Opens the folders of finished runs, singly or as repeats of one drill, and verifies their integrity.

This module must not modify a folder.
"""

import json
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from ovenbird.model.errors import Refused, UserError
from ovenbird_lab.drill.record.integrity import differences, totals
from ovenbird_lab.drill.record.record import Meta, RunRecord, load, load_meta
from ovenbird_lab.drill.results.judged import Judged

RUN, TOTALS, VERDICT, PAGE = "run.json", "totals.json", "verdict.json", "index.html"


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """One finished run."""

    folder: Path
    meta: Meta
    judged: Judged


def find(folder: Path) -> list[Path]:
    """Return the folder itself if it is a run, otherwise the runs directly below it. Raises `UserError` if none."""
    if (folder / RUN).is_file():
        return [folder]
    found = _run_folders(folder)
    if not found:
        raise UserError(
            f"{folder} contains no drill run",
            code="no_run",
            subject=str(folder),
            hint=f"a run folder contains {RUN}; `ovenbird drill run` creates one under reports/",
        )
    return found


def open_record(folder: Path) -> RunRecord:
    """Read and verify a run record.

    Raises `UserError` for missing files or invalid JSON. Raises `Refused` if the folder differs from what was recorded,
    because a verdict on a record that lost a write would be meaningless.
    """
    try:
        record = load(folder)
        kept = json.loads((folder / TOTALS).read_text())
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise _unreadable(folder, error) from error
    wrong = differences(kept, totals(record))
    if wrong:
        raise Refused(
            "this run is damaged and cannot be evaluated",
            code="damaged_run",
            subject=str(folder),
            evidence="; ".join(wrong),
            hint="repeat the run with its seed, or restore the folder from the original",
        )
    return record


def open_all(folder: Path) -> Sequence[Run]:
    """Read every run in a folder and verify its integrity. Raises as `find` and `open_record`."""
    return [Run(folder=path, meta=open_record(path).meta, judged=open_verdict(path)) for path in find(folder)]


def open_summaries(folder: Path) -> Sequence[Run]:
    """Read only the metadata and verdicts of the runs in a folder, which is enough to count them."""
    return [Run(folder=path, meta=open_meta(path), judged=open_verdict(path)) for path in _run_folders(folder)]


def _run_folders(folder: Path) -> list[Path]:
    return sorted(path.parent for path in folder.glob(f"*/{RUN}"))


def open_meta(folder: Path) -> Meta:
    """Read the metadata of a run. Raises `UserError`."""
    try:
        return load_meta(folder)
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise _unreadable(folder, error) from error


def open_verdict(folder: Path) -> Judged:
    """Read the stored verdict of a run. Raises `UserError` if it is missing or unreadable."""
    try:
        return Judged.from_json(json.loads((folder / VERDICT).read_text()))
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise UserError(
            f"this run's verdict cannot be read: {type(error).__name__}: {error}",
            code="bad_run",
            subject=str(folder),
            hint=f"ovenbird drill rejudge {folder}",
        ) from error


def _unreadable(folder: Path, error: Exception) -> UserError:
    return UserError(f"this run cannot be read: {type(error).__name__}: {error}", code="bad_run", subject=str(folder))
