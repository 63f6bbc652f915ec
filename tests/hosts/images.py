"""Debian root file systems, created once with debootstrap(8) and cached between runs.

Each is the smallest system that boots. The packages that Ovenbird needs are in its apt cache, but are not installed.
The cache is outside the checkout, and is keyed by a hash of all inputs. Machines never write to these file systems.
"""

from __future__ import annotations

import fcntl
import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

CACHE = Path(os.environ.get("OVENBIRD_TEST_CACHE", "/var/cache/ovenbird-tests"))
CHECKOUT = Path(__file__).resolve().parents[2]
PYTHON = {"bookworm": "3.11", "trixie": "3.13"}
"""The supported Debian releases and their Python versions."""
_SYSTEM = "systemd,systemd-sysv,dbus,iproute2,iputils-ping,procps,ca-certificates"
_CERTIFICATES = "/etc/ssl/certs/ca-certificates.crt"
_STEP_S = 3600


def root_of(release: str) -> Path:
    """Return the base root file system of a Debian release, and create it if necessary."""
    made_by = json.dumps(_steps(release, Path("/")))
    root = CACHE / f"{release}-{hashlib.sha256(made_by.encode()).hexdigest()[:12]}"
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / f"{root.name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not root.exists():
            print(  # noqa: T201
                f"creating a root file system for {release}; this takes a few minutes, once",
                file=sys.stderr,
                flush=True,
            )
            half = CACHE / f"{root.name}.half"
            shutil.rmtree(half, ignore_errors=True)
            for words in _steps(release, half):
                _run(words)
            half.rename(root)
    return root


def root_with(release: str, *packages: str) -> Path:
    """Return the base system with additional packages, whose services have never run."""
    return _with_packages(root_of(release), *packages)


def _with_packages(base: Path, *packages: str) -> Path:
    name = f"{base.name}-{hashlib.sha256(' '.join(packages).encode()).hexdigest()[:12]}"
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
            [*_apt(root), "update"],
            [*_apt(root), "full-upgrade", "--download-only", "--yes"],
        ],
    )


def derived_root(base: Path, name: str, steps: Callable[[Path], list[list[str]]]) -> Path:
    """Return a cached copy of a root file system that the given commands have modified."""
    root = CACHE / name
    with (CACHE / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not root.exists():
            half = CACHE / f"{name}.half"
            shutil.rmtree(half, ignore_errors=True)
            _run(["cp", "--archive", "--reflink=auto", str(base), str(half)])
            for words in steps(half):
                _run(words)
            _run(["rm", "-f", f"{half}/etc/machine-id", f"{half}/etc/hostname", f"{half}/etc/resolv.conf"])
            half.rename(root)
    return root


def _apt(root: Path, *options: str) -> list[str]:
    """Return the command that runs apt in a root file system. It uses this host's network only to fetch packages."""
    inside = ["systemd-nspawn", "--quiet", "--register=no", "--keep-unit", "--pipe", f"--directory={root}"]
    return [*inside, *options, "--resolv-conf=copy-host", f"--bind-ro={_CERTIFICATES}", "apt-get", "--quiet"]


def _steps(release: str, root: Path) -> list[list[str]]:
    """Return the commands that create the base root file system."""
    apt = _apt(root)
    return [
        ["debootstrap", "--variant=minbase", f"--include={_SYSTEM}", release, str(root), _mirror()],
        ["chroot", str(root), "systemctl", "enable", "systemd-networkd"],
        ["chroot", str(root), "systemctl", "disable", "systemd-networkd-wait-online"],
        [*apt, "update"],
        [*apt, "install", "--download-only", "--yes", "--no-install-recommends", *required_packages()],
        ["rm", "-f", f"{root}/etc/machine-id", f"{root}/etc/hostname", f"{root}/etc/resolv.conf"],
    ]


def required_packages() -> list[str]:
    """Return the packages that scripts/setup installs, and those that Ovenbird's own package depends on."""
    setup = (CHECKOUT / "scripts" / "setup").read_text(encoding="utf-8").replace("\\\n", "")
    control = (CHECKOUT / "packaging" / "debian" / "control").read_text(encoding="utf-8")
    found = [re.search(r'^PACKAGES="(.*)"', setup, re.M), re.search(r"^Depends: @PYTHON@, (.*)", control, re.M)]
    # Alternative dependencies are left to apt: the packages of scripts/setup pull in one of them.
    lists = (re.sub(r", [^,]*\|[^,]*", "", one[1]) for one in found if one is not None)
    return sorted({name for names in lists for name in re.split(r"[, ]+", names)})


def _mirror() -> str:
    """Return the Debian mirror that this host's apt uses."""
    words = ["apt-get", "indextargets", "--format", "$(REPO_URI)", "Created-By: Packages", "Label: Debian"]
    found = subprocess.run(words, capture_output=True, text=True, check=True, timeout=60).stdout.split()
    assert found, "apt has no Debian package lists: run apt-get update"
    return found[0]


def _run(words: list[str]) -> None:
    private = ["unshare", "--mount", *words]  # debootstrap mounts /proc, and lab tests compare this host's mounts
    done = subprocess.run(
        private,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        errors="replace",
        timeout=_STEP_S,
        check=False,
    )
    assert done.returncode == 0, f"{' '.join(words)[:200]} failed: {(done.stdout + done.stderr)[-3000:]}"
