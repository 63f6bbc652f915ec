"""Reruns a few failed tests that use real daemons, and reports the flaky ones.

On a busy machine, a lab can miss a deadline for reasons that cannot be reproduced. So if at most three tests of labs,
daemons or hosts failed, they are run once more on fresh labs, and that result counts. A test that passes only on the
second run is reported at the end of the output, because it indicates a bug in the test or the product. Tests of pure
logic, of the OVSDB client, and of the CLI and API must never be retried.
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
    """Return 0 if all tests that failed in the last run pass now."""
    failed = sorted(json.loads(FAILED.read_text())) if FAILED.exists() else []
    if not failed or len(failed) > MAX_FAILURES or not all(name.startswith(RETRIED_FOLDERS) for name in failed):
        return 1
    say(f"{len(failed)} failed; rerunning on fresh labs: {', '.join(failed)}")
    again = subprocess.run([sys.executable, "-m", "pytest", *failed], check=False, timeout=1800)
    if again.returncode == 0:
        say(f"FLAKY: failed and then passed, please investigate: {', '.join(failed)}")
    return again.returncode


if __name__ == "__main__":
    sys.exit(main())
