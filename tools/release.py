"""Cuts a release, and builds its files: the Python and Debian packages, the Ansible collection and the API document."""

import gzip
import hashlib
import json
import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterable
from datetime import UTC, datetime
from email.utils import format_datetime
from pathlib import Path

import click
from hatchling.builders.sdist import SdistBuilder
from tools import api_reference, collection, interpreter, libraries, package, version
from tools.version import CHECKOUT

CHECKSUMS, KEY_FILE = "SHA256SUMS", "ovenbird.asc"
_UNRELEASED = "## [Unreleased]"


@click.command()
@click.option("--cut", "number", metavar="NUMBER", help="Make these sources the release NUMBER, and build nothing.")
@click.option("--key", help="Sign with this GnuPG key.")
@click.option("--directory", default="dist", show_default=True, type=click.Path(file_okay=False, path_type=Path))
def main(number: str | None, key: str | None, directory: Path) -> None:
    """Build the files of a release in a subdirectory that is named after the version, and print its path."""
    if not all(package.contact()):
        click.echo("warning: pyproject.toml has no maintainer's address or no homepage", err=True)
    if number is not None:
        require_current(interpreter.pins(), interpreter.latest())
        cut(CHECKOUT, number, datetime.now(UTC))
        click.echo(f"the sources are now release {number}; commit them, and run scripts/release")
        return
    if key is not None:
        _gpg("--list-secret-keys", key)  # before the build, which takes minutes
    built = version.build_version()
    if version.release_time(CHECKOUT) is None:
        click.echo(f"warning: {built} is a development build; `--cut NUMBER` makes a release", err=True)
    directory.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=directory) as work:
        files, result = Path(work, "files"), directory / f"ovenbird-{built}"
        _build(files, Path(work), key)
        shutil.rmtree(result, ignore_errors=True)
        click.echo(files.rename(result))


def require_current(pinned: Iterable[interpreter.Pin], latest: Iterable[interpreter.Pin]) -> None:
    """Refuse a release with an outdated Python or OpenSSL, because users get their security fixes only from us."""
    versions = {pin.name: pin.version for pin in pinned if pin.name in ("python", "openssl")}
    if newer := [f"{pin.name} {pin.version}" for pin in latest if versions.get(pin.name, pin.version) != pin.version]:
        raise click.ClickException(
            f"conda-forge has {' and '.join(newer)}: run `python3 -m tools.interpreter --update`, and test that"
        )


def cut(root: Path, number: str, now: datetime) -> None:
    """Give the sources a release number, date the changelog's unreleased changes, and record the result."""
    current, changelog = version.release_number(root), root / "CHANGELOG.md"
    if not re.fullmatch(r"(0|[1-9]\d*)(\.(0|[1-9]\d*)){2}", number) or _parts(number) <= _parts(current):
        raise click.ClickException(f"{number} cannot follow {current}: use a greater number of the form 1.2.3")
    text = changelog.read_text()
    if _UNRELEASED not in text:
        raise click.ClickException(f"CHANGELOG.md has no section `{_UNRELEASED}`: describe the changes there first")
    changelog.write_text(text.replace(_UNRELEASED, f"## [{number}] - {now:%Y-%m-%d}", 1))
    version.record_release(root, number, now)


def _parts(number: str) -> list[int]:
    return list(map(int, number.split(".")))


def _build(files: Path, work: Path, key: str | None) -> None:
    files.mkdir()
    list(SdistBuilder(str(CHECKOUT)).build(directory=str(files), versions=["standard"]))
    wheel = package.build_wheel(files)
    (files / "apt").mkdir()
    index_repository(Path(shutil.move(package.build_package(wheel, work), files / "apt")), key)
    collection.build(files)
    document = api_reference.document()
    document["info"]["version"] = version.build_version()
    (files / "openapi.json").write_text(json.dumps(document, indent=1))
    bundled = (f"{name} {number}\n" for name, number in libraries.versions(libraries.installed()))
    (files / "bundled-libraries.txt").write_text("".join(bundled))
    if key is not None:
        (files / KEY_FILE).write_text(_gpg("--armor", "--export", key))
    paths = sorted(path for path in files.rglob("*") if path.is_file())
    (files / CHECKSUMS).write_text("".join(f"{_sha256(path)}  {path.relative_to(files)}\n" for path in paths))
    if key is not None:
        _gpg("--local-user", key, "--armor", "--detach-sign", files / CHECKSUMS)


def index_repository(deb: Path, key: str | None) -> None:
    """Make a package's directory a flat apt repository."""
    control = subprocess.run(["dpkg-deb", "--field", deb], stdout=subprocess.PIPE, text=True, check=True, timeout=60)
    text = f"{control.stdout}Filename: ./{deb.name}\nSize: {deb.stat().st_size}\nSHA256: {_sha256(deb)}\n"
    plain, packed, release = (deb.with_name(name) for name in ("Packages", "Packages.gz", "Release"))
    plain.write_text(text)
    packed.write_bytes(gzip.compress(text.encode(), mtime=0))
    sums = "".join(f" {_sha256(path)} {path.stat().st_size} {path.name}\n" for path in (plain, packed))
    release.write_text(f"Origin: Ovenbird\nDate: {format_datetime(version.build_time())}\nSHA256:\n{sums}")
    if key is not None:
        _gpg("--local-user", key, "--output", deb.with_name("InRelease"), "--clearsign", release)


def _sha256(path: Path) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest()


def _gpg(*words: str | Path) -> str:
    try:
        done = subprocess.run(["gpg", "--yes", *words], capture_output=True, text=True, check=False, timeout=600)
    except FileNotFoundError:
        raise click.ClickException("signing needs gpg: apt install gnupg") from None
    if done.returncode:
        raise click.ClickException(f"cannot sign: {done.stderr.strip()}; `gpg --list-secret-keys` lists the keys")
    return done.stdout


if __name__ == "__main__":
    main(prog_name="scripts/release")
