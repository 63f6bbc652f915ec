"""Checks that the programs Ovenbird runs are installed and recent enough, without using a package manager."""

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
    """A program, and the Debian package that provides it."""

    name: str
    package: str
    oldest: str = ""
    """The oldest tested version; "" if any version works."""
    only_for: str = ""
    """For an optional program, the feature that needs it."""


HOST = (
    Program("ovn-northd", "ovn-central", oldest="23.03"),
    Program("ovn-controller", "ovn-host", oldest="23.03"),
    Program("ovsdb-server", "openvswitch-switch", oldest="3.1"),
    Program("ovs-vswitchd", "openvswitch-switch", oldest="3.1"),
    Program("nft", "nftables"),
    Program("ip", "iproute2"),
    Program("ethtool", "ethtool"),
    Program("ping", "iputils-ping"),
    # Not the udhcpc package: ifupdown would prefer it to dhcpcd, and get a different address at the next boot.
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
    """Return this process's environment with the sbin directories added to PATH."""
    return {**os.environ, "PATH": f"{os.environ.get('PATH', '')}:{_SBIN}", "LC_ALL": "C.UTF-8"}


def is_installed(name: str) -> bool:
    """Whether a program can be run."""
    return shutil.which(name, path=environment()["PATH"]) is not None


def output_of(*words: str) -> str:
    """Return a command's output; "" if it fails or is not installed."""
    try:
        return subprocess.run(
            words, stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace", check=True,
            timeout=_COMMAND_S, env=environment(),
        ).stdout  # fmt: skip
    except OSError, subprocess.SubprocessError:
        return ""


def absent(packages: Collection[str]) -> list[Program]:
    """Return the programs of these Debian packages that are not installed."""
    return [one for one in ALL if one.package in packages and not is_installed(one.name)]


def problems_with(programs: Collection[Program]) -> Iterator[Problem]:
    """Yield a problem for the required programs that are missing, and one for each that is too old."""
    if lacking := [one for one in programs if not one.only_for and not is_installed(one.name)]:
        yield not_installed(lacking)
    for program in (one for one in programs if one.oldest):
        version = version_in(output_of(program.name, "--version"))
        if is_older(version, program.oldest):
            message = f"{program.name} has version {version}; Ovenbird needs {program.oldest} or newer"
            yield Problem(message=message, hint="upgrade it")


def not_installed(programs: Collection[Program]) -> Problem:
    """Return the problem for these missing programs."""
    packages = " ".join(sorted({one.package for one in programs}))
    hint = f"apt install {packages}" if is_installed("apt-get") else f"install them; the Debian packages are {packages}"
    return Problem(message=f"programs are missing: {', '.join(one.name for one in programs)}", hint=hint)


def version_in(text: str) -> str:
    """Return the version in a program's --version output; "" if there is none."""
    found = re.search(r" (\d+(?:\.\d+)*)", text.partition("\n")[0])
    return found[1] if found else ""
