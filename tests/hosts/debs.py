"""Builds Ovenbird's Debian packages for the test machines."""

import functools
import os
import subprocess
import tempfile
from pathlib import Path

from tests.cache import CACHE, CHECKOUT, cached, digest, remove_unused
from tools import interpreter, libraries
from tools.version import build_version, sources

SUFFIXES = {"bookworm": "deb12", "trixie": "deb13", "unstable": "py3.14", "experimental": "py3.14"}
"""Up to version 0.2.0, each Debian release had a package of its own."""
_FAST = {"DPKG_DEB_COMPRESSOR_TYPE": "gzip", "DPKG_DEB_COMPRESSOR_LEVEL": "1"}


@functools.cache
def build() -> Path:
    """Return this checkout's package, which is built once for each state of the sources."""

    def create(directory: Path) -> None:
        remove_unused("build-")
        words = [CHECKOUT / "scripts" / "package", "--directory", directory, "deb"]
        subprocess.run(words, stdout=subprocess.DEVNULL, check=True, timeout=3000, env=os.environ | _FAST)

    contents = (path.read_bytes() for path in sorted(sources(CHECKOUT)) if path.is_file())
    name = f"build-{digest(build_version(), *contents)}"
    is_fetched = libraries.directory().exists() and interpreter.directory().exists()
    (package,) = cached(name, create, needs_network=not is_fetched).iterdir()
    return package


def of_commit(commit: str, release: str) -> Path:
    """Return the package of an earlier commit, built once by that commit's own script."""
    return cached(f"ovenbird-{commit}-{SUFFIXES[release]}.deb", functools.partial(_build_commit, commit, release))


def _build_commit(commit: str, release: str, package: Path) -> None:
    archive = subprocess.run(["git", "-C", CHECKOUT, "archive", commit], capture_output=True, timeout=120, check=False)
    assert archive.returncode == 0, f"{archive.stderr.decode()}: a shallow clone needs `git fetch --unshallow`"
    with tempfile.TemporaryDirectory(dir=CACHE) as work:
        subprocess.run(["tar", "--extract", "--directory", work], input=archive.stdout, check=True, timeout=120)
        Path(work, "scripts/setup").write_text("#!/bin/sh\n")  # this checkout's tools will do
        Path(work, ".venv").symlink_to(CHECKOUT / ".venv")
        environment = os.environ | _FAST | {"PYTHONPATH": f"{work}/src"}
        subprocess.run([f"{work}/scripts/package"], check=True, timeout=3000, env=environment)
        (built,) = Path(work, "dist").glob(f"*+{SUFFIXES[release]}_*.deb")
        built.rename(package)


def version_of(package: Path) -> str:
    """Return the version that the package's `ovenbird` reports."""
    field = subprocess.check_output(["dpkg-deb", "--field", package, "Version"], text=True, timeout=60)
    return field.strip().partition("+")[0]
