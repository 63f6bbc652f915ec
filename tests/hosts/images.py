"""Debian root file systems, created once with debootstrap(8) and cached between runs.

Each is the smallest system that boots. The packages that Ovenbird needs are in its apt cache, but are not installed.
The cache is outside the checkout, and is keyed by a hash of all inputs. Machines never write to these file systems.
"""

import functools
import json
import os
import re
import subprocess
from collections.abc import Callable
from pathlib import Path

from tests.cache import CHECKOUT, cached, digest

SUPPORTED = ("bookworm", "trixie")
SUITES = {"23.03": "bookworm", "25.03": "trixie", "26.03": "unstable", "26.09": "experimental"}
"""The suite that has each tested release of OVN."""
_PIN = r"Package: ovn-*\nPin: release a=experimental\nPin-Priority: 900\n"
_SYSTEM = "systemd,systemd-sysv,dbus,iproute2,iputils-ping,procps,ca-certificates"
_CERTIFICATES = "/etc/ssl/certs/ca-certificates.crt"
_STEP_S = 3600
_NSPAWN = ("systemd-nspawn", "--quiet", "--register=no", "--keep-unit", "--pipe")
MOUNT_OVERLAY = (
    'mount -t overlay machine -o "lowerdir=$1,upperdir=$2/disk,workdir=$2/work" "$2/root" && shift 2 && exec "$@"'
)
"""A shell script whose arguments are the read-only layers, a directory, and a command."""


def chosen(release: str) -> str:
    """Return the suite that `scripts/test --ovn` selects, or else the one that a test asks for."""
    return SUITES.get(os.environ.get("OVENBIRD_TEST_OVN", ""), release)


def root_of(release: str) -> Path:
    """Return the base root file system of a Debian release, and create it if necessary."""
    release = chosen(release)
    return _with_experimental(_base("unstable")) if release == "experimental" else _base(release)


def _base(release: str) -> Path:
    name = f"{release}-{digest(json.dumps(_steps(release, Path('/'))))}"
    return cached(name, lambda root: _run(*_steps(release, root)))


def _with_experimental(base: Path) -> Path:
    """Return Debian unstable with the OVN of experimental."""
    sources = f'echo deb "$1" experimental main >> "$0/sources.list"; printf "{_PIN}" > "$0/preferences.d/ovn"'
    return derived_root(
        base,
        f"{base.name}-experimental",
        lambda root: [
            ["sh", "-ec", sources, f"{root}/etc/apt", _mirror()],
            [*_apt(root), "update"],
            [*_apt(root), "install", "--yes", "--no-install-recommends", "--download-only", *required_packages()],
        ],
    )


def root_with(release: str, *packages: str) -> Path:
    """Return the base system with additional packages, whose services have never run."""
    return _with_packages(root_of(release), *packages)


def root_with_downloads(release: str, *packages: str) -> Path:
    """Return the base system, on which apt can install these packages without a network."""
    base = root_of(release)
    download = ("install", "--download-only", "--yes", "--no-install-recommends", *packages)
    return derived_root(base, f"{base.name}-downloads-{digest(*packages)}", lambda root: [[*_apt(root), *download]])


def _with_packages(base: Path, *packages: str) -> Path:
    name = f"{base.name}-{digest(*packages)}"
    install = ("install", "--yes", "--no-install-recommends", *packages)
    return derived_root(base, name, lambda root: [[*_apt(root, "--setenv=DEBIAN_FRONTEND=noninteractive"), *install]])


def root_with_all(release: str, *further: str) -> Path:
    """Return the base system with the dependencies of Ovenbird and its tests, and with additional packages."""
    root = root_with(release, *required_packages())
    return _with_packages(root, *further) if further else root


def root_with_ifupdown() -> Path:
    """Return Debian 12 with the packages that a host needs to have its address on its own OVS bridge."""
    return root_with("bookworm", "ifupdown", "openvswitch-switch")


def root_with_file(release: str, package: Path) -> Path:
    """Return the bare system with a package file installed. Its name must change when its content does."""
    base = root_of(release)
    install = ("install", "--yes", "--no-install-recommends", f"/root/{package.name}")
    return derived_root(
        base,
        f"{base.name}-{package.stem}",
        lambda root: [["cp", str(package), f"{root}/root"], [*_apt(root), *install]],
    )


def root_to_upgrade(release: str, newer: str) -> Path:
    """Return a system with Ovenbird's dependencies, whose apt cache has the packages for an upgrade to `newer`."""
    base = root_with_all(release)
    return derived_root(
        base,
        f"{base.name}-to-{newer}",
        lambda root: [
            ["sed", "-i", f"s/{release}/{newer}/", f"{root}/etc/apt/sources.list"],
            *_accept_dates(newer, root),
            [*_apt(root), "update"],
            [*_apt(root), "full-upgrade", "--download-only", "--yes"],
        ],
    )


def derived_root(base: Path, name: str, steps: Callable[[Path], list[list[str]]]) -> Path:
    """Return a cached copy of a root file system that the given commands have modified."""
    copy = ["cp", "--archive", "--reflink=auto", str(base)]
    return cached(name, lambda root: _run([*copy, str(root)], *steps(root), _remove_identity(root)))


def layer_with(package: Path, base: Path) -> Path:
    """Return an overlay layer that installs a package of `debs.build` on a root file system with its dependencies."""

    def create(directory: Path) -> None:
        for part in ("disk", "work", "root"):
            (directory / part).mkdir(parents=True)
        inside = [*_NSPAWN, f"--directory={directory}/root", "--private-network", f"--bind-ro={package}:/run/o.deb"]
        install = ["sh", "-c", MOUNT_OVERLAY, "sh", str(base), str(directory), *inside, "dpkg", "-i", "/run/o.deb"]
        _run(install, _remove_identity(directory / "disk"))

    return cached(f"{package.parent.name}-on-{digest(base)}", create, needs_network=False) / "disk"


def _remove_identity(root: Path) -> list[str]:
    return ["rm", "-f", f"{root}/etc/machine-id", f"{root}/etc/hostname", f"{root}/etc/resolv.conf"]


def _apt(root: Path, *options: str) -> list[str]:
    """Return the command that runs apt in a root file system. It uses this host's network only to fetch packages."""
    inside = [*_NSPAWN, f"--directory={root}"]
    return [*inside, *options, "--resolv-conf=copy-host", f"--bind-ro={_CERTIFICATES}", "apt-get", "--quiet"]


def _steps(release: str, root: Path) -> list[list[str]]:
    """Return the commands that create the base root file system."""
    apt = _apt(root)
    return [
        ["debootstrap", "--variant=minbase", f"--include={_SYSTEM}", release, str(root), _mirror()],
        ["chroot", str(root), "systemctl", "enable", "systemd-networkd"],
        ["chroot", str(root), "systemctl", "disable", "systemd-networkd-wait-online"],
        *_accept_dates(release, root),
        [*apt, "update"],
        [*apt, "install", "--download-only", "--yes", "--no-install-recommends", *required_packages()],
        _remove_identity(root),
    ]


def _accept_dates(release: str, root: Path) -> list[list[str]]:
    """Copy the host's settings for a snapshot mirror, in which the Release files of unstable have expired."""
    dates = 'apt-config dump Acquire::Check-Valid-Until Acquire::Check-Date > "$0/etc/apt/apt.conf.d/50dates"'
    return [] if release in SUPPORTED else [["sh", "-c", dates, str(root)]]


def required_packages() -> list[str]:
    """Return the packages that scripts/setup installs, and those that Ovenbird's own package depends on."""
    setup = (CHECKOUT / "scripts" / "setup").read_text().replace("\\\n", "")
    control = (CHECKOUT / "packaging" / "debian" / "control").read_text()
    found = [re.search(r'^PACKAGES="(.*)"', setup, re.M), re.search(r"^Depends: @PYTHON@, (.*)", control, re.M)]
    # Alternative dependencies are left to apt: the packages of scripts/setup pull in one of them.
    lists = (re.sub(r", [^,]*\|[^,]*", "", one[1]) for one in found if one is not None)
    return sorted({name for names in lists for name in re.split(r"[, ]+", names)})


@functools.cache
def _mirror() -> str:
    """Return the Debian mirror that this host's apt uses."""
    words = ["apt-get", "indextargets", "--format", "$(REPO_URI)", "Created-By: Packages", "Label: Debian"]
    found = subprocess.run(words, capture_output=True, text=True, check=True, timeout=60).stdout.split()
    assert found, "apt has no Debian package lists: run apt-get update"
    return found[0]


def _run(*commands: list[str]) -> None:
    for words in commands:
        done = subprocess.run(
            ["unshare", "--mount", *words],  # debootstrap mounts /proc, and lab tests compare this host's mounts
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=_STEP_S,
            check=False,
        )
        assert done.returncode == 0, f"{' '.join(words)[:200]} failed: {(done.stdout + done.stderr)[-3000:]}"
