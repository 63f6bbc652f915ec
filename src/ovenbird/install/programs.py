"""The programs that Ovenbird runs: whether a system has them, and in which versions. Needs no package manager."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from collections.abc import Collection, Iterator
from dataclasses import dataclass

from ovenbird.model.errors import Problem
from ovenbird.model.versions import is_older

_SBIN = "/usr/sbin:/sbin:/usr/bin:/bin"
_COMMAND_S = 30


@dataclass(frozen=True, slots=True)
class Program:
    """A program, and the Debian package that has it."""

    name: str
    package: str
    oldest: str = ""
    """The oldest version that is tested; "" if any will do."""
    only_for: str = ""
    """What does not work without it, if everything else does."""


HOST = (
    Program("ovn-northd", "ovn-central", oldest="23.03"),
    Program("ovn-controller", "ovn-host", oldest="23.03"),
    Program("ovsdb-server", "openvswitch-switch", oldest="3.1"),
    Program("ovs-vswitchd", "openvswitch-switch", oldest="3.1"),
    Program("nft", "nftables"),
    Program("ip", "iproute2"),
    Program("ethtool", "ethtool"),
    Program("ping", "iputils-ping"),
    # Not the package udhcpc: ifupdown would prefer it to dhcpcd, and get another address at the next boot.
    Program("busybox", "busybox", only_for="DHCP on a bridge, and in the namespaces of `ovenbird port attach`"),
    Program("bird", "bird2", only_for="BGP"),
)
SYSTEMD = Program("systemctl", "systemd", oldest="252")
PACEMAKER = (
    Program("corosync", "corosync"),
    Program("pacemakerd", "pacemaker"),
    Program("cibadmin", "pacemaker-cli-utils"),
    Program("/usr/lib/ocf/resource.d/heartbeat/IPaddr2", "resource-agents"),
)
WITNESS = (
    Program("corosync-qnetd-certutil", "corosync-qnetd"),
    Program("corosync-qdevice-net-certutil", "corosync-qdevice"),
)
ALL = (*HOST, *PACEMAKER, *WITNESS)


def environment() -> dict[str, str]:
    """Return this process's environment, with the directories of administrators' programs in PATH."""
    return {**os.environ, "PATH": f"{os.environ.get('PATH', '')}:{_SBIN}", "LC_ALL": "C.UTF-8"}


def is_installed(name: str) -> bool:
    """Whether a program can be run."""
    return shutil.which(name, path=environment()["PATH"]) is not None


def output_of(*words: str) -> str:
    """Return what a command prints; "" if it fails or is not installed."""
    try:
        return subprocess.run(
            words, stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace", check=True,
            timeout=_COMMAND_S, env=environment(),
        ).stdout  # fmt: skip
    except (OSError, subprocess.SubprocessError):
        return ""


def absent(packages: Collection[str]) -> list[Program]:
    """Return the programs of these Debian packages that are not installed."""
    return [one for one in ALL if one.package in packages and not is_installed(one.name)]


def problems_with(programs: Collection[Program]) -> Iterator[Problem]:
    """Yield which of the essential ones are missing or too old."""
    if lacking := [one for one in programs if not one.only_for and not is_installed(one.name)]:
        yield not_installed(lacking)
    for program in (one for one in programs if one.oldest):
        version = version_in(output_of(program.name, "--version"))
        if is_older(version, program.oldest):
            message = f"{program.name} has version {version}; Ovenbird needs {program.oldest} or newer"
            yield Problem(message=message, hint="upgrade it")


def not_installed(programs: Collection[Program]) -> Problem:
    """Return the problem that these programs are missing."""
    packages = " ".join(sorted({one.package for one in programs}))
    hint = f"apt install {packages}" if is_installed("apt-get") else f"install them; Debian has them in {packages}"
    return Problem(message=f"programs are missing: {', '.join(one.name for one in programs)}", hint=hint)


def version_in(text: str) -> str:
    """Return the version in a program's answer to --version; "" if there is none."""
    found = re.search(r" (\d+(?:\.\d+)*)", text.partition("\n")[0])
    return found[1] if found else ""
