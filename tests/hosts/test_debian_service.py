"""On a machine with the package, Ovenbird behaves as an administrator expects of a Debian service."""

import re
import time

import pytest
from tests.hosts.images import root_with_all
from tests.hosts.machine import Machine
from tests.hosts.package_contents_support import await_healthy
from tests.waiting import eventually_sync

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1800)]
AS_USER = ("setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups", "env", "HOME=/nonexistent")


@pytest.fixture(scope="module")
def host(package, disks, wires):
    made = Machine("h1", 68, root_with_all("bookworm"), disks / "service", wires, installed=package)
    try:
        made.boot()
        said = made.do("sh", "-c", "ovenbird init --uplink ext=eth1 2>&1", timeout_s=120)
        assert "h1 uses the userspace datapath" in said
        assert "the addresses of eth0 move to the bridge br-phy" in said
        await_healthy(made)
        yield made
    finally:
        made.remove()


def pid_of(host, daemon):
    return host.do("sh", "-c", f"cat /run/*/{daemon}.pid").strip()


def test_journal_has_the_priority_of_each_line(host):
    since = f"--since=@{time.time():.6f}"
    host.do("systemctl", "kill", "--signal=KILL", "ovenbird-ovn-northd")

    def logged(*options):
        return host.do("journalctl", "--unit=ovenbird", "--output=cat", "--quiet", since, *options).splitlines()

    eventually_sync(lambda: logged("OVENBIRD_EVENT=daemon.started", "OVENBIRD_DAEMON=ovn-northd"), within_s=30)
    warnings = logged("--priority=warning")
    assert any(line.startswith("daemon.died daemon=ovn-northd pid=") for line in warnings)
    assert not any(line.startswith("daemon.started") for line in warnings)
    await_healthy(host)


@pytest.mark.parametrize(
    "command",
    [
        "status",
        "get",
        "host list",
        "events",
        "port list",
        "backup list",
        "backup create",
        "db exec ovn-nbctl show",
        "db export /tmp/export",
        "init",
        "host reset --dry-run",
    ],
)
def test_user_without_permission_is_told_to_use_sudo(host, command):
    done = host.run(*AS_USER, "ovenbird", *command.split())
    assert not done.ok
    assert "sudo" in done.stderr, done.stderr


def test_status_shows_the_latest_backup_and_its_copy(host):
    def line():
        return re.search(r"backups: +(.*)", host.run("ovenbird", "status").stdout)[1]

    assert re.fullmatch("latest: made .* on h1; copied off site: none", line())
    command = host.path("/etc/ovenbird/backup-command")
    command.write_text('#!/bin/sh\nexec cp "$1" ~/copied\n')
    command.chmod(0o700)
    eventually_sync(lambda: re.search("copied off site: made .* on h1", line()), within_s=30, every_s=1)


@pytest.mark.parametrize(("unit", "daemon"), [("openvswitch-switch", "ovs-vswitchd"), ("ovn-host", "ovn-controller")])
def test_restart_of_debians_unit_fails_and_names_the_command_that_works(host, unit, daemon):
    before = pid_of(host, daemon)
    refused = host.run("systemctl", "restart", unit)
    assert not refused.ok
    assert f"systemctl status {unit}" in refused.stderr
    command = re.search("run: (.*)", host.run("systemctl", "status", "--full", unit).stdout)[1]
    assert pid_of(host, daemon) == before
    host.do("sh", "-c", command)
    assert pid_of(host, daemon) != before
    await_healthy(host)
    host.do("systemctl", "start", unit)


def test_host_list_shows_the_datapath(host):
    bridge_type = host.do("ovs-vsctl", "get", "Bridge", "br-int", "datapath_type")
    assert host.do("ovenbird", "host", "list").split()[-1] == ("userspace" if "netdev" in bridge_type else "kernel")


@pytest.mark.destructive
def test_removal_frees_debians_units_and_the_purge_of_the_last_host_leaves_nothing_running(host):
    host.do("dpkg", "--remove", "ovenbird", timeout_s=120)
    assert host.do("systemctl", "show", "--value", "--property=RefuseManualStop", "openvswitch-switch") == "no\n"

    assert "the cluster no longer exists" in host.do("dpkg", "--purge", "ovenbird", timeout_s=120)
    eventually_sync(lambda: not host.run("pgrep", "--full", "[o]vn-|[o]vnnb_db|[o]vnsb_|[o]venbird.db").ok, within_s=5)
    assert host.do("ss", "--no-header", "--listening", "--tcp", "--numeric") == ""
    assert len(list(host.path("/var/lib/ovn").glob("*.db.removed-*"))) == 2
    assert not host.path("/etc/ovenbird/monitor-token").exists()
