"""Runs tests in the root file system of another Debian release without booting it: `scripts/test --ovn`.

Daemon and lab tests need only that and a network namespace. Tests that need systemd are in `test_debian13.py`.
"""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.cache import CACHE, CHECKOUT
from tests.hosts.checkout import PLACE, copy_checkout, root_with_tools
from tests.hosts.images import MOUNT_OVERLAY
from tests.kernel.uml_kernel import kernel

from ovenbird.host.ipsec.checks import PACKAGES as STRONGSWAN

RELEASE = "trixie"
CORE = (
    "tests/ovsdb/test_tls.py::test_abandoned_handshake_does_not_fail_a_drill",
    "tests/ovsdb/test_tls.py::test_handshake_that_the_server_abandons_does_not_fail_a_drill",
    "tests/daemons/databases/test_central.py",
    "tests/daemons/databases/test_listener_dscp.py",
    "tests/daemons/hosts/test_upgrade_ovn.py",
    "tests/daemons/chassis/test_switch_settings.py",
    "tests/lab/cluster/gateways/test_announcements.py",
    "tests/lab/cluster/gateways/test_failover.py::test_failover_when_vswitchd_is_killed",
    "tests/lab/cluster/networks/test_ipv6.py",
    "tests/lab/cluster/networks/test_dns.py",
    "tests/lab/cluster/status/test_trace.py::test_trace_agrees_with_ping_for_each_pair",
    "tests/lab/cluster/status/test_trace.py::test_trace_names_the_reason_for_a_drop",
)
"""The tests that depend most on the versions of OVN and Open vSwitch. They take less than four minutes."""
_NSPAWN = (
    "systemd-nspawn",
    "--quiet",
    "--register=no",
    "--keep-unit",
    "--pipe",
    "--as-pid2",
    "--private-network",
    "--capability=all",
    "--system-call-filter=pidfd_getfd",  # drills enlarge the socket queues of their switches
    "--bind=/dev/net/tun",
    f"--chdir={PLACE}",
)
_TEST = (
    ".venv/bin/pip install --quiet --no-deps --no-build-isolation --editable ."
    ' && .venv/bin/python -m compileall -q src && PATH=$PWD/.venv/bin:$PATH exec "$@"'
)


def main(tests: list[str]) -> int:
    """Run the given tests, or else `CORE`, and return the exit status.

    `--guest` comes first, if at all. After `--run`, the arguments are a command instead of tests.
    """
    guest, tests = (["tests.kernel.uml"], tests[1:]) if tests[:1] == ["--guest"] else ([], tests)
    root, reports = root_with_tools(RELEASE, *(STRONGSWAN if guest else ())), CHECKOUT / "reports"
    reports.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="ovenbird-debian-", ignore_cleanup_errors=True) as name:
        directory = Path(name)
        for part in ("disk", "work", "root", "labs"):
            (directory / part).mkdir()
        (directory / "disk").chmod(0o755)
        copy_checkout(directory / "disk")
        (directory / "disk/etc/resolv.conf").touch()  # ip-netns(8) mounts a workload's resolv.conf over it
        inside = ["unshare", "--mount", "sh", "-c", MOUNT_OVERLAY, "sh", str(root), name, *_NSPAWN]
        inside += [
            f"--directory={name}/root",
            f"--machine=tests-{os.getpid()}",
            f"--bind={name}/labs:/var/lib/ovenbird-lab",
        ]  # labs cannot run on an overlay
        inside += [f"--bind={reports}:{PLACE}/reports", f"--bind-ro={CHECKOUT}/.git:{PLACE}/.git", f"--bind={CACHE}"]
        inside += ["--tmpfs=/dev/shm:size=8G,mode=1777", f"--setenv=OVENBIRD_TEST_KERNEL={kernel()}"] if guest else []
        inside += [f"--setenv={key}={value}" for key, value in os.environ.items() if key.startswith("OVENBIRD_")]
        if not tests:
            inside.append("--setenv=OVENBIRD_FEW_HOSTS=yes")  # smaller labs: tests/lab/cluster/site.py
        writable = {**os.environ, "SYSTEMD_NSPAWN_API_VFS_WRITABLE": "yes"}  # labs set the kernel's forwarding sysctls
        words = [each.replace(str(CHECKOUT), PLACE) for each in tests or CORE]
        pytest = [".venv/bin/python", "-m", *guest, "pytest", "-p", "no:cacheprovider", *words]
        command = words[1:] if words[0] == "--run" else pytest
        return subprocess.run([*inside, "sh", "-c", _TEST, "sh", *command], env=writable, check=False).returncode


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
