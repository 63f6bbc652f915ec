"""A host's key files, in the directory that the cluster configuration names (`ovenbird.model.cluster`).

OVS and OVN daemons reload their key and certificate only if the modification times of both files have changed since the
last check. A daemon that checks between two renames would keep the old pair forever. Both names therefore resolve
through the symlink `current`, which is replaced with a single rename.
"""

import json
import os
import secrets
import shutil
import time
from collections.abc import Mapping
from pathlib import Path

from ovenbird.model.cluster import CHASSIS_CERTIFICATE, KEY_FILES
from ovenbird.pki.ca import CertificateAuthority, are_pair, pem_blocks, read_certificate
from ovenbird.process.atomic_file import EXECUTABLE, PRIVATE, make_directory, read_or_empty, sync, write_atomically

CA_KEY = "ca-key.pem"
"""The CA's private key, which exists only on central hosts."""
_STAGED = "next-ca-{}.pem"
"""The certificate and key of a new CA, from the request for a rotation until its first phase."""
_FALLBACK = "fallback.json"
"""The pair that a routine renewal has replaced. It is needed again if the clocks were ahead at that time."""
_CURRENT = "current"
"""Symlink to the directory of the pair in use. It is created at the first renewal."""


def read_cas(directory: Path) -> list[CertificateAuthority]:
    """Return the CAs whose certificate and key are in this directory; none on a host that does not sign.

    There are two during a rotation, and the first one signs.
    """
    try:
        trusted, keys = (pem_blocks((directory / name).read_text("ascii")) for name in (KEY_FILES[0], CA_KEY))
    except FileNotFoundError:
        return []
    return [CertificateAuthority(each, key) for each in trusted for key in keys if are_pair(key, each)]


def read_ca(directory: Path) -> CertificateAuthority | None:
    """Return the CA that this host signs with; None if it has no CA key."""
    return next(iter(read_cas(directory)), None)


def write_cas(directory: Path, *authorities: CertificateAuthority) -> None:
    """Store the trusted CAs, with the signing one first."""
    write_secret(directory / CA_KEY, "".join(each.key for each in authorities))
    write_atomically(directory / KEY_FILES[0], "".join(each.certificate for each in authorities))


def stage_ca(directory: Path, name: str, authority: CertificateAuthority) -> None:
    """Store a CA that no host trusts yet."""
    write_secret(directory / _STAGED.format(name), authority.certificate + authority.key)


def read_staged_ca(directory: Path, name: str) -> CertificateAuthority | None:
    """Return a CA that `stage_ca` has stored; None if there is none with this name."""
    try:
        text = (directory / _STAGED.format(name)).read_text("ascii")
    except FileNotFoundError:
        return None
    certificate = pem_blocks(text)[0]
    return CertificateAuthority(certificate, text.removeprefix(certificate))


def delete_staged_cas(directory: Path, name: str = "*") -> None:
    """Delete one staged CA, or all."""
    for file in directory.glob(_STAGED.format(name)):
        file.unlink(missing_ok=True)


def delete_ca_key(directory: Path) -> bool:
    """Delete the CA key; return whether there was one."""
    delete_staged_cas(directory)
    try:
        (directory / CA_KEY).unlink()
    except FileNotFoundError:
        return False
    return True


def write_host(directory: Path, *, key: str, certificate: str, trusted: str, chassis: str = "") -> None:
    """Store a host's key, its certificates and the trusted CAs. Running daemons load them immediately."""
    trusted_file, certificate_file, key_file = KEY_FILES
    if not (directory / trusted_file).exists() or (directory / trusted_file).read_text("ascii") != trusted:
        write_atomically(directory / trusted_file, trusted)
    certificates = {**({CHASSIS_CERTIFICATE: chassis} if chassis else {}), certificate_file: certificate}
    if (directory / certificate_file).exists() and (directory / key_file).exists():
        _replace_pair(directory, key, certificates)
        return
    write_secret(directory / key_file, key)
    for name, text in certificates.items():
        write_atomically(directory / name, text)
    # An ovn-controller that has outlived a reset looks at the certificate only when the key's timestamp changes.
    os.utime(directory / key_file, ns=(time.time_ns(),) * 2)


def keep_fallback(directory: Path) -> None:
    """Keep a copy of the current key and its certificates."""
    files = {"certificate": KEY_FILES[1], "key": KEY_FILES[2], "chassis": CHASSIS_CERTIFICATE}
    write_secret(
        directory / _FALLBACK, json.dumps({what: read_or_empty(directory / name) for what, name in files.items()})
    )


def delete_fallback(directory: Path) -> None:
    """Delete that copy, if there is one."""
    (directory / _FALLBACK).unlink(missing_ok=True)


def restore_fallback(directory: Path) -> bool:
    """Return to that copy if it is valid now and a trusted CA has signed it, and return whether it was."""
    if not (text := read_or_empty(directory / _FALLBACK)):
        return False
    pair, trusted = json.loads(text), (directory / KEY_FILES[0]).read_text("ascii")
    report, now_s = read_certificate(pair["certificate"]), time.time()
    is_trusted = any(CertificateAuthority(each, "").has_signed(pair["certificate"]) for each in pem_blocks(trusted))
    if not (is_trusted and (report.begins_s or 0) <= now_s < (report.ends_s or 0)):
        return False
    write_host(directory, trusted=trusted, **pair)
    delete_fallback(directory)
    return True


def _replace_pair(directory: Path, key: str, certificates: Mapping[str, str]) -> None:
    """Replace the key and its certificates atomically. An interruption leaves either the old or the new ones intact."""
    key_file, current = KEY_FILES[2], directory / _CURRENT
    names = (key_file, *certificates)
    if not current.is_symlink():
        first = _new_directory(directory)
        for name in (name for name in names if (directory / name).exists()):
            os.link(directory / name, first / name)  # a hard link keeps the timestamps, so daemons see no change
        sync(first)
        _replace_symlink(current, first.name)
    for name in names:
        if not (directory / name).is_symlink():
            _replace_symlink(directory / name, f"{_CURRENT}/{name}")
    new = _new_directory(directory)
    write_secret(new / key_file, key)
    for name, text in certificates.items():
        write_atomically(new / name, text)
    _replace_symlink(current, new.name)
    for old in directory.glob("pair-*"):
        if old.name != new.name:
            shutil.rmtree(old)


def _new_directory(directory: Path) -> Path:
    path = directory / f"pair-{secrets.token_hex(4)}"
    make_directory(path)
    path.chmod(EXECUTABLE)
    return path


def _replace_symlink(link: Path, target: str) -> None:
    temporary = link.with_name(f"{link.name}.new")
    temporary.unlink(missing_ok=True)
    temporary.symlink_to(target)
    temporary.rename(link)
    sync(link.parent)


def write_secret(path: Path, text: str) -> None:
    """Atomically write a file that only root can read."""
    write_atomically(path, text, mode=PRIVATE)
