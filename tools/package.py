"""Builds the wheel and the Debian packages.

A package has a virtual environment of its own, so installing it fetches nothing but Debian's packages.
"""

from __future__ import annotations

import shutil
import subprocess
import tempfile
import zipfile
from pathlib import Path

import click
from hatchling.builders.wheel import WheelBuilder

from ovenbird import __version__
from ovenbird.join.system_part import OF_PACKAGE, files, is_program
from tools import libraries
from tools.libraries import CHECKOUT

PYTHON = {"deb12": "3.11", "deb13": "3.13"}
_UNITS = Path("/usr/lib/systemd/system")
_DOC = Path("/usr/share/doc/ovenbird")
_DEBIAN = CHECKOUT / "packaging" / "debian"


@click.command()
@click.argument("targets", nargs=-1, type=click.Choice(["wheel", *PYTHON]))
@click.option("--directory", default="dist", show_default=True, type=click.Path(file_okay=False, path_type=Path))
def main(targets: tuple[str, ...], directory: Path) -> None:
    """Build the wheel and the packages for Debian 12 and 13, or those that are named. Print their paths."""
    directory.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as work:
        (wheel,) = map(Path, WheelBuilder(str(CHECKOUT)).build(directory=work, versions=["standard"]))
        for target in targets or ("wheel", *PYTHON):
            built = wheel if target == "wheel" else _package(wheel, target, Path(work))
            click.echo(shutil.copy(built, directory))


def _package(wheel: Path, release: str, work: Path) -> Path:
    root = work / release
    _install_python(root, wheel, PYTHON[release])
    for path, text in files(f"{OF_PACKAGE}/bin/python3", OF_PACKAGE, _UNITS).items():
        _place(root, path).write_text(text, "utf-8")
        _place(root, path).chmod(0o755 if is_program(path) else 0o644)
    _place(root, "/usr/bin/ovenbird").symlink_to("../lib/ovenbird/bin/ovenbird")
    _place(root, "/etc/ovenbird").mkdir()
    shutil.copy(CHECKOUT / "LICENSE", _place(root, _DOC / "copyright"))
    shutil.copytree(CHECKOUT / "examples", _place(root, _DOC / "examples"))
    version, architecture = f"{__version__}+{release}", _run("dpkg", "--print-architecture")
    _install_control(root, version, architecture, PYTHON[release])
    _run("chmod", "-R", "u=rwX,go=rX", root)
    package = work / f"ovenbird_{version}_{architecture}.deb"
    _run("dpkg-deb", "--root-owner-group", "--build", root, package)
    return package


def _install_python(root: Path, wheel: Path, python: str) -> None:
    site = _place(root, OF_PACKAGE / f"lib/python{python}/site-packages")
    shutil.copytree(libraries.installed(python), site)
    shutil.rmtree(site / "bin", ignore_errors=True)
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(site)
    settings = f"home = /usr/bin\ninclude-system-site-packages = false\nversion = {python}\n"
    _place(root, OF_PACKAGE / "pyvenv.cfg").write_text(settings, "utf-8")
    _place(root, OF_PACKAGE / "bin/python3").symlink_to(f"/usr/bin/python{python}")


def _install_control(root: Path, version: str, architecture: str, python: str) -> None:
    major, minor = python.split(".")
    values = {
        "@VERSION@": version,
        "@ARCHITECTURE@": architecture,
        "@KIB@": _run("du", "-sk", root).split()[0],
        "@PYTHON@": f"python3 (>= {python}), python3 (<< {major}.{int(minor) + 1})",
    }
    control = (_DEBIAN / "control").read_text("utf-8")
    for name, value in values.items():
        control = control.replace(name, value)
    _place(root, "/DEBIAN/control").write_text(control, "utf-8")
    for name in ("preinst", "postinst", "prerm", "postrm"):
        Path(shutil.copy(_DEBIAN / name, root / "DEBIAN")).chmod(0o755)


def _place(root: Path, path: Path | str) -> Path:
    """Return where a file of the installed system is in the package's tree, whose directory then exists."""
    place = root / Path(path).relative_to("/")
    place.parent.mkdir(parents=True, exist_ok=True)
    return place


def _run(*words: str | Path) -> str:
    return subprocess.run(words, stdout=subprocess.PIPE, text=True, check=True, timeout=1800).stdout.strip()


if __name__ == "__main__":
    main(prog_name="scripts/package")
