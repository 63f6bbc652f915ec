"""The last result of each shard, for `scripts/test-all --resume` and `--status`."""

import hashlib
import json
import os
import re
import subprocess
from dataclasses import asdict, dataclass
from pathlib import Path

from ovenbird.process.atomic_file import write_atomically

REPORTS = Path("reports/tests")
OK = "ok"
_OPTIONS = ("ORDER", "SITES", "SEED", "FUZZ", "FAILOVERS", "FEW_HOSTS", "STEADY_S", "SB_MB")
"""The variables `OVENBIRD_*` that change what a shard tests."""
_CODE = re.compile(rb"^ *```(?s:.*?)^ *```|^(?:#| {4}).*", re.MULTILINE)


@dataclass(frozen=True, kw_only=True)
class Result:
    """One complete run of a shard."""

    verdict: str
    commit: str
    ended: str
    took_s: float
    state: str
    """The `source_state` during the run; "" if it is unknown or has changed meanwhile."""

    def holds_for(self, state: str) -> bool:
        return bool(state) and state == self.state


def source_state(shard: str) -> str:
    """Return a hash of the files that git does not ignore, committed or not, and of the options; "" without git.

    Only scripts/test checks the manual's prose. Other shards run its code blocks, which they find by the headings.
    """
    words = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    listing = subprocess.run(words, capture_output=True, check=False)
    found = hashlib.sha256(repr([os.environ.get(f"OVENBIRD_{name}") for name in _OPTIONS]).encode())
    for name in sorted(set(listing.stdout.split(b"\0"))):
        if (path := Path(os.fsdecode(name))).is_file():
            content = path.read_bytes()
            if path.suffix == ".md" and not shard.startswith("ci-"):
                content = b"\n".join(_CODE.findall(content))
            found.update(b"%s %d %d %s" % (name, os.access(path, os.X_OK), len(content), content))
    return "" if listing.returncode else found.hexdigest()


def save(shard: str, result: Result) -> None:
    write_atomically(REPORTS / f"{shard}.json", json.dumps(asdict(result)))


def load(shard: str) -> Result | None:
    try:
        return Result(**json.loads((REPORTS / f"{shard}.json").read_bytes()))
    except OSError, ValueError, TypeError:
        return None


def has_passed(shard: str) -> bool:
    """Return whether the shard's last run has passed, on today's sources and tests."""
    result = load(shard)
    return result is not None and result.verdict == OK and result.holds_for(source_state(shard))
