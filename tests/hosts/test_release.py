"""The files of `scripts/release`: two builds are identical, and apt installs from the signed repository."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from tests.cache import CHECKOUT
from tests.hosts.images import root_with_all
from tests.hosts.machine import Machine

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1800)]
KEY = "release@example.org"


def run(*words, **options):
    return subprocess.run(words, stdout=subprocess.PIPE, text=True, check=True, timeout=900, **options).stdout.strip()


def release(directory, *words, **environment):
    return run(sys.executable, "-m", "tools.release", *words, cwd=directory, env=os.environ | environment)


def copy(source, target):
    """Copy the sources to another path, with new times."""
    skipped = shutil.ignore_patterns(".*", "reports", "dist", "tests", "__pycache__")
    return shutil.copytree(source, target, copy_function=shutil.copy, ignore=skipped)


def test_release_is_reproducible_and_apt_installs_it_from_its_signed_directory(tmp_path, disks, wires):
    keys = tmp_path / "keys"
    keys.mkdir(mode=0o700)
    run("gpg", f"--homedir={keys}", "--batch", "--passphrase=", "--quick-generate-key", KEY, "ed25519", "sign")
    try:
        first = copy(CHECKOUT, tmp_path / "first")
        release(first, "--cut", "99.0.0")
        second = copy(first, tmp_path / "second")
        signed = first / release(first, "--key", KEY, GNUPGHOME=str(keys))
        run("gpg", f"--homedir={keys}", "--verify", signed / "SHA256SUMS.asc", signed / "SHA256SUMS")
    finally:
        run("gpgconf", f"--homedir={keys}", "--kill", "gpg-agent")
    unsigned = second / release(second)
    assert set(lines_of(unsigned / "SHA256SUMS")) < set(lines_of(signed / "SHA256SUMS"))
    run("sha256sum", "--check", "SHA256SUMS", cwd=signed)
    assert any(line.startswith("deb13 OpenSSL ") for line in lines_of(signed / "bundled-libraries.txt"))

    host = Machine("h1", 69, root_with_all("trixie"), disks / "release", wires)
    try:
        shutil.copytree(signed, host.place("/srv/ovenbird"))
        source = "deb [signed-by=/srv/ovenbird/ovenbird.asc] file:/srv/ovenbird/apt/deb13 ./\n"
        host.place("/etc/apt/ovenbird.list").write_text(source)
        host.boot()
        apt = ("apt-get", "-oDir::Etc::SourceList=ovenbird.list", "-oDir::Etc::SourceParts=-", "--yes")
        host.do(*apt, "update", "--error-on=any", timeout_s=120)
        host.do(*apt, "install", "--no-install-recommends", "ovenbird", timeout_s=600)
        assert host.do("ovenbird", "--version").split()[-1] == "99.0.0"
    finally:
        host.remove()


def lines_of(file: Path):
    return file.read_text().splitlines()
