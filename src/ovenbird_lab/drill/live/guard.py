"""Undrains a gateway when the drill that drained it finishes, dies or times out.

The guard is a separate process that survives Ctrl-C and `kill -9` of the runner. It waits, with a time limit, for the
runner to close its stdin. A gateway that it cannot undrain stays recorded on disk for the next run or for `ovenbird
drill heal --live`. This module must not drain anything.
"""

import contextlib
import json
import select
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from ovenbird.client.client import Client
from ovenbird.model.errors import OvenbirdError
from ovenbird_lab.drill.record.files import write

RECORD = Path("/var/lib/ovenbird/drill.json")
"""Gateways that a drill has drained: {"drained": [name, ...]}."""
TRIES = 20
RETRY_S = 3.0


def record_drain(gateway: str, record: Path = RECORD) -> None:
    """Record a gateway on disk before it is drained."""
    write(record, json.dumps({"drained": sorted({*recorded_drains(record), gateway})}) + "\n")


def recorded_drains(record: Path = RECORD) -> list[str]:
    """Return the gateways that drills have drained and not yet undrained."""
    try:
        return [str(name) for name in json.loads(record.read_text())["drained"]]
    except OSError, ValueError, KeyError, TypeError:
        return []


def undrain_recorded(sockets: Sequence[Path], record: Path = RECORD) -> list[str]:
    """Undrain the recorded gateways, delete the record, and return their names. An API error keeps the record."""
    names = recorded_drains(record)
    for name in names:
        Client(sockets).post("/v1/gateways/undrain", {"node": name})
    record.unlink(missing_ok=True)
    return names


def start(sockets: Sequence[Path], limit_s: float) -> subprocess.Popen[bytes]:
    """Start the guard process. When its stdin closes, it undrains the recorded gateways and exits.

    `-P` stops Python from importing modules from the drill's working directory, which other users may be able to write.
    """
    words = [sys.executable, "-P", "-m", __name__, str(limit_s), *(str(path.absolute()) for path in sockets)]
    return subprocess.Popen(
        words,
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
        cwd="/",
    )


def main(limit_s: float, sockets: Sequence[Path]) -> None:
    """Wait for the runner to exit or the limit to expire, then undrain, retrying while the API is unavailable."""
    select.select([sys.stdin], [], [], limit_s)
    for _ in range(TRIES):
        with contextlib.suppress(OvenbirdError):
            undrain_recorded(sockets)
            return
        time.sleep(RETRY_S)


if __name__ == "__main__":
    main(float(sys.argv[1]), [Path(word) for word in sys.argv[2:]])
