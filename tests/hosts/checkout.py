"""Copies this checkout to another Debian system, with the Python packages that scripts/setup installs there."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

from tests.cache import CHECKOUT, cached, digest
from tests.hosts.images import PYTHON, chosen, derived_root, root_with_all
from tests.shards import CI_PACKAGES

PLACE = "/srv/ovenbird"
_WHEELS = "/srv/wheels"
NOT_COPIED = (".git", ".venv", ".*_cache", "__pycache__", "dist")
_PIP_S = 1800
TOOLS = (*CI_PACKAGES, "git", "gcc", "libc6-dev", "keepalived")


def copy_checkout(disk: Path, release: str) -> None:
    """Copy the checkout to the disk of a stopped system, and configure its pip to use only local wheels."""
    shutil.copytree(CHECKOUT, disk / PLACE.lstrip("/"), ignore=shutil.ignore_patterns(*NOT_COPIED))
    shutil.copytree(wheels(release), disk / _WHEELS.lstrip("/"))
    (disk / "etc").mkdir(exist_ok=True)
    (disk / "etc/pip.conf").write_text(f"[global]\nno-index = true\nfind-links = {_WHEELS}\n", encoding="utf-8")


def root_with_tools(release: str, *packages: str) -> Path:
    """Return a root file system with the tests' Debian packages, those given, and the virtual environment."""
    base, found = root_with_all(release, *TOOLS, *packages), wheels(release)
    inside = ["systemd-nspawn", "--quiet", "--register=no", "--keep-unit", "--pipe", f"--bind-ro={found}:{_WHEELS}"]
    pip = f"{PLACE}/.venv/bin/pip install --quiet --no-index --find-links {_WHEELS}"
    install = f"python3 -m venv {PLACE}/.venv && {pip} --requirement /srv/requirements.txt"
    return derived_root(
        base,
        f"{base.name}-{found.name}",
        lambda root: [
            ["cp", str(CHECKOUT / "requirements.txt"), f"{root}/srv"],
            [*inside, f"--directory={root}", "sh", "-c", install],
        ],
    )


def wheels(release: str) -> Path:
    """Return a directory with the wheels of requirements.txt for the Python version of a Debian release."""
    python = PYTHON[chosen(release)]
    requirements = CHECKOUT / "requirements.txt"

    def create(half: Path) -> None:
        _pip("download", "--no-deps", "--python-version", python, "--requirement", str(requirements), "--dest", half)
        _pip("download", "--no-deps", "setuptools", "--dest", half)  # newer Pythons do not include it, and pbr needs it
        for source in half.glob("*.tar.gz"):
            _pip("wheel", "--no-deps", str(source), "--wheel-dir", half)
            source.unlink()

    return cached(f"wheels-{python}-{digest(requirements.read_text())}", create)


def _pip(*words: str | Path) -> None:
    command = [sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check", *map(str, words)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=_PIP_S, check=False)
    assert done.returncode == 0, f"pip {words[0]} failed: {done.stderr[-3000:]}"
