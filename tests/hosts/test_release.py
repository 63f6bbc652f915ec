"""The files of `scripts/release`: two builds are identical, and Debian 13 installs, upgrades and purges them."""

import os
import re
import shutil
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path

import pytest
from tests.cache import CHECKOUT
from tests.hosts.containers_support import LXC
from tests.hosts.images import root_with_downloads
from tests.hosts.machine import Machine, reboot
from tests.hosts.manual import CENTRAL, INSTALL, tutorial_site
from tests.hosts.package_upgrade_support import earlier_cluster, undisturbed
from tests.hosts.wires import OUTSIDE
from tests.waiting import eventually_sync
from tools.release import cut

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1800)]
KEY, NUMBER, DEBIAN, WEB = "release@example.org", "99.0.0", "trixie", "172.16.0.130"


def run(*words, **options):
    return subprocess.run(words, stdout=subprocess.PIPE, text=True, check=True, timeout=900, **options).stdout.strip()


def release(directory, *words, **environment):
    return run(sys.executable, "-m", "tools.release", *words, cwd=directory, env=os.environ | environment)


def copy(source, target):
    """Copy the sources to another path, with new times."""

    def skipped(directory, names):
        at_top = (".[!p]*", ".pytest_cache", "reports", "dist", "tests") if Path(directory) == source else ()
        return shutil.ignore_patterns("__pycache__", *at_top)(directory, names)

    return shutil.copytree(source, target, copy_function=shutil.copy, ignore=skipped)


def lines_of(file: Path):
    return file.read_text().splitlines()


def package_in(directory: Path):
    (package,) = directory.glob("apt/*.deb")
    return package


def install_from(directory: Path, host: Machine):
    """Use the directory as a repository. The machine has no network, so apt updates no other source."""
    shutil.copytree(directory, host.path("/srv/ovenbird"))
    source = "deb [signed-by=/srv/ovenbird/ovenbird.asc] file:/srv/ovenbird/apt ./\n"
    host.path("/etc/apt/sources.list.d/ovenbird.list").write_text(source)
    only_ours = ("-oDir::Etc::SourceList=/dev/null", "--no-list-cleanup")
    host.do("apt-get", *only_ours, "update", "--error-on=any", timeout_s=120)
    host.do("apt-get", "install", "--yes", "--no-install-recommends", "ovenbird", timeout_s=600)
    assert host.do("ovenbird", "--version").split()[-1] == NUMBER


@pytest.fixture(scope="module")
def sources(tmp_path_factory):
    directory = copy(CHECKOUT, tmp_path_factory.mktemp("release") / "sources")
    changelog = directory / "CHANGELOG.md"
    changelog.write_text(changelog.read_text().replace("\n## [", "\n## [Unreleased]\n\n## [", 1))
    cut(directory, NUMBER, datetime.now(UTC))  # the command also asks conda-forge for newer packages
    return directory


@pytest.fixture(scope="module")
def signed(sources, tmp_path_factory):
    """The directory of a signed release."""
    keys = tmp_path_factory.mktemp("keys")
    run("gpg", f"--homedir={keys}", "--batch", "--passphrase=", "--quick-generate-key", KEY, "ed25519", "sign")
    try:
        directory = sources / release(sources, "--key", KEY, GNUPGHOME=str(keys))
        run("gpg", f"--homedir={keys}", "--verify", directory / "SHA256SUMS.asc", directory / "SHA256SUMS")
    finally:
        run("gpgconf", f"--homedir={keys}", "--kill", "gpg-agent")
    return directory


@pytest.fixture
def site(signed, disks, wires):
    with tutorial_site(package_in(signed), root_with_downloads(DEBIAN, *LXC), disks, wires) as site:
        yield site


def test_two_builds_are_identical(sources, signed, tmp_path):
    second = copy(sources, tmp_path / "second")
    unsigned = second / release(second)
    assert set(lines_of(unsigned / "SHA256SUMS")) < set(lines_of(signed / "SHA256SUMS"))
    run("sha256sum", "--check", "SHA256SUMS", cwd=signed)
    bundled = {line.split()[0] for line in lines_of(signed / "bundled-libraries.txt")}
    assert {"python", "openssl", "OpenSSL-in-cryptography", "pydantic"} <= bundled


def test_tutorial_serves_a_web_page_after_each_reboot_and_the_purge_leaves_nothing_running(site, signed, wires):
    def is_served():
        return wires.outside("curl", "--silent", "--max-time", "2", f"http://{WEB}/").stdout == "Hello from web1\n"

    for name in CENTRAL:
        install_from(signed, site[name])
    site.follow(INSTALL, "Steps")
    site.follow(INSTALL, "Verification")
    site.follow(INSTALL, "Serve a web page")
    assert is_served()
    assert wires.outside("ping", "-c2", "-W1", WEB).returncode == 1
    assert f"nameserver {OUTSIDE}" in site["h2"].do("lxc-attach", "web1", "--", "cat", "/etc/resolv.conf")

    for name in CENTRAL:
        site.await_verdict("healthy")
        reboot([site[name]])
        eventually_sync(is_served, within_s=60, every_s=1)
    site.await_verdict("healthy")
    assert not any("checksum" in warning for warning in site.status()["warnings"])

    site.follow(INSTALL, "Remove the web server")
    site.follow(INSTALL, "Rollback")
    site["h1"].do("ovenbird", "db", "move-leader", "h1")  # so that a leader is purged, whose agent is gone by then
    for name in reversed(CENTRAL):
        output = site[name].do("apt-get", "purge", "--yes", "ovenbird", timeout_s=300)
        assert ("no longer exists" if name == CENTRAL[0] else f"{name} was removed from the cluster") in output, output
    for name in CENTRAL:
        assert not re.findall(r".*(?:ovn|ovs|ovenbird|python).*", site[name].do("ss", "-Hltnp"))
        assert not re.findall(r".*(?:ovn-|ovn[ns]b|ovenbird).*", site[name].do("ps", "-eo", "args"))


def test_apt_upgrades_the_last_release_without_a_restart_or_a_lost_packet(signed, disks, wires):
    with earlier_cluster(DEBIAN, package_in(signed), disks, wires) as trio:
        declared = trio.declared()
        for machine in reversed(trio.all):
            with undisturbed(trio):
                install_from(signed, machine)
                trio.await_healthy()
        hosts = trio.all[0].ask("upgrade", "status")["hosts"]
        assert [host["versions"]["ovenbird"] for host in hosts] == [NUMBER] * len(trio.all)
        assert trio.declared() == declared
