"""A host's keys on its disk, in the directory that the cluster's description names (`ovenbird.model.cluster`).

Daemons of OVS and OVN look at the times of both files of a pair, key and certificate, and take a new pair only if both
have changed since their last look. One that looks between two renames keeps the old pair for ever. So a pair that is in
use is replaced by one rename: its two names lead through the link `current`.
"""

from __future__ import annotations

import os
import secrets
import shutil
from pathlib import Path

from ovenbird.model.cluster import KEY_FILES
from ovenbird.pki.ca import CertificateAuthority, are_pair, pem_blocks

CA_KEY = "ca-key.pem"
"""Private key of the authority; only on central hosts."""
_CURRENT = "current"
"""Link to the directory of the pair that is in use, once there has been a second one."""
_PUBLIC, _PRIVATE, _EXECUTABLE = 0o644, 0o600, 0o755


def read_cas(directory: Path) -> list[CertificateAuthority]:
    """Return the authorities of which this directory has certificate and key; none on hosts that do not sign.

    While one takes the place of another there are two. The first one signs.
    """
    try:
        trusted, keys = (pem_blocks((directory / name).read_text("ascii")) for name in (KEY_FILES[0], CA_KEY))
    except FileNotFoundError:
        return []
    return [CertificateAuthority(each, key) for each in trusted for key in keys if are_pair(key, each)]


def read_ca(directory: Path) -> CertificateAuthority | None:
    """Return the authority with which this host signs; None if it does not."""
    return next(iter(read_cas(directory)), None)


def write_cas(directory: Path, *authorities: CertificateAuthority) -> None:
    """Store the authorities that count, the one that signs first."""
    write_secret(directory / CA_KEY, "".join(each.key for each in authorities))
    write_public(directory / KEY_FILES[0], "".join(each.certificate for each in authorities))


def delete_ca_key(directory: Path) -> bool:
    """Delete the CA key; return whether there was one."""
    try:
        (directory / CA_KEY).unlink()
    except FileNotFoundError:
        return False
    return True


def write_host(directory: Path, *, key: str, certificate: str, trusted: str) -> None:
    """Store a host's own key and certificate, and the one that it trusts; daemons that run take them at once."""
    trusted_file, certificate_file, key_file = KEY_FILES
    if not (directory / trusted_file).exists() or (directory / trusted_file).read_text("ascii") != trusted:
        write_public(directory / trusted_file, trusted)
    if (directory / certificate_file).exists() and (directory / key_file).exists():
        _replace_pair(directory, key, certificate)
        return
    write_secret(directory / key_file, key)
    write_public(directory / certificate_file, certificate)


def _replace_pair(directory: Path, key: str, certificate: str) -> None:
    """Put a new pair in the place of the present one, at one moment; an interruption leaves one of them whole."""
    _, certificate_file, key_file = KEY_FILES
    current = directory / _CURRENT
    if not current.is_symlink():
        first = _new_directory(directory)
        for name in (key_file, certificate_file):
            os.link(directory / name, first / name)  # the same file with the same times: nobody sees a change
        _replace_symlink(current, first.name)
    for name in (key_file, certificate_file):
        if not (directory / name).is_symlink():
            _replace_symlink(directory / name, f"{_CURRENT}/{name}")
    new = _new_directory(directory)
    write_secret(new / key_file, key)
    write_public(new / certificate_file, certificate)
    _replace_symlink(current, new.name)
    for old in directory.glob("pair-*"):
        if old.name != new.name:
            shutil.rmtree(old)


def _new_directory(directory: Path) -> Path:
    path = directory / f"pair-{secrets.token_hex(4)}"
    path.mkdir()
    path.chmod(_EXECUTABLE)
    return path


def _replace_symlink(link: Path, target: str) -> None:
    half = link.with_name(f"{link.name}.new")
    half.unlink(missing_ok=True)
    half.symlink_to(target)
    half.rename(link)


def write_secret(path: Path, text: str) -> None:
    """Store what only root may read, whole or not at all."""
    _write(path, text, _PRIVATE)


def write_public(path: Path, text: str) -> None:
    """Store what all may read, whole or not at all."""
    _write(path, text, _PUBLIC)


def write_program(path: Path, text: str) -> None:
    """Store what all may run, whole or not at all."""
    _write(path, text, _EXECUTABLE)


def _write(path: Path, text: str, mode: int) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    half = path.with_name(f"{path.name}.new")
    half.unlink(missing_ok=True)
    with os.fdopen(os.open(half, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "w", encoding="utf-8") as file:
        os.fchmod(file.fileno(), mode)  # whatever the umask says
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
    half.rename(path)
