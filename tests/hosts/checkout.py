"""Copies this checkout to another Debian system, with the Python packages that scripts/setup installs there."""

import shutil
import subprocess
import sys
from pathlib import Path

from tests.cache import CHECKOUT, cached, digest
from tests.hosts.images import derived_root, root_with_all
from tests.shards import CI_PACKAGES
from tools import interpreter

PLACE = "/srv/ovenbird"
_WHEELS = "/srv/wheels"
PYTHON_HOME = "/opt/python"
PYTHON = f"{PYTHON_HOME}/bin/python3"
NOT_COPIED = (".git", ".venv", ".*_cache", "__pycache__", "dist")
_PIP_S = 1800
TOOLS = (*CI_PACKAGES, "git", "gcc", "libc6-dev", "keepalived")


def copy_checkout(disk: Path) -> None:
    """Copy the checkout to the disk of a stopped system, and configure its pip to use only local wheels."""
    shutil.copytree(CHECKOUT, disk / PLACE.lstrip("/"), ignore=shutil.ignore_patterns(*NOT_COPIED))
    shutil.copytree(wheels(), disk / _WHEELS.lstrip("/"))
    (disk / "etc").mkdir(exist_ok=True)
    (disk / "etc/pip.conf").write_text(f"[global]\nno-index = true\nfind-links = {_WHEELS}\n")


def copy_interpreter(place: Path) -> None:
    """Give a stopped system the interpreter that Debian lacks."""
    shutil.copytree(interpreter.installed(), place, symlinks=True)


def root_with_tools(release: str, *packages: str) -> Path:
    """Return a root file system with the tests' Debian packages, those given, and the virtual environment."""
    base, found = root_with_all(release, *TOOLS, *packages), wheels()
    inside = ["systemd-nspawn", "--quiet", "--register=no", "--keep-unit", "--pipe", f"--bind-ro={found}:{_WHEELS}"]
    pip = f"{PLACE}/.venv/bin/pip install --quiet --no-index --find-links {_WHEELS}"
    install = f"{PYTHON} -m venv {PLACE}/.venv && {pip} --requirement /srv/requirements.txt"
    return derived_root(
        base,
        f"{base.name}-{found.name}-{interpreter.directory().name}",
        lambda root: [
            ["cp", "--archive", str(interpreter.installed()), f"{root}{PYTHON_HOME}"],
            ["cp", str(CHECKOUT / "requirements.txt"), f"{root}/srv"],
            [*inside, f"--directory={root}", "sh", "-c", install],
        ],
    )


def wheels() -> Path:
    """Return a directory with the files of requirements.txt."""
    requirements = CHECKOUT / "requirements.txt"

    def create(half: Path) -> None:
        _pip("download", "--no-deps", "--requirement", str(requirements), "--dest", half)

    return cached(f"wheels-{interpreter.VERSION}-{digest(requirements.read_text())}", create)


def _pip(*words: str | Path) -> None:
    command = [sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check", *map(str, words)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=_PIP_S, check=False)
    assert done.returncode == 0, f"pip {words[0]} failed: {done.stderr[-3000:]}"
