"""The Debian package's documentation, shell completion and log rotation, and its recovery from dpkg errors."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.documentation import references
from tests.hosts.images import SUPPORTED, root_with
from tests.hosts.machine import Machine
from tests.hosts.package_contents_support import TOOLS, await_healthy
from tests.hosts.trio import PACKAGE
from tests.hosts.wires import Wires
from tests.waiting import eventually_sync

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1800)]

BROKEN = """
mkdir -p /root/broken/DEBIAN && cd /root
printf 'Package: ovenbird\nVersion: 99\nArchitecture: all\nMaintainer: a\nDescription: a\n' > broken/DEBIAN/control
printf '#!/bin/sh\nexit 1\n' > broken/DEBIAN/preinst && chmod 755 broken/DEBIAN/preinst
dpkg-deb --build broken
"""


def test_lintian_has_no_error_or_warning(package: Path) -> None:
    words = ["lintian", "--allow-root", "--fail-on", "error,warning", package]
    done = subprocess.run(words, capture_output=True, text=True, timeout=900, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.fixture(scope="module", params=SUPPORTED)
def host(request: pytest.FixtureRequest, package: Path, disks: Path, wires: Wires) -> Iterator[Machine]:
    """The only host of a cluster."""
    made = Machine("h1", 24, root_with(request.param, *TOOLS), disks / "contents", wires)
    try:
        made.place(PACKAGE).write_bytes(package.read_bytes())
        made.boot()
        made.do("apt-get", "install", "--yes", "--no-install-recommends", PACKAGE, timeout_s=1200)
        made.do("ovenbird", "init", "--uplink", "ext=eth1", timeout_s=120)
        await_healthy(made)
        yield made
    finally:
        made.remove()


def test_man_page_and_all_referenced_documentation_are_installed(host: Machine) -> None:
    page = host.run("man", "--warnings", "ovenbird")
    assert page.stderr == ""
    assert "ovenbird upgrade host [OPTIONS]" in page.stdout
    assert "--abort" in page.stdout
    for reference in references():
        assert host.do("ovenbird", "docs", reference).startswith("#")
    installed = host.read("/usr/share/doc/ovenbird/docs/troubleshooting/disaster-recovery.md")
    assert installed == host.do("ovenbird", "docs", "disaster-recovery")


def test_shells_complete_commands(host: Machine) -> None:
    def typed(shell: str, setup: str) -> str:
        keys = f"{setup}\novenbird upgr\tsta\t--help\nexit\n"
        return host.do("sh", "-c", 'printf %s "$1" | TERM=xterm script -qc "$2" /dev/null', "sh", keys, shell)

    assert "Usage: ovenbird upgrade status" in typed("bash -i", ". /etc/bash_completion")
    assert "Usage: ovenbird upgrade status" in typed("zsh -fi", "autoload -U compinit; compinit")
    assert host.do("fish", "-c", "complete -C 'ovenbird upgrade sta'").startswith("status\t")


def open_logs(host: Machine) -> set[str]:
    """Return the files in /var/log that daemons have open."""
    pids = host.do("pgrep", "^(ovs-vswitchd|ovsdb-server|ovn-northd|ovn-controller)$").split()
    descriptors = [f"/proc/{pid}/fd" for pid in pids]
    return set(host.run("find", *descriptors, "-lname", "/var/log/*", "-printf", "%l\\n").stdout.splitlines())


def test_daily_logrotate_run_makes_every_daemon_reopen_its_log(host: Machine) -> None:
    before = open_logs(host)
    assert {Path(name).parent.name for name in before} == {"openvswitch", "ovn", "ovenbird"}
    host.do("systemctl", "start", "logrotate")
    host.do(
        "sed", "-i", "-E", 's/" 20[0-9]{2}-/" 2020-/', "/var/lib/logrotate/status"
    )  # pretend that the last run was long ago
    host.do("systemctl", "start", "logrotate")
    assert open_logs(host) == before
    for name in before:
        assert "|INFO|" in host.do("sh", "-c", 'zcat -f "$1".1*', "sh", name)
        eventually_sync(lambda name=name: "opened log file" in host.read(name), within_s=10)


def test_the_agent_runs_again_after_a_failed_upgrade(host: Machine) -> None:
    host.do("sh", "-ec", BROKEN)
    assert not host.run("dpkg", "--install", "/root/broken.deb", timeout_s=600).ok
    assert_installed_and_running(host)


def test_the_agent_runs_again_after_a_failed_removal(host: Machine) -> None:
    host.do("mkdir", "-p", "/var/lib/ovenbird/leave-cluster/leave-cluster")  # the last step of prerm fails
    assert not host.run("dpkg", "--remove", "ovenbird", timeout_s=600).ok
    host.do("rm", "-r", "/var/lib/ovenbird/leave-cluster")
    assert_installed_and_running(host)


def assert_installed_and_running(host: Machine) -> None:
    assert host.do("dpkg-query", "--show", "--showformat=${db:Status-Status}", "ovenbird") == "installed"
    assert host.run("systemctl", "is-active", "ovenbird").ok
    await_healthy(host)
