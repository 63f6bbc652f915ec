"""An active-backup cluster of the last release is upgraded host by host under writes, and a host is then purged."""

from pathlib import Path

import pytest
from tests.hosts.active_backup import active, active_and_standby, await_more, create_cluster, writing
from tests.hosts.debs import of_commit
from tests.hosts.machine import Machine
from tests.hosts.trio import PACKAGE
from tests.hosts.wires import Wires
from tests.releases import LAST_RELEASE
from tests.waiting import eventually_sync

pytestmark = [pytest.mark.lab, pytest.mark.pacemaker, pytest.mark.timeout(3600)]
KEY_FILES = {"private-key": "host-key", "certificate": "host", "ca-cert": "ca"}


def standbys(machine: Machine) -> str:
    """Return the hosts that changes wait for, as the active database prints them."""
    select = '["Ovenbird", {"op": "select", "table": "Term", "where": [], "columns": ["standbys"]}]'
    return machine.run("ovsdb-client", "query", "unix:/run/ovenbird/db.sock", select).stdout


def invite(machine: Machine, server: Machine) -> str:
    """Try to create a join token with a host's own certificate, and return the answer."""
    keys = (f"--{option}=/etc/ovenbird/tls/{file}.pem" for option, file in KEY_FILES.items())
    insert = '["Ovenbird", {"op": "insert", "table": "Invitation", "row": {}}, {"op": "abort"}]'
    return machine.run("ovsdb-client", *keys, "transact", f"ssl:{server.address}:6661", insert).stdout


@pytest.mark.parametrize("first", ["standby", "active"])
def test_upgrade_loses_no_change_and_ends_with_confirmed_ones(
    package: Path, disks: Path, wires: Wires, pytestconfig: pytest.Config, first: str
) -> None:
    release = pytestconfig.getoption("--release")
    with create_cluster(release, of_commit(LAST_RELEASE, release), disks / first, wires) as site:
        here, there = active_and_standby(site)
        for machine in site.all:
            machine.path(PACKAGE).write_bytes(package.read_bytes())
        with writing(there, "upgrade") as count, site.no_packet_loss():
            await_more(count)
            site.install(there if first == "standby" else here)
            for former, successor in ((here, there), (there, here)):  # between the versions, in both directions
                assert active_and_standby(site) == (former, successor)
                successor.do("ovenbird", "db", "move-leader", former.name, timeout_s=60)
                await_more(count)
            site.await_healthy()
            for machine in (here if first == "standby" else there, site.all[2]):
                site.install(machine)
                await_more(count)
            eventually_sync(lambda: f'"{there.name}"' in standbys(here), within_s=60)
            eventually_sync(lambda: "prohibit" in invite(site.all[2], here), within_s=90, every_s=1)
            await_more(count)
            assert active_and_standby(site) == (here, there)
        with writing(there, "failover") as count:
            await_more(count)
            here.pull_the_plug()
            eventually_sync(lambda: active(site) is there, within_s=60)
            await_more(count)
        here.boot()
        assert active_and_standby(site) == (there, here)

        there.do("env", "OVENBIRD_FORCE=1", "apt-get", "purge", "--yes", "--autoremove", "ovenbird", timeout_s=600)
        assert active(site) is here
        eventually_sync(
            lambda: (found := here.run("ovenbird", "get", "hosts")).ok and there.name not in found.stdout, within_s=60
        )
        assert not there.run("systemctl", "is-active", "corosync").ok
        assert not any(
            there.path(file).exists() for file in ("/etc/corosync/authkey", "/var/lib/pacemaker/cib/cib.xml")
        )
