"""Runs tests in a root file system of another Debian, which is not booted: `scripts/test-debian13`.

Daemons and labs need no more than that, and a network of their own. What needs systemd is in `test_debian13.py`.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.hosts.checkout import PLACE, copy_checkout, root_with_tools

RELEASE = "trixie"
CORE = (
    "tests/daemons/test_central.py",
    "tests/daemons/test_newer_ovn.py",
    "tests/daemons/test_switch_settings.py",
    "tests/lab/cluster/test_announcements.py",
    "tests/lab/cluster/test_failover.py::test_killed_vswitchd",
    "tests/lab/cluster/test_ipv6.py",
    "tests/lab/cluster/test_names.py",
    "tests/lab/cluster/test_trace.py::test_it_says_of_each_pair_what_a_ping_shows",
    "tests/lab/cluster/test_trace.py::test_what_drops_a_packet_is_named",
)
"""What depends most on the versions of OVN and Open vSwitch, in less than four minutes."""
_MOUNT = 'mount -t overlay debian -o "lowerdir=$1,upperdir=$2/disk,workdir=$2/work" "$2/root" && shift 2 && exec "$@"'
_NSPAWN = (
    "systemd-nspawn",
    "--quiet",
    "--register=no",
    "--keep-unit",
    "--pipe",
    "--as-pid2",
    "--private-network",
    "--capability=all",
    "--bind=/dev/net/tun",
    f"--chdir={PLACE}",
)
_TEST = (
    ".venv/bin/pip install --quiet --no-deps --no-build-isolation --editable ."
    ' && exec .venv/bin/pytest -p no:cacheprovider "$@"'
)


def main(tests: list[str]) -> int:
    """Run tests, or the core of them; return pytest's exit status."""
    root = root_with_tools(RELEASE)
    with tempfile.TemporaryDirectory(prefix="ovenbird-debian-", ignore_cleanup_errors=True) as name:
        directory = Path(name)
        for part in ("disk", "work", "root", "labs"):
            (directory / part).mkdir()
        (directory / "disk").chmod(0o755)
        copy_checkout(directory / "disk", RELEASE)
        (directory / "disk/etc/resolv.conf").touch()  # ip-netns(8) puts that of a workload in its place
        inside = ["unshare", "--mount", "sh", "-c", _MOUNT, "sh", str(root), name, *_NSPAWN]
        inside += [f"--directory={name}/root", f"--bind={name}/labs:/var/lib/ovenbird-lab"]  # labs: on no overlay
        if not tests:
            inside.append("--setenv=OVENBIRD_FEW_HOSTS=yes")  # smaller labs: tests/lab/cluster/site.py
        writable = {**os.environ, "SYSTEMD_NSPAWN_API_VFS_WRITABLE": "yes"}  # they set how the kernel forwards
        pytest = ["sh", "-c", _TEST, "sh", *(tests or CORE)]
        return subprocess.run([*inside, *pytest], env=writable, check=False).returncode


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
