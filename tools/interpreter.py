"""The Python interpreter that the Debian package carries: conda-forge's CPython, pinned, trimmed and cached.

scripts/setup runs this module with Debian's own Python, so it uses only the standard library of Python 3.11.

    python3 -m tools.interpreter            print its directory, after fetching it if necessary
    python3 -m tools.interpreter --update   pin the newest packages
"""

import fcntl
import hashlib
import json
import os
import platform
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

TOOLS = Path(__file__).resolve().parent
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "ovenbird-package"
VERSION = (TOOLS.parent / ".python-version").read_text().strip()
PREFIX = "/usr/lib/ovenbird"
"""Where the package installs it. Elsewhere it runs too, but has no default CA certificates."""
LIBRARY = f"lib/python{VERSION}"
LICENSES = "share/licenses"
_PINS = TOOLS / "interpreter.txt"
_PLATFORMS = {"x86_64": "linux-64", "aarch64": "linux-aarch64"}
_SHARED_OBJECTS = {
    "bzip2": ("libbz2.so.1.0",),
    "libexpat": ("libexpat.so.1",),
    "libffi": ("libffi.so.8",),
    "liblzma": ("liblzma.so.5",),
    "libmpdec": ("libmpdec.so.4",),
    "libzlib": ("libz.so.1",),
    "openssl": ("libcrypto.so.3", "libssl.so.3"),
}
"""The libraries of the extension modules that are kept, by package."""
_UNUSED = """
    __pycache__ *.orig site-packages config-3* idlelib tkinter turtle* test pydoc_data curses sqlite3 dbm _pyrepl
    profiling _sysconfigdata_*conda* _test* _ctypes_test* xx* _xx* _tkinter* _curses* _sqlite3* _dbm* _uuid* _zstd*
    _remote_debugging* readline*
"""
_OF_HOST = {
    "ssl/cert.pem": "/etc/ssl/certs/ca-certificates.crt",
    "ssl/certs": "/etc/ssl/certs",
    "share/zoneinfo": "/usr/share/zoneinfo",
}
_STEP_S = 1800


class Pin(NamedTuple):
    """A package of conda-forge."""

    name: str
    version: str
    build: str
    sha256: str


def pins() -> list[Pin]:
    """Return the pinned packages for this machine."""
    lines = (line.split() for line in _PINS.read_text().splitlines() if not line.startswith("#"))
    return [Pin(*fields) for subdir, *fields in lines if subdir == _platform()]


def latest(subdir: str = "") -> list[Pin]:
    """Return the newest packages that could be pinned."""
    with_gil = f"python {VERSION}.* *_cp{VERSION.replace('.', '')}"
    found = (Pin(*each) for each in _client("latest", subdir or _platform(), [with_gil]))
    return sorted(pin for pin in found if pin.name in ("python", *_SHARED_OBJECTS))


def directory() -> Path:
    """Return where `installed` keeps the interpreter."""
    return CACHE / f"python-{digest(pins(), _SHARED_OBJECTS, _UNUSED, _OF_HOST, PREFIX)}"


def installed() -> Path:
    """Return a directory with the interpreter, whose program is bin/python3."""
    return cached(directory(), _install)


def digest(*inputs: object) -> str:
    """Return a name for a cache entry."""
    return hashlib.sha256(repr(inputs).encode()).hexdigest()[:12]


def cached(entry: Path, create: Callable[[Path], object]) -> Path:
    """Return a directory of the cache. If it is missing, `create` makes it at another path, in one process."""
    entry.parent.mkdir(parents=True, exist_ok=True)
    with entry.with_name(f"{entry.name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not entry.exists():
            partial = entry.with_name(f"{entry.name}.partial")
            shutil.rmtree(partial, ignore_errors=True)
            create(partial)
            partial.rename(entry)
    return entry


def _install(tree: Path) -> None:
    with tempfile.TemporaryDirectory(dir=CACHE) as work:
        whole, packages, program = Path(work, "whole"), Path(work, "packages"), f"bin/python{VERSION}"
        _client("install", _platform(), pins(), str(whole), PREFIX, str(packages))
        shutil.copytree(whole / LIBRARY, tree / LIBRARY, ignore=shutil.ignore_patterns(*_UNUSED.split()))
        for name in ("bin", "ssl", "share", f"{LIBRARY}/site-packages"):
            (tree / name).mkdir()
        for name in (program, *(f"lib/{each}" for names in _SHARED_OBJECTS.values() for each in names)):
            shutil.copy(whole / name, tree / name)
        for pin in pins():
            (licenses,) = packages.glob(f"{pin.name}-{pin.version}-{pin.build}*/info/licenses")
            shutil.copytree(licenses, tree / LICENSES / f"{pin.name} {pin.version}")
    for name, target in {"bin/python3": f"python{VERSION}", **_OF_HOST}.items():
        (tree / name).symlink_to(target)


def _platform() -> str:
    if platform.machine() not in _PLATFORMS:
        sys.exit(f"there is no Python {VERSION} to fetch for {platform.machine()}; put python{VERSION} in the PATH")
    return _PLATFORMS[platform.machine()]


def _client(command: str, *arguments: object) -> Any:
    """Run `tools/conda_forge.py`, after installing its client."""
    requirements = TOOLS / "conda-requirements.txt"

    def create(venv: Path) -> None:
        _run(sys.executable, "-m", "venv", venv)
        _run(venv / "bin/python", "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "-r", requirements)

    venv = cached(CACHE / f"client-{digest(requirements.read_text(), sys.version, sys.base_prefix)}", create)
    return json.loads(_run(venv / "bin/python", "-I", TOOLS / "conda_forge.py", command, given=json.dumps(arguments)))


def _run(*words: str | Path, given: str = "") -> str:
    done = subprocess.run(words, input=given, capture_output=True, text=True, timeout=_STEP_S, check=False)
    if done.returncode:
        last_lines = "\n".join((done.stderr or done.stdout).splitlines()[-5:])
        sys.exit(f"{last_lines}\ncannot fetch Python {VERSION}; check that this host reaches PyPI and conda-forge")
    return done.stdout


def _update() -> None:
    lines = (" ".join((subdir, *pin)) for subdir in _PLATFORMS.values() for pin in latest(subdir))
    _PINS.write_text("\n".join(("# Written by `python3 -m tools.interpreter --update`.", *lines, "")))


if __name__ == "__main__":
    if sys.argv[1:] == ["--update"]:
        _update()
    else:
        sys.stdout.write(f"{installed()}\n")
