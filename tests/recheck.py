"""Runs the few tests of real daemons that failed a second time, and says which needed it.

A lab of real daemons on a busy machine can miss a deadline for reasons that nobody can repeat. So a whole run in which
at most three tests of labs, daemons or hosts failed is not thrown away: they run once more, on fresh labs; what fails
then has failed. What passed only then is told at the end of the output: it is a bug, of the test or of the product,
that has to be found. Must never forgive a test of pure logic, of the client or of the faces: those have no such excuse.
"""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

MAX_FAILURES = 3
RETRIED_FOLDERS = ("tests/lab/", "tests/daemons/", "tests/hosts/")
FAILED = Path(".pytest_cache/v/cache/lastfailed")


def say(line: str) -> None:
    sys.stdout.write(f"\n{line}\n")
    sys.stdout.flush()


def main() -> int:
    """Return 0 when all that failed in the last run passes now."""
    failed = sorted(json.loads(FAILED.read_text())) if FAILED.exists() else []
    if not failed or len(failed) > MAX_FAILURES or not all(name.startswith(RETRIED_FOLDERS) for name in failed):
        return 1
    say(f"{len(failed)} failed; once more, on fresh labs: {', '.join(failed)}")
    again = subprocess.run([sys.executable, "-m", "pytest", *failed], check=False, timeout=1800)
    if again.returncode == 0:
        say(f"UNSTEADY: failed first and passed then, look into it: {', '.join(failed)}")
    return again.returncode


if __name__ == "__main__":
    sys.exit(main())
