"""Prints the JSON result of `ovenbird drill run` for scripts/demo. Exits with 1 if the drill did not run."""

import json
import sys
from collections.abc import Iterator, Mapping
from typing import Any

_HEADINGS = {"pass": "PASS", "fail": "FAIL", "invalid": "NOT MEASURED"}
_FIGURES = {
    "outage_ms": "outage seen by a workload",
    "detect_limit_ms": "BFD detection time",
    "return_outage_ms": "outage on recovery",
    "back_in_service_ms": "back in service after",
}


def describe(result: Mapping[str, Any]) -> Iterator[str]:
    """Yield the lines for one run, or for several: the command repeats a run that is invalid."""
    runs = result.get("runs", [result])
    for run in runs:
        yield f"{run['name']}: {_HEADINGS[run['outcome']]}" + ("" if run is runs[-1] else "; the drill was repeated")
        yield from (f"  {reason}" for reason in run["reasons"])
        yield from (f"  evidence: {one['evidence']}" for one in run["violations"] if one["evidence"])
    last = runs[-1]
    if last["outcome"] == "invalid":
        yield "  An invalid run shows nothing about the failover. Stop other programs, and run scripts/demo again."
    else:
        yield from (f"  {noun:<27} {last[key]:.0f} ms" for key, noun in _FIGURES.items() if last[key] is not None)
    yield f"  report: {last['report']}/index.html"


def main() -> None:
    """Read the result from stdin."""
    text = sys.stdin.read()
    try:
        lines = list(describe(json.loads(text)))
    except ValueError, KeyError, IndexError:
        sys.exit(f"the drill has no result: {text.strip() or 'it printed nothing'}")
    sys.stdout.write("".join(f"{line}\n" for line in lines))


if __name__ == "__main__":
    main()
