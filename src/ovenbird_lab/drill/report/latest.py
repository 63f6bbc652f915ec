"""The latest runs below a folder of reports, as the page of a cluster lists them. It must never change a folder."""

from __future__ import annotations

import shlex
from contextlib import suppress
from pathlib import Path
from typing import Any

from ovenbird.model.errors import UserError
from ovenbird_lab.drill.report.runs import PAGE, VERDICT, open_meta, open_verdict

MAX_RUNS = 20


class LatestRuns:
    """Runs right below a folder, or in folders of repeats there. Each call looks anew."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def listed(self) -> list[dict[str, Any]]:
        """Return them, newest first; one that cannot be read is told as such."""
        return [
            self._summarize(name, at_s)
            for name, at_s in sorted(self._scan().items(), key=lambda each: -each[1])[:MAX_RUNS]
        ]

    def page(self, name: str) -> bytes | None:
        """Return the page of a run; None for any other name, which never becomes a path."""
        if name in self._scan():
            with suppress(OSError):
                return (self._folder / name / PAGE).read_bytes()
        return None

    def _scan(self) -> dict[str, float]:
        """Return when each run was judged, by its folder."""
        found = {}
        for path in (*self._folder.glob(f"*/{VERDICT}"), *self._folder.glob(f"*/*/{VERDICT}")):
            with suppress(OSError):
                found[str(path.parent.relative_to(self._folder))] = path.stat().st_mtime
        return found

    def _summarize(self, name: str, at_s: float) -> dict[str, Any]:
        folder = self._folder / name
        told = {"name": name, "command": shlex.join(("ovenbird", "drill", "report", str(folder)))}
        try:
            meta, judged = open_meta(folder), open_verdict(folder)
        except UserError as error:
            return told | {"drill": name, "at_ms": 1000 * at_s, "outcome": "unreadable", "reasons": [error.message]}
        verdict = judged.to_json()
        return told | {
            "at_ms": meta.started_ns // 1_000_000,
            "where": (f"live on {meta.live}" if meta.live else f"lab {meta.lab}") + ", stock OVN" * meta.baseline,
            **{key: verdict[key] for key in ("drill", "outcome", "reasons", "outage_ms", "write_outage_ms")},
        }
