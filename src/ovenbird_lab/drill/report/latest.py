"""Lists the latest runs in a reports directory for the web UI. Read-only."""

import shlex
from contextlib import suppress
from pathlib import Path
from typing import Any

from ovenbird.model.errors import UserError
from ovenbird_lab.drill.report.runs import PAGE, VERDICT, open_meta, open_verdict

MAX_RUNS = 20


class LatestRuns:
    """The runs one or two levels below a directory. Each call rescans it."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def listed(self) -> list[dict[str, Any]]:
        """Return the runs, newest first. A run that cannot be read has the outcome "unreadable"."""
        return [
            self._summarize(name, at_s)
            for name, at_s in sorted(self._scan().items(), key=lambda each: -each[1])[:MAX_RUNS]
        ]

    def page(self, name: str) -> bytes | None:
        """Return the HTML report of a run, or None for an unknown name, which is never used as a path."""
        if name in self._scan():
            with suppress(OSError):
                return (self._folder / name / PAGE).read_bytes()
        return None

    def _scan(self) -> dict[str, float]:
        """Return the modification time of each run's verdict, by folder name."""
        found = {}
        for path in (*self._folder.glob(f"*/{VERDICT}"), *self._folder.glob(f"*/*/{VERDICT}")):
            with suppress(OSError):
                found[str(path.parent.relative_to(self._folder))] = path.stat().st_mtime
        return found

    def _summarize(self, name: str, at_s: float) -> dict[str, Any]:
        folder = self._folder / name
        summary = {"name": name, "command": shlex.join(("ovenbird", "drill", "report", str(folder)))}
        try:
            meta, judged = open_meta(folder), open_verdict(folder)
        except UserError as error:
            return summary | {"drill": name, "at_ms": 1000 * at_s, "outcome": "unreadable", "reasons": [error.message]}
        verdict = judged.to_json()
        return summary | {
            "at_ms": meta.started_ns // 1_000_000,
            "where": (f"live on {meta.live}" if meta.live else f"lab {meta.lab}") + ", stock OVN" * meta.baseline,
            **{key: verdict[key] for key in ("drill", "outcome", "reasons", "outage_ms", "write_outage_ms")},
        }
