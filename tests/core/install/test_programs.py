"""A system is checked by its installed programs, regardless of its distribution and package manager."""

from pathlib import Path

import pytest
from click.testing import CliRunner

from ovenbird.cli.hosts.agent import agent
from ovenbird.cli.hosts.join import init
from ovenbird.install import programs, system_setup
from ovenbird.install.system_setup import is_tested
from ovenbird.model.errors import UserError
from ovenbird.process import syscalls
from ovenbird_lab.cli.lab import lab


@pytest.fixture
def path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The only directory with programs."""
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(programs, "_SBIN", str(tmp_path))
    return tmp_path


def put(program: Path, output: str = "") -> None:
    program.write_text(f"#!/bin/sh\necho '{output}'\n")
    program.chmod(0o755)


@pytest.mark.parametrize(
    ("name", "output", "is_too_old"),
    [
        ("ovn-northd", "ovn-northd 23.03.1\nOpen vSwitch Library 3.1.0", False),
        ("ovn-northd", "ovn-northd 22.03.3\nOpen vSwitch Library 23.17.0", True),
        ("ovs-vswitchd", "ovs-vswitchd (Open vSwitch) 3.10.2-8.el9s", False),
        ("ovs-vswitchd", "ovs-vswitchd (Open vSwitch) 2.17.9", True),
        ("ovs-vswitchd", "no version", False),
        ("systemctl", "systemd 252 (252-46.el9_5.2)", False),
        ("systemctl", "systemd 249 (249.11-0ubuntu3)", True),
    ],
)
def test_a_version_older_than_the_tested_ones_is_a_problem(path: Path, name: str, output: str, is_too_old: bool):
    put(path / name, output)
    wanted = [program for program in (*programs.HOST, programs.SYSTEMD) if program.name == name]
    assert len(list(programs.problems_with(wanted))) == is_too_old


def test_without_dpkg_and_apt_the_missing_programs_are_named(path: Path):
    put(path / "corosync")
    lacking = tuple(system_setup.missing(["corosync", "pacemaker", "fence-agents"]))
    assert lacking == ("pacemaker",)
    with pytest.raises(UserError) as raised:
        system_setup.install(lacking)
    assert "pacemakerd" in raised.value.problems[0].message


def test_only_debian_12_and_13_count_as_tested():
    releases = [("debian", "12"), ("debian", "13"), ("debian", "11"), ("ubuntu", "12")]
    assert [is_tested({"ID": name, "VERSION_ID": number}) for name, number in releases] == [True, True, False, False]
    assert not is_tested({})


def test_a_kernel_without_pidfds_is_refused_at_the_start(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(syscalls, "_PIDFD_OPEN", -1)  # the kernel answers ENOSYS
    for command, words in ((agent, ["--root", str(tmp_path)]), (init, ["--dry-run"]), (lab, ["list"])):
        error = CliRunner().invoke(command, words).exception
        assert isinstance(error, UserError)
        assert error.code == "no_pidfd"
