"""What test runs share: downloads, root file systems and packages. The cache is outside the checkout."""

import fcntl
import hashlib
import os
import shutil
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from tests.confinement import is_confined

CACHE = Path(os.environ.get("OVENBIRD_TEST_CACHE", "/var/cache/ovenbird-tests"))
CHECKOUT = Path(__file__).resolve().parents[1]
UNUSED_S = 24 * 3600


class NotPrepared(Exception):
    """A test needs a download, but has no network."""


def digest(*parts: object) -> str:
    return hashlib.sha256(" ".join(map(str, parts)).encode()).hexdigest()[:12]


def cached(name: str, create: Callable[[Path], object], *, needs_network: bool = True) -> Path:
    """Return an entry. If it is missing, `create` makes it at a temporary path, in one process at a time."""
    entry, half = CACHE / name, CACHE / f"{name}.half"
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / f"{name}.lock").open("w") as lock:  # its mtime is the last use
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not entry.exists():
            if needs_network and is_confined():
                raise NotPrepared(
                    f"{entry} is missing, and tests have no network. Run this test with scripts/test, which first"
                    " downloads what tests/preparation.py lists for it"
                )
            print(f"creating {entry}", file=sys.stderr, flush=True)  # noqa: T201
            shutil.rmtree(half, ignore_errors=True)
            create(half)
            half.rename(entry)
    return entry


def remove_unused(prefix: str) -> None:
    """Delete the directories with this prefix that no run has used for a day."""
    for lock in CACHE.glob(f"{prefix}*.lock"):
        with suppress(FileNotFoundError):
            if time.time() - lock.stat().st_mtime > UNUSED_S:
                shutil.rmtree(lock.with_suffix("").rename(lock.with_suffix(".half")))
                lock.unlink()
