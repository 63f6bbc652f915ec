"""The Python libraries that the Debian package bundles, cached between builds."""

from __future__ import annotations

import fcntl
import hashlib
import os
import platform
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[1]
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "ovenbird-package"
_PIP_S = 1800


def installed(python: str) -> Path:
    """Return a directory with Ovenbird's dependencies for this version of Python."""
    pins = CHECKOUT / "requirements.txt"
    wanted = tomllib.loads((CHECKOUT / "pyproject.toml").read_text("utf-8"))["project"]["dependencies"]
    options = ["--no-compile", "--python-version", python, "--only-binary", ":all:", *wanted]
    inputs = repr((options, platform.machine(), platform.libc_ver(), pins.read_text("utf-8")))
    site = CACHE / f"python{python}-{hashlib.sha256(inputs.encode()).hexdigest()[:12]}"
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / f"{site.name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not site.exists():
            partial = CACHE / f"{site.name}.partial"
            shutil.rmtree(partial, ignore_errors=True)
            pip = [sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check", "install"]
            subprocess.run([*pip, "--target", partial, "--constraint", pins, *options], check=True, timeout=_PIP_S)
            partial.rename(site)
    return site
