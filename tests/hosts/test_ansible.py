"""The playbook on Debian 13 machines. The tests of the first site build on each other."""

import shutil
from uuid import uuid4

import pytest
from tests.hosts.ansible_support import ControlNode
from tests.hosts.images import root_with_all
from tests.hosts.manual import CENTRAL, ManualMachines
from tests.hosts.package_upgrade_support import earlier_cluster, undisturbed
from tools.release import index_repository

pytestmark = [pytest.mark.lab, pytest.mark.timeout(3600)]

DEBIAN = "trixie"
UUID_FILE = "/var/lib/ovenbird/cluster.uuid"


@pytest.fixture(scope="module")
def site(package, disks, wires):
    site = ManualMachines(package, disks, wires)
    try:
        site.boot_new(*CENTRAL, root=root_with_all(DEBIAN))
        yield site
    finally:
        site.remove()


@pytest.fixture(scope="module")
def control(site, package, tmp_path_factory):
    node = ControlNode(tmp_path_factory.mktemp("control"), ovenbird_package=str(package))
    for machine in site.machines.values():
        node.add(machine)
    return node


def converges(control, hosts, state):
    """Check that check mode names these hosts and changes nothing, and that only the first real run changes them."""
    before = state()
    assert control.succeeds("--check") == hosts
    assert state() == before
    assert control.succeeds("-vvv") == hosts
    assert control.succeeds() == set()


def uuids(site):
    return {name: machine.read(UUID_FILE) for name, machine in site.machines.items()}


def roles(site):
    return {host["name"]: sorted(host["roles"]) for host in site["h2"].ask("host", "list")["hosts"]}


@pytest.mark.before("site")
def test_upgrade_from_the_last_release_goes_host_by_host_and_stops_if_the_cluster_is_unhealthy(
    package, tmp_path, wires
):
    source = "deb [trusted=yes] file:/srv/apt ./"
    control = ControlNode(tmp_path / "control", ovenbird_apt_source=source, ovenbird_timeout_s=120)
    (tmp_path / "apt").mkdir()
    index_repository(tmp_path / "apt" / shutil.copy(package, tmp_path / "apt"), None)
    with earlier_cluster(DEBIAN, package, tmp_path, wires) as trio:
        first, second, third = trio.all
        for machine in trio.all:
            control.add(machine)
            shutil.copytree(tmp_path / "apt", machine.path("/srv/apt"))

        def versions():
            return [machine.do("ovenbird", "--version") for machine in trio.all]

        old, declared = versions(), trio.declared()
        assert control.succeeds("--check") == {machine.name for machine in trio.all}
        assert versions() == old
        # The new package's agent cannot start on the second host.
        second.do("sh", "-c", "mkdir -p /run/systemd/system/ovenbird.service.d")
        broken = second.path("/run/systemd/system/ovenbird.service.d/broken.conf")
        broken.write_text("[Service]\nExecStartPre=/bin/false\n")
        assert not control.play("-e", "ovenbird_timeout_s=45").is_ok
        assert (first.do("ovenbird", "--version") != old[0], third.do("ovenbird", "--version")) == (True, old[2])
        broken.unlink()
        second.do("sh", "-c", "systemctl daemon-reload; systemctl reset-failed")
        with undisturbed(trio):
            assert third.name in control.succeeds()
        assert control.succeeds() == set()
        assert len(set(versions())) == 1
        assert trio.declared() == declared


def test_no_cluster_is_created_while_a_host_does_not_answer(site, control):
    control.disconnect("h3")
    play = control.play()
    control.add(site["h3"])
    assert (play.is_ok, play.changed, "h3 did not answer" in play.output) == (False, set(), True), play.output


def test_three_hosts_are_installed(site, control):
    converges(control, set(CENTRAL), lambda: [site[name].run("dpkg", "-s", "ovenbird").ok for name in CENTRAL])
    assert roles(site) == {name: ["central", "compute", "gateway"] for name in CENTRAL}
    assert "ovb1-" not in "".join(site[name].do("journalctl", "--no-pager") for name in CENTRAL)


def test_host_is_added_and_gets_other_roles(site, control):
    site.boot_new("h4", root=root_with_all(DEBIAN))
    control.add(site["h4"], ovenbird_roles=["compute"], ovenbird_uplinks={})
    converges(control, {"h4"}, lambda: roles(site))
    assert roles(site)["h4"] == ["compute"]
    control.add(site["h4"], ovenbird_roles=["gateway", "compute"])
    converges(control, {"h4"}, lambda: roles(site))
    assert site["h1"].ask("get", "host", "h4")["spec"]["uplinks"] == {"ext": "eth1"}


def test_reinstalled_first_host_joins_the_cluster_of_the_others(site, control):
    before = uuids(site)
    site.lose("h1")
    site.boot_new("h1", root=root_with_all(DEBIAN))
    site.install("h1")
    refused = site["h1"].run("ovenbird", "init", "--peers", f"{site['h2'].address},{site['h3'].address}")
    assert (refused.status, refused.stderr.count("is in a cluster")) == (3, 2), refused
    control.add(site["h1"])
    assert control.succeeds("--check", "--limit", "h1") == {"h1"}
    converges(control, {"h1"}, lambda: uuids(site))
    assert uuids(site) == before


def test_member_that_does_not_answer_fails_the_run(site, control):
    control.disconnect("h1")
    play = control.play()
    control.add(site["h1"])
    assert (play.is_ok, play.changed, "This host did not answer" in play.output) == (False, set(), True), play.output


def test_two_clusters_are_refused(site, control):
    site["h3"].do("systemctl", "stop", "ovenbird")
    site["h3"].path(UUID_FILE).write_text(f"{uuid4()}\n")
    play = control.play()
    assert (play.is_ok, play.changed, "different clusters" in play.output) == (False, set(), True), play.output
