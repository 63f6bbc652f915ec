"""Builds the wheel and the Debian package.

The package carries its own interpreter and libraries, so it fits every Debian release (ADR 0065).
"""

import gzip
import hashlib
import math
import os
import shutil
import subprocess
import tempfile
import tomllib
import zipfile
from dataclasses import dataclass
from datetime import datetime
from email.utils import format_datetime
from pathlib import Path
from typing import Any

import click
from hatchling.builders.wheel import WheelBuilder
from tools import interpreter, libraries
from tools.man_page import man_page
from tools.version import CHECKOUT, build_time

from ovenbird.cli.completion import script
from ovenbird.install.system_setup import PACKAGE_HOME, files, is_program

_UNITS = Path("/usr/lib/systemd/system")
_DOC = Path("/usr/share/doc/ovenbird")
_COMPLETIONS = {
    "bash": "/usr/share/bash-completion/completions/ovenbird",
    "zsh": "/usr/share/zsh/vendor-completions/_ovenbird",
    "fish": "/usr/share/fish/vendor_completions.d/ovenbird.fish",
}


@dataclass(frozen=True, slots=True)
class Build:
    """The build of one Debian package."""

    wheel: Path
    root: Path
    libraries: Path
    time: datetime

    @property
    def version(self) -> str:
        """The wheel's version."""
        return self.wheel.name.split("-")[1]

    def place(self, path: Path | str) -> Path:
        """Return the path of an installed file within the package's tree, and create its directory."""
        place = self.root / Path(path).relative_to("/")
        place.parent.mkdir(parents=True, exist_ok=True)
        return place

    def write(self, path: Path | str, text: str, *, executable: bool = False) -> None:
        """Write a file into the package's tree, compressed if its name ends in .gz."""
        place, data = self.place(path), text.encode()
        place.write_bytes(gzip.compress(data, 9, mtime=0) if place.suffix == ".gz" else data)
        place.chmod(0o755 if executable else 0o644)


@click.command()
@click.argument("targets", nargs=-1, type=click.Choice(["wheel", "deb"]))
@click.option("--directory", default="dist", show_default=True, type=click.Path(file_okay=False, path_type=Path))
def main(targets: tuple[str, ...], directory: Path) -> None:
    """Build the wheel and the Debian package, or the given target, and print the paths.

    Each build replaces earlier builds of the same target in the directory.
    """
    directory.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as work:
        wheel = build_wheel(Path(work))
        for target in dict.fromkeys(targets or ("wheel", "deb")):
            built = wheel if target == "wheel" else build_package(wheel, Path(work))
            pattern = "ovenbird-*.whl" if target == "wheel" else f"ovenbird_*_{built.name.rpartition('_')[2]}"
            for earlier in directory.glob(pattern):
                earlier.unlink()
            click.echo(shutil.copy(built, directory))


def contact() -> tuple[str, str]:
    """Return the maintainer's address and the homepage from pyproject.toml. Each is "" until it is filled in."""
    project = _project()
    return project["maintainers"][0].get("email", ""), project["urls"].get("Homepage", "")


def _project() -> Any:
    return tomllib.loads((CHECKOUT / "pyproject.toml").read_text())["project"]


def _maintainer() -> str:
    return f"{_project()['maintainers'][0]['name']} <{contact()[0] or 'ovenbird@localhost'}>"  # Debian needs an address


def build_wheel(directory: Path) -> Path:
    """Build the wheel in a directory."""
    (wheel,) = WheelBuilder(str(CHECKOUT)).build(directory=str(directory), versions=["standard"])
    return Path(wheel)


def build_package(wheel: Path, work: Path) -> Path:
    """Build the Debian package in a scratch directory. The same sources give the same bytes."""
    build = Build(wheel, work / "deb", libraries.installed(), build_time())
    _install_python(build)
    for path, text in files(f"{PACKAGE_HOME}/bin/python3", PACKAGE_HOME, _UNITS).items():
        build.write(path, text, executable=is_program(path))
    build.place("/usr/bin/ovenbird").symlink_to("../lib/ovenbird/bin/ovenbird")
    build.place("/etc/ovenbird").mkdir()
    for shell, place in _COMPLETIONS.items():
        build.write(place, script(shell))
    _install_documentation(build)
    architecture = _run("dpkg", "--print-architecture")
    _install_control(build, architecture)
    _run("chmod", "-R", "u=rwX,go=rX", build.root)
    package = build.root.with_name(f"ovenbird_{build.version}_{architecture}.deb")
    time_s = int(build.time.timestamp())
    for path in (build.root, *build.root.rglob("*")):
        os.utime(path, (time_s, time_s), follow_symlinks=False)
    _run("env", f"SOURCE_DATE_EPOCH={time_s}", "dpkg-deb", "--root-owner-group", "--build", build.root, package)
    return package


def _install_python(build: Build) -> None:
    home = build.place(PACKAGE_HOME)
    for_developers = shutil.ignore_patterns("__pycache__", "ensurepip", "venv", Path(interpreter.LICENSES).name)
    shutil.copytree(interpreter.installed(), home, symlinks=True, ignore=for_developers)
    binaries = [(home / "bin/python3").resolve(), *sorted(home.rglob("*.so*"))]
    _run("strip", "--strip-unneeded", "--remove-section=.comment", *binaries)
    for library in binaries[1:]:
        library.chmod(0o644)
    site = home / interpreter.LIBRARY / "site-packages"
    shutil.copytree(build.libraries, site, dirs_exist_ok=True)
    shutil.rmtree(site / "bin", ignore_errors=True)
    for record in site.glob("*.dist-info/RECORD"):  # the deleted scripts named the Python that installed them
        lines = record.read_text().splitlines(keepends=True)
        record.write_text("".join(line for line in lines if not line.startswith("../")))
    with zipfile.ZipFile(build.wheel) as archive:
        archive.extractall(site)


def _install_documentation(build: Build) -> None:
    for name in ("docs", "examples"):  # in the same directory, because their relative links depend on it
        shutil.copytree(CHECKOUT / name, build.place(_DOC / name))
    for name in ("README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md"):
        shutil.copy(CHECKOUT / name, build.place(_DOC / name))
    build.write("/usr/share/man/man1/ovenbird.1.gz", man_page(build.version, build.time))
    build.write(
        _DOC / "copyright", "\n\n\n".join([_debian("copyright").strip(), *libraries.licenses(build.libraries)]) + "\n"
    )
    entry = f"ovenbird ({build.version}) unstable; urgency=medium\n\n  * The changes are in {_DOC}/CHANGELOG.md.\n"
    build.write(_DOC / "changelog.gz", f"{entry}\n -- {_maintainer()}  {format_datetime(build.time)}\n")
    build.write("/usr/share/lintian/overrides/ovenbird", _debian("lintian-overrides"))


def _install_control(build: Build, architecture: str) -> None:
    values = {
        "@VERSION@": build.version,
        "@ARCHITECTURE@": architecture,
        "@KIB@": str(sum(map(_size_kib, build.root.rglob("*")))),
        "@MAINTAINER@": _maintainer() + (f"\nHomepage: {homepage}" if (homepage := contact()[1]) else ""),
        # Debian's own Python runs `leave-cluster`, after the package's has been removed.
        "@PYTHON@": f"libc6 (>= {libraries.oldest_libc(build.libraries)}), libgcc-s1, python3",
    }
    control = _debian("control")
    for name, value in values.items():
        control = control.replace(name, value)
    paths = [path for path in sorted(build.root.rglob("*")) if path.is_file() and not path.is_symlink()]
    sums = {str(path.relative_to(build.root)): hashlib.md5(path.read_bytes()).hexdigest() for path in paths}
    conffiles = [name for name in sums if name.startswith("etc/")]
    build.write("/DEBIAN/control", control)
    build.write("/DEBIAN/conffiles", "".join(f"/{name}\n" for name in conffiles))
    build.write("/DEBIAN/md5sums", "".join(f"{md5}  {name}\n" for name, md5 in sums.items() if name not in conffiles))
    for name in ("preinst", "postinst", "prerm", "postrm"):
        build.write(f"/DEBIAN/{name}", _debian(name), executable=True)


def _size_kib(path: Path) -> int:
    """Return a file's share of Installed-Size, as dpkg-gencontrol counts it."""
    return math.ceil(path.lstat().st_size / 1024) if path.is_file() else 1


def _debian(name: str) -> str:
    return (CHECKOUT / "packaging" / "debian" / name).read_text()


def _run(*words: str | Path) -> str:
    return subprocess.run(words, stdout=subprocess.PIPE, text=True, check=True, timeout=1800).stdout.strip()


if __name__ == "__main__":
    main(prog_name="scripts/package")
