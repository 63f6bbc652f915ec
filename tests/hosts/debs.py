"""Builds Ovenbird's Debian packages for the test machines."""

from __future__ import annotations

import os
import subprocess
import tempfile
from collections.abc import Callable
from pathlib import Path

from tests.hosts.images import CACHE, CHECKOUT

SUFFIXES = {"bookworm": "deb12", "trixie": "deb13"}
Packages = Callable[[str], Path]
"""Returns this checkout's package for a Debian release: `packages("bookworm")`."""
_FAST = {"DPKG_DEB_COMPRESSOR_TYPE": "gzip", "DPKG_DEB_COMPRESSOR_LEVEL": "1"}


def build(release: str, directory: Path) -> Path:
    """Build this checkout's package in a directory."""
    words = [CHECKOUT / "scripts" / "package", "--directory", directory, SUFFIXES[release]]
    done = subprocess.run(words, stdout=subprocess.PIPE, text=True, check=True, timeout=3000, env=os.environ | _FAST)
    return Path(done.stdout.strip())


def of_commit(commit: str, release: str) -> Path:
    """Return the package of an earlier commit, built once by that commit's own script."""
    package = CACHE / f"ovenbird-{commit}-{SUFFIXES[release]}.deb"
    if package.exists():
        return package
    archive = subprocess.run(["git", "-C", CHECKOUT, "archive", commit], capture_output=True, timeout=120, check=False)
    assert archive.returncode == 0, f"{archive.stderr.decode()}: a shallow clone needs `git fetch --unshallow`"
    CACHE.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=CACHE) as work:
        subprocess.run(["tar", "--extract", "--directory", work], input=archive.stdout, check=True, timeout=120)
        Path(work, "scripts/setup").write_text("#!/bin/sh\n", encoding="utf-8")  # this checkout's tools will do
        Path(work, ".venv").symlink_to(CHECKOUT / ".venv")
        environment = os.environ | _FAST | {"PYTHONPATH": f"{work}/src"}
        subprocess.run([f"{work}/scripts/package"], check=True, timeout=3000, env=environment)
        (built,) = Path(work, "dist").glob(f"*+{SUFFIXES[release]}_*.deb")
        built.rename(package)
    return package


def version_of(package: Path) -> str:
    """Return the version that the package's `ovenbird` reports."""
    field = subprocess.check_output(["dpkg-deb", "--field", package, "Version"], text=True, timeout=60)
    return field.partition("+")[0]
