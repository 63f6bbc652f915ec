"""Debian packages of Ovenbird for the machines."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Callable
from pathlib import Path

from tests.hosts.images import CHECKOUT

SUFFIXES = {"bookworm": "deb12", "trixie": "deb13"}
Packages = Callable[[str], Path]
"""Returns this checkout's package for a release of Debian: `packages("bookworm")`."""
_FAST = {"DPKG_DEB_COMPRESSOR_TYPE": "gzip", "DPKG_DEB_COMPRESSOR_LEVEL": "1"}


def build(release: str, directory: Path) -> Path:
    """Build this checkout's package in a directory."""
    words = [CHECKOUT / "scripts" / "package", "--directory", directory, SUFFIXES[release]]
    done = subprocess.run(words, stdout=subprocess.PIPE, text=True, check=True, timeout=3000, env=os.environ | _FAST)
    return Path(done.stdout.strip())
