"""The open-file limit of daemons, as the kernel reports it."""

import resource
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.daemons
SCRIPT = """
import asyncio, resource, sys
from pathlib import Path

from ovenbird.host.switch import daemons
from ovenbird.model.layout import Layout
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.supervisor import DaemonSupervisor

async def play():
    layout = Layout(Path(sys.argv[1]))
    await daemons.ensure_conf_db(layout)
    spec = daemons.ovs_database(layout)
    for _ in ("started", "adopted"):
        kept = DaemonSupervisor(spec)
        keeping = asyncio.create_task(kept.run())
        await asyncio.wait_for(kept.up.wait(), 30)
        limits = Path(f"/proc/{kept.running.pid}/limits").read_text().splitlines()
        print(next(line for line in limits if line.startswith("Max open files")).split()[3])
        keeping.cancel()
        _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.prlimit(kept.running.pid, resource.RLIMIT_NOFILE, (1024, hard))  # as an older agent left it
    await daemon.stop(spec)

asyncio.run(play())
"""


def test_daemon_gets_the_same_limit_as_from_the_open_vswitch_start_script(tmp_path: Path) -> None:
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    most = 65535 if hard == resource.RLIM_INFINITY else min(65535, hard)  # some containers have a lower hard limit
    few = ["prlimit", "--nofile=1024:", sys.executable, "-c", SCRIPT, str(tmp_path)]
    ran = subprocess.run(few, capture_output=True, text=True, timeout=60, check=False)
    assert ran.returncode == 0, ran.stderr
    assert ran.stdout.split() == [str(most)] * 2
