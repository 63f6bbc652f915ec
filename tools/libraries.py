"""The Python libraries that the Debian package bundles, cached between builds."""

import platform
import re
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from importlib.metadata import Distribution
from pathlib import Path

import click
from tools import interpreter
from tools.version import CHECKOUT

APACHE = "The Apache License 2.0 is in /usr/share/common-licenses/Apache-2.0."
_LICENSE = re.compile("LICEN[CS]E|COPYING|COPYRIGHT|NOTICE")
_PINS = CHECKOUT / "requirements.txt"
_PIP_S = 1800


def directory() -> Path:
    """Return where `installed` keeps the dependencies."""
    inputs = (_options(), platform.machine(), platform.libc_ver(), _PINS.read_text())
    return interpreter.CACHE / f"libraries-{interpreter.digest(*inputs)}"


def _options() -> list[str]:
    wanted = tomllib.loads((CHECKOUT / "pyproject.toml").read_text())["project"]["dependencies"]
    return ["--no-compile", "--python-version", interpreter.VERSION, "--only-binary", ":all:", *wanted]


def installed() -> Path:
    """Return a directory with Ovenbird's dependencies."""
    return interpreter.cached(directory(), _install)


def _install(site: Path) -> None:
    pip = [sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check", "install"]
    words = [*pip, "--target", str(site), "--constraint", str(_PINS), *_options()]
    if subprocess.run(words, check=False, timeout=_PIP_S).returncode:
        raise click.ClickException(
            "pip could not download the libraries; its output is above. Check that it reaches a package index, and "
            "that requirements.txt has wheels for this machine"
        )


def oldest_libc(site: Path) -> str:
    """Return the oldest glibc version that all of these libraries support."""
    wheels = [re.findall(r"manylinux_2_(\d+)_", path.read_text()) for path in site.glob("*.dist-info/WHEEL")]
    return f"2.{max((min(map(int, minors)) for minors in wheels if minors), default=17)}"


def versions(site: Path) -> list[tuple[str, str]]:
    """Return the name and the version of the interpreter and of each library, including both copies of OpenSSL."""
    found = (Distribution.at(directory).metadata for directory in site.glob("*.dist-info"))
    (binding,) = site.glob("cryptography/hazmat/bindings/_rust*.so")
    openssl = re.search(rb"OpenSSL (\d+\.\d+\.\d+) \d", binding.read_bytes())
    if openssl is None:
        raise SystemExit(f"cannot find the version of OpenSSL in {binding}")
    of_interpreter = ((pin.name, pin.version) for pin in interpreter.pins())
    linked = ("OpenSSL-in-cryptography", openssl[1].decode())
    return sorted([*((metadata["Name"], metadata["Version"]) for metadata in found), *of_interpreter, linked])


def licenses(site: Path) -> Iterator[str]:
    """Yield the name and the license texts of the interpreter and of each library, for the copyright file."""
    directories = {each.name: each for each in sorted((interpreter.installed() / interpreter.LICENSES).iterdir())}
    for each in sorted(site.glob("*.dist-info")):
        metadata = Distribution.at(each).metadata
        directories[f"{metadata['Name']} {metadata['Version']}"] = each
    for title, place in directories.items():
        files = sorted(path for path in place.rglob("*") if path.is_file() and _LICENSE.match(path.name))
        if not files:
            raise SystemExit(f"{title} cannot be bundled: {place} has no license file")
        yield "\n\n".join([f"{title}\n{'=' * len(title)}", *map(_license, files)])


def _license(file: Path) -> str:
    text = file.read_text().strip()
    return APACHE if text.split()[:4] == ["Apache", "License", "Version", "2.0,"] else text
