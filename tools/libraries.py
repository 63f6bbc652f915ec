"""The Python libraries that the Debian package bundles, cached between builds."""

from __future__ import annotations

import fcntl
import hashlib
import os
import platform
import re
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from importlib.metadata import Distribution
from pathlib import Path

import click
from tools.version import CHECKOUT

CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "ovenbird-package"
APACHE = "The Apache License 2.0 is in /usr/share/common-licenses/Apache-2.0."
_LICENSE = re.compile("LICEN[CS]E|COPYING|NOTICE")
_PINS = CHECKOUT / "requirements.txt"
_PIP_S = 1800


def directory_of(python: str) -> Path:
    """Return where `installed` keeps the dependencies for this version of Python."""
    inputs = repr((_options(python), platform.machine(), platform.libc_ver(), _PINS.read_text("utf-8")))
    return CACHE / f"python{python}-{hashlib.sha256(inputs.encode()).hexdigest()[:12]}"


def _options(python: str) -> list[str]:
    wanted = tomllib.loads((CHECKOUT / "pyproject.toml").read_text("utf-8"))["project"]["dependencies"]
    return ["--no-compile", "--python-version", python, "--only-binary", ":all:", *wanted]


def installed(python: str) -> Path:
    """Return a directory with Ovenbird's dependencies for this version of Python."""
    site, options = directory_of(python), _options(python)
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / f"{site.name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not site.exists():
            partial = CACHE / f"{site.name}.partial"
            shutil.rmtree(partial, ignore_errors=True)
            pip = [sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check", "install"]
            words = [*pip, "--target", str(partial), "--constraint", str(_PINS), *options]
            if subprocess.run(words, check=False, timeout=_PIP_S).returncode:
                raise click.ClickException(
                    f"pip could not download the libraries for Python {python}; its output is above. Check that it "
                    "reaches a package index, and that requirements.txt has wheels for that Python"
                )
            partial.rename(site)
    return site


def oldest_libc(site: Path) -> str:
    """Return the oldest glibc version that all of these libraries support."""
    wheels = [re.findall(r"manylinux_2_(\d+)_", path.read_text("utf-8")) for path in site.glob("*.dist-info/WHEEL")]
    return f"2.{max((min(map(int, minors)) for minors in wheels if minors), default=17)}"


def versions(site: Path) -> list[tuple[str, str]]:
    """Return the name and the version of each library, including the OpenSSL that is linked into cryptography."""
    found = (Distribution.at(directory).metadata for directory in site.glob("*.dist-info"))
    (binding,) = site.glob("cryptography/hazmat/bindings/_rust*.so")
    openssl = re.search(rb"OpenSSL (\d+\.\d+\.\d+) \d", binding.read_bytes())
    if openssl is None:
        raise SystemExit(f"cannot find the version of OpenSSL in {binding}")
    return sorted([*((metadata["Name"], metadata["Version"]) for metadata in found), ("OpenSSL", openssl[1].decode())])


def licenses(site: Path) -> Iterator[str]:
    """Yield the name and the license texts of each library, for the package's copyright file."""
    for directory in sorted(site.glob("*.dist-info")):
        metadata = Distribution.at(directory).metadata
        title = f"{metadata['Name']} {metadata['Version']}"
        files = sorted(path for path in directory.rglob("*") if path.is_file() and _LICENSE.match(path.name))
        if not files:
            raise SystemExit(f"{title} cannot be bundled: {directory} has no license file")
        yield "\n\n".join([f"{title}\n{'=' * len(title)}", *map(_license, files)])


def _license(file: Path) -> str:
    text = file.read_text("utf-8").strip()
    return APACHE if text.split()[:4] == ["Apache", "License", "Version", "2.0,"] else text
