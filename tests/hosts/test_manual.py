"""Runs the commands of the installation tutorial and of the disaster recovery page, as written, on Debian machines.

Each `sh` block of these pages starts with a comment that names its hosts, such as `# On h1`. A command must succeed
unless its comment gives an exit code. Only the placeholders TOKEN and FILE are substituted, from the output of earlier
commands. The tests provide each procedure's prerequisites and inject its failure. They run in order on one cluster.
"""

from __future__ import annotations

import hashlib
import json
import re
import shutil
import textwrap
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

import pytest
from tests.hosts.active_backup import active_and_standby, change, create_cluster
from tests.hosts.debs import Packages
from tests.hosts.images import CHECKOUT, required_packages, root_of, root_with
from tests.hosts.machine import Machine
from tests.hosts.pair import packages_of
from tests.hosts.wires import OUTSIDE, Wires
from tests.waiting import eventually_sync

from ovenbird.pki.ca import new_key, request
from ovenbird.pki.key_files import read_ca, write_host

pytestmark = [pytest.mark.lab, pytest.mark.timeout(3600)]

INSTALL = "tutorial/install.md"
RECOVERY = "troubleshooting/disaster-recovery.md"
RELEASE = "bookworm"
NUMBERS = {"h1": 1, "h2": 2, "h3": 3, "h4": 4, "n1": 5}
"""The last byte of each machine's address."""
CENTRAL = ("h1", "h2", "h3")
NB_FILE = "/var/lib/ovn/ovnnb_db.db"
KEYS = "/etc/ovenbird/tls"
PLACEHOLDERS = {"TOKEN": r"ovb1-\S+", "FILE": r"/var/lib/ovenbird/backups/\S+"}
"""How to find each placeholder's value in the output of an earlier command."""

_BLOCK = re.compile(r"^( *)```sh\n(.*?)^\1```", re.MULTILINE | re.DOTALL)
_COMMAND = re.compile(r"^.*<< 'EOF'\n(?s:.*?)\nEOF$|^.+$", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Command:
    """One command of the manual."""

    hosts: tuple[str, ...]
    text: str
    status: int


def commands(page: str, heading: str) -> list[Command]:
    """Return the commands of a section and its subsections."""
    text = (CHECKOUT / "docs" / page).read_text("utf-8")
    start = re.search(rf"^(##+) {re.escape(heading)}\n", text, re.MULTILINE)
    assert start is not None, f"{page} has no heading {heading!r}"
    section = re.split(rf"(?m)^#{{2,{len(start[1])}}} ", text[start.end() :])[0]
    found = []
    for _, block in _BLOCK.findall(section):
        comment, _, script = textwrap.dedent(block).partition("\n")
        assert comment.startswith("# On "), f"{page}: a block of {heading!r} does not name its host"
        hosts = tuple(re.split(", | and ", comment.removeprefix("# On ")))
        for command in _COMMAND.findall(script):
            status = re.search(r"#.* exit code (\d+)$", command)
            found.append(Command(hosts, command, int(status[1]) if status else 0))
    assert found, f"{page}: {heading!r} has no commands"
    return found


class Site:
    """The machines of the manual's examples."""

    def __init__(self, package: Path, disks: Path, wires: Wires) -> None:
        self.machines: dict[str, Machine] = {}
        self._package, self._disks, self._wires = package, disks, wires
        self._values: dict[str, str] = {}

    def __getitem__(self, name: str) -> Machine:
        return self.machines[name]

    def boot_new(self, *names: str, root: Path) -> None:
        """Boot fresh systems that have the package file in root's home directory."""
        for name in names:
            machine = self.machines[name] = Machine(name, NUMBERS[name], root, self._disks / name, self._wires)
            shutil.copy(self._package, machine.place(f"/root/{self._package.name}"))
            machine.power_on()
        for name in names:
            self[name].await_up()

    def install_new(self, *names: str, further: tuple[str, ...] = ()) -> None:
        """Boot fresh systems and install the package. The images have its dependencies, or else `further` packages."""
        self.boot_new(*names, root=root_with(RELEASE, *(further or required_packages())))
        (install,) = commands(INSTALL, "1. Install the package")
        self._run(Command(names, install.text, 0))

    def lose(self, *names: str) -> None:
        """Cut the power of machines and destroy their disks."""
        for name in names:
            self[name].pull_the_plug()
        for name in names:
            self.machines.pop(name).remove()

    def follow(self, page: str, heading: str) -> None:
        """Run the commands of a section, without any pause between them."""
        for command in commands(page, heading):
            self._run(command)

    def _run(self, command: Command) -> None:
        text = re.sub(rf"\b({'|'.join(PLACEHOLDERS)})\b", lambda found: self._values[found[1]], command.text)
        began_s = time.monotonic()
        words = ("sh", "-c", f"cd /root && {text}")
        with ThreadPoolExecutor() as pool:
            results = list(pool.map(lambda host: self[host].run(*words, timeout_s=1200), command.hosts))
        for host, result in zip(command.hosts, results, strict=True):
            output = result.stdout + result.stderr
            print(f"{host}# {command.text}    [{time.monotonic() - began_s:.0f} s]\n{output[-2000:]}")  # noqa: T201
            assert result.status == command.status, f"`{command.text}` on {host}: status {result.status}: {output}"
            for name, pattern in PLACEHOLDERS.items():
                if values := re.findall(pattern, output):
                    self._values[name] = max(values)  # the newest backup

    def status(self, host: str = "h1") -> dict:
        """Return the cluster's status, or {} if the API does not respond."""
        return json.loads(self[host].run("ovenbird", "status", "-o", "json").stdout or "{}")

    def await_verdict(self, verdict: str, host: str = "h1") -> None:
        """Wait until the cluster has this health status."""
        eventually_sync(lambda: self.status(host).get("verdict") == verdict, within_s=120, every_s=1)

    def objects(self) -> str:
        """Return the declared objects."""
        return self["h1"].do("ovenbird", "get", "-o", "yaml")

    def assert_recovered(self, objects: str, central: tuple[str, ...] = CENTRAL) -> None:
        """Check the members and the objects, and that every workload reaches vm1 and the upstream router."""
        databases = json.loads(self["h1"].do("ovenbird", "db", "members", "-o", "json"))["databases"]
        for database in databases.values():
            assert sorted((one["host"], one["life"]) for one in database["members"]) == [
                (host, "lives") for host in central
            ]
        assert self.objects() == objects
        attachments = json.loads(self["h1"].do("ovenbird", "port", "list", "-o", "json"))["attachments"]
        assert {one["node"] for one in attachments} == self.machines.keys()
        for one in attachments:
            for address in ("192.168.1.11", OUTSIDE):
                self[one["node"]].do("ip", "netns", "exec", one["port"], "ping", "-c", "1", "-w", "10", address)

    def remove(self) -> None:
        """Stop all machines and delete their disks."""
        self.lose(*self.machines)


@pytest.fixture(scope="module")
def installed(packages: Packages, disks: Path, wires: Wires) -> Iterator[Site]:
    """Three bare machines after the steps of the tutorial."""
    site = Site(packages(RELEASE), disks / "manual", wires)
    try:
        site.boot_new(*CENTRAL, root=root_of(RELEASE))
        site.follow(INSTALL, "Steps")
        yield site
    finally:
        site.remove()


@pytest.fixture
def site(installed: Site) -> Site:
    """The tutorial's cluster, healthy."""
    installed.await_verdict("healthy")
    return installed


@pytest.fixture
def with_compute_host(site: Site) -> Site:
    """The same cluster with the compute host n1, which runs the workload vm4."""
    if "n1" not in site.machines:
        site.install_new("n1")
        site["n1"].do(*site["h1"].do("ovenbird", "host", "add", "n1", "--roles", "compute").split(), timeout_s=300)
        site.await_verdict("healthy")
        site["h1"].do("sh", "-c", "echo '{kind: Port, name: vm4, spec: {network: blue}}' | ovenbird apply -f -")
        site["h1"].do("ovenbird", "port", "attach", "vm4", "--node", "n1", "--wait", timeout_s=120)
    return site


def stop_northbound(machine: Machine) -> None:
    machine.do("systemctl", "stop", "ovenbird", "ovenbird-ovnnb_db")


def test_every_section_with_commands_has_a_test() -> None:
    source = Path(__file__).read_text("utf-8")
    for name, page in (("INSTALL", INSTALL), ("RECOVERY", RECOVERY)):
        for section in re.split(r"(?m)^## ", (CHECKOUT / "docs" / page).read_text("utf-8")):
            heading = section.partition("\n")[0]
            assert "```sh" not in section or f'follow({name}, "{heading}")' in source, heading


@pytest.mark.pacemaker
def test_stale_standby_is_promoted_after_the_active_host_is_lost(
    packages: Packages, tmp_path: Path, wires: Wires
) -> None:
    """Uses a cluster of its own, so it runs before the tutorial's machines take the same addresses."""
    site = Site(packages(RELEASE), tmp_path, wires)
    with create_cluster(RELEASE, packages, tmp_path, wires) as trio:
        site.machines = trio.machines
        if active_and_standby(trio)[0] is not site["h1"]:
            site["h1"].do("ovenbird", "db", "move-leader", "h2", timeout_s=120)
            trio.await_healthy()
        objects = site.objects()
        site["h2"].pull_the_plug()
        eventually_sync(lambda: site["h1"].run(*change("unreplicated")).ok, within_s=60, every_s=1)
        site.lose("h1")
        site["h2"].boot()
        site.install_new("h1", further=packages_of(RELEASE))
        site.await_verdict("down", host="h2")
        site.follow(RECOVERY, "The active host of two is lost")
        site.assert_recovered(objects, central=("h1", "h2"))


def test_tutorial_ends_with_a_working_network(site: Site) -> None:
    site.follow(INSTALL, "Verification")
    site.assert_recovered(site.objects())


def test_deleted_objects_are_restored(site: Site) -> None:
    objects = site.objects()
    site["h1"].do("ovenbird", "backup", "create")  # stands in for the hourly backup
    site.follow(INSTALL, "Rollback")
    assert "blue" not in site.objects()
    site.follow(RECOVERY, "Objects were deleted by mistake")
    site.assert_recovered(objects)


def test_quorum_returns_with_the_hosts(site: Site) -> None:
    objects = site.objects()
    for name in ("h2", "h3"):
        site[name].pull_the_plug()
    site.await_verdict("down")
    site["h2"].power_on()
    site.follow(RECOVERY, "Quorum is temporarily lost")
    site["h3"].boot()
    site.await_verdict("healthy")
    site.assert_recovered(objects)


def test_lost_central_host_is_reinstalled_with_its_settings(site: Site) -> None:
    objects = site.objects()
    site["h1"].do("sh", "-c", "(ovenbird get host h3 -o yaml; echo '  weight: 7') | ovenbird apply -f -")
    site.lose("h3")
    site.install_new("h3")
    site.follow(RECOVERY, "One central host is lost: reinstall it")
    site.assert_recovered(objects)
    assert "weight: 7" in site["h1"].do("ovenbird", "get", "host", "h3", "-o", "yaml")


def test_permanently_lost_quorum_is_recovered(site: Site) -> None:
    objects = site.objects()
    site.lose("h2", "h3")
    site.install_new("h2", "h3")
    site.follow(RECOVERY, "Quorum is permanently lost")
    site.assert_recovered(objects)


def test_database_with_two_damaged_files_is_recovered(site: Site) -> None:
    objects, damaged = site.objects(), [site["h2"], site["h3"]]
    for machine in damaged:
        stop_northbound(machine)
        content = bytearray(machine.path(NB_FILE).read_bytes())
        content[len(content) // 2] ^= 1
        machine.path(NB_FILE).write_bytes(content)
    for machine in damaged:
        machine.do("systemctl", "start", "ovenbird")
    site.await_verdict("down")
    site.follow(RECOVERY, "A database file is damaged")
    site.assert_recovered(objects)


def test_database_with_two_inconsistent_members_is_recovered(site: Site) -> None:
    objects, inconsistent = site.objects(), [site["h2"], site["h3"]]
    site["h1"].do("ovenbird", "db", "exec", "ovn-nbctl", "ls-add", "skipped")
    eventually_sync(lambda: all('"skipped"' in machine.read(NB_FILE) for machine in inconsistent), within_s=30)
    for machine in inconsistent:
        stop_northbound(machine)
        make_entry_inapplicable(machine.path(NB_FILE), "skipped")
    for machine in inconsistent:
        machine.do("systemctl", "start", "ovenbird")
    eventually_sync(lambda: "recover" in json.dumps(site.status().get("reasons")), within_s=120, every_s=1)
    eventually_sync(lambda: "--inconsistent" in site["h1"].run("ovenbird", "db", "recover").stderr, within_s=60)
    site.follow(RECOVERY, "A member is inconsistent")
    site.assert_recovered(objects)
    assert "skipped" in site["h3"].do("ovn-nbctl", "--no-leader-only", "ls-list")


def make_entry_inapplicable(file: Path, switch: str) -> None:
    """Make the log entry that created a switch also delete a row that does not exist, with valid checksums."""
    records = [json.loads(line) for line in file.read_bytes().split(b"\n")[1:-1:2]]
    entry = next(record for record in records if f'"{switch}"' in json.dumps(record))
    entry["data"][1]["Logical_Switch"]["00000000-0000-4000-8000-000000000001"] = None
    lines = [f"{json.dumps(record)}\n" for record in records]
    file.write_text(
        "".join(f"OVSDB CLUSTER {len(line)} {hashlib.sha1(line.encode()).hexdigest()}\n{line}" for line in lines)
    )


def test_host_with_an_expired_certificate_rejoins(with_compute_host: Site) -> None:
    site = with_compute_host
    objects, machine = site.objects(), site["n1"]
    ca, key = read_ca(site["h1"].path(KEYS)), new_key()
    assert ca is not None
    expired = ca.sign(request(key, "n1"), "n1", machine.address, life=timedelta(seconds=-5))
    machine.power_off()
    write_host(machine.place(f"{KEYS}/host.pem").parent, key=key, certificate=expired, trusted=ca.certificate)
    machine.boot()
    site.await_verdict("degraded")
    site.follow(RECOVERY, "A host certificate has expired")
    site.assert_recovered(objects)


def test_cluster_is_restored_from_a_backup_after_all_central_hosts_are_lost(with_compute_host: Site) -> None:
    site = with_compute_host
    objects = site.objects()
    site["h1"].do("ovenbird", "db", "exec", "ovn-nbctl", "ls-add", "manual")
    site["h1"].do("sh", "-c", "ovenbird backup create - > /root/off-site")
    backup = site["h1"].path("/root/off-site").read_bytes()
    site.lose(*CENTRAL)
    site.install_new(*CENTRAL)
    site["h1"].path("/root/backup.tar.gz").write_bytes(backup)
    site.follow(RECOVERY, "All central hosts are lost")
    site.assert_recovered(objects)
    assert "(manual)" in site["h1"].do("ovenbird", "db", "exec", "ovn-nbctl", "ls-list")


def test_lost_central_host_is_replaced_under_another_name(site: Site) -> None:
    objects = site.objects()
    site.lose("h3")
    site.install_new("h4")
    site.follow(RECOVERY, "One central host is lost: replace it")
    site.assert_recovered(objects, central=("h1", "h2", "h4"))
