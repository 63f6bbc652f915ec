"""Builds the wheel and the Debian packages.

Each package has its own virtual environment, so installing it downloads only Debian packages.
"""

from __future__ import annotations

import gzip
import hashlib
import shutil
import subprocess
import sysconfig
import tempfile
import zipfile
from dataclasses import dataclass
from datetime import UTC, datetime
from email.parser import HeaderParser
from email.utils import format_datetime
from pathlib import Path

import click
from hatchling.builders.wheel import WheelBuilder
from tools import libraries
from tools.man_page import man_page
from tools.version import CHECKOUT, TIME_FORMAT

from ovenbird.cli.completion import script
from ovenbird.install.system_setup import PACKAGE_HOME, files, is_program

PYTHON = {"deb12": "3.11", "py3.12": "3.12", "deb13": "3.13", "py3.14": "3.14"}
"""A package fits every Debian-family system with that Python."""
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
    release: str
    root: Path
    libraries: Path

    @property
    def version(self) -> str:
        """The wheel's version, with the Debian release appended."""
        return f"{self.wheel.name.split('-')[1]}+{self.release}"

    @property
    def time(self) -> datetime:
        """The timestamp of the sources, which is the fourth component of the version."""
        return datetime.strptime(self.wheel.name.split("-")[1].split(".")[3], TIME_FORMAT).replace(tzinfo=UTC)

    def place(self, path: Path | str) -> Path:
        """Return the path of an installed file within the package's tree, and create its directory."""
        place = self.root / Path(path).relative_to("/")
        place.parent.mkdir(parents=True, exist_ok=True)
        return place

    def write(self, path: Path | str, text: str, *, executable: bool = False) -> None:
        """Write a file into the package's tree, compressed if its name ends in .gz."""
        place, data = self.place(path), text.encode()
        place.write_bytes(gzip.compress(data, mtime=0) if place.suffix == ".gz" else data)
        place.chmod(0o755 if executable else 0o644)


@click.command()
@click.argument("targets", nargs=-1, type=click.Choice(["wheel", *PYTHON]))
@click.option("--directory", default="dist", show_default=True, type=click.Path(file_okay=False, path_type=Path))
def main(targets: tuple[str, ...], directory: Path) -> None:
    """Build the wheel and the packages for Debian 12, 13 and this system, or the given targets, and print the paths.

    Each build replaces earlier builds of the same target in the directory.
    """
    directory.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as work:
        (wheel,) = map(Path, WheelBuilder(str(CHECKOUT)).build(directory=work, versions=["standard"]))
        for target in dict.fromkeys(targets or ("wheel", "deb12", "deb13", *_for_this_system())):
            if target == "wheel":
                built, pattern = wheel, "ovenbird-*.whl"
            else:
                built = _package(Build(wheel, target, Path(work, target), libraries.installed(PYTHON[target])))
                pattern = f"ovenbird_*+{built.name.partition('+')[2]}"
            for earlier in directory.glob(pattern):
                earlier.unlink()
            click.echo(shutil.copy(built, directory))


def _for_this_system() -> list[str]:
    python = sysconfig.get_python_version()  # scripts/setup uses the system's
    if python not in PYTHON.values():
        click.echo(f"warning: no package fits this system's Python {python}; install the wheel", err=True)
    return [target for target, version in PYTHON.items() if version == python]


def _package(build: Build) -> Path:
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
    _run("dpkg-deb", "--root-owner-group", "--build", build.root, package)
    return package


def _install_python(build: Build) -> None:
    python = PYTHON[build.release]
    site = build.place(PACKAGE_HOME / f"lib/python{python}/site-packages")
    shutil.copytree(build.libraries, site)
    shutil.rmtree(site / "bin", ignore_errors=True)
    with zipfile.ZipFile(build.wheel) as archive:
        archive.extractall(site)
    settings = f"home = /usr/bin\ninclude-system-site-packages = false\nversion = {python}\n"
    build.write(PACKAGE_HOME / "pyvenv.cfg", settings)
    build.place(PACKAGE_HOME / "bin/python3").symlink_to(f"../../../bin/python{python}")


def _install_documentation(build: Build) -> None:
    for name in ("docs", "examples"):  # in the same directory, because their relative links depend on it
        shutil.copytree(CHECKOUT / name, build.place(_DOC / name))
    for name in ("README.md", "CHANGELOG.md"):
        shutil.copy(CHECKOUT / name, build.place(_DOC / name))
    build.write("/usr/share/man/man1/ovenbird.1.gz", man_page(build.version, build.time))
    build.write(
        _DOC / "copyright", "\n\n\n".join([_debian("copyright").strip(), *libraries.licenses(build.libraries)]) + "\n"
    )
    maintainer = HeaderParser().parsestr(_debian("control"))["Maintainer"]
    entry = f"ovenbird ({build.version}) unstable; urgency=medium\n\n  * The changes are in {_DOC}/CHANGELOG.md.\n"
    build.write(_DOC / "changelog.gz", f"{entry}\n -- {maintainer}  {format_datetime(build.time)}\n")
    build.write("/usr/share/lintian/overrides/ovenbird", _debian("lintian-overrides"))


def _install_control(build: Build, architecture: str) -> None:
    python = PYTHON[build.release]
    major, minor = python.split(".")
    of_libraries = f"libc6 (>= {libraries.oldest_libc(build.libraries)}), libgcc-s1"
    values = {
        "@VERSION@": build.version,
        "@ARCHITECTURE@": architecture,
        "@KIB@": _run("du", "-sk", build.root).split()[0],
        "@PYTHON@": f"python3 (>= {python}), python3 (<< {major}.{int(minor) + 1}), {of_libraries}",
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


def _debian(name: str) -> str:
    return (CHECKOUT / "packaging" / "debian" / name).read_text("utf-8")


def _run(*words: str | Path) -> str:
    return subprocess.run(words, stdout=subprocess.PIPE, text=True, check=True, timeout=1800).stdout.strip()


if __name__ == "__main__":
    main(prog_name="scripts/package")
