"""Runs the CLI as users do: as a subprocess, with a deadline."""

import json
import os
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

DEADLINE_S = 60.0
PROGRAM = [str(Path(sys.executable).with_name("ovenbird"))]
WITHOUT_LABS = [
    *("unshare", "--mount", "sh", "-c"),
    'mkdir -p /var/lib/ovenbird-lab && mount -t tmpfs labs /var/lib/ovenbird-lab && exec "$0" "$@"',
]
"""Prefix that hides other tests' labs from a command, which would otherwise use the only running one."""


@dataclass(frozen=True)
class Done:
    """A finished command."""

    status: int
    out: str
    err: str

    @property
    def json(self) -> Any:
        return json.loads(self.out)


def ovenbird(
    *args: str | Path,
    server: Path | None = None,
    given: str = "",
    env: dict[str, str] | None = None,
    timeout_s: float = DEADLINE_S,
    sees_labs: bool = True,
) -> Done:
    """Run `ovenbird ARGS` and wait for it to exit."""
    servers = ["--server", f"unix:{server}"] if server else []
    clean = {key: value for key, value in os.environ.items() if not key.startswith("OVENBIRD_")}
    done = subprocess.run(
        [*([] if sees_labs else WITHOUT_LABS), *PROGRAM, *servers, *map(str, args)],
        input=given,
        capture_output=True,
        text=True,
        timeout=timeout_s,
        env={**clean, **(env or {})},
        check=False,
    )
    return Done(done.returncode, done.stdout, done.stderr)
