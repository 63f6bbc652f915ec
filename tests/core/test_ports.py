"""The ports that tests give to their servers."""

import subprocess
import sys
from pathlib import Path

from tests.ports import free_port


def test_no_port_is_returned_twice_in_this_or_another_process():
    ours = [free_port() for _ in range(300)]
    script = "from tests.ports import free_port; print(*(free_port() for _ in range(300)))"
    theirs = subprocess.check_output([sys.executable, "-c", script], cwd=Path(__file__).parents[2], timeout=30).split()

    assert len({*ours, *map(int, theirs)}) == 600


def test_the_kernel_never_gives_the_port_to_an_outgoing_connection():
    low, high = map(int, Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split())

    assert not low <= free_port() <= high
