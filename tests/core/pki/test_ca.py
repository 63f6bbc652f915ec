"""Host certificates: their subject, their issuer and their files."""

import subprocess
import time
from datetime import timedelta
from pathlib import Path

import pytest

from ovenbird.pki.ca import (
    CertificateAuthority,
    are_pair,
    fingerprint,
    new_key,
    public_key_digest,
    read_certificate,
    request,
)
from ovenbird.pki.certificate_renewal import inspect_certificate, short_fingerprint
from ovenbird.pki.key_files import read_ca, read_cas, write_cas, write_host
from ovenbird.process.atomic_file import write_atomically


def test_certificate_names_its_host_and_verifies_only_with_its_ca(tmp_path):
    authority, other = CertificateAuthority.new("blue"), CertificateAuthority.new("blue")
    key = new_key()
    certificate = authority.sign(request(key, "h1"), "h1", "10.0.0.1")
    assert authority.has_signed(certificate)
    assert not other.has_signed(certificate)
    write_host(tmp_path, key=key, certificate=certificate, trusted=authority.certificate)
    shown = subprocess.run(
        ["openssl", "verify", "-CAfile", tmp_path / "ca.pem", "-verify_ip", "10.0.0.1", tmp_path / "host.pem"],
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert shown.returncode == 0, shown.stderr


def test_only_root_may_read_private_keys(tmp_path):
    authority = CertificateAuthority.new("blue")
    assert read_ca(tmp_path) is None
    write_cas(tmp_path, authority)
    write_host(tmp_path, key=new_key(), certificate="", trusted=authority.certificate)
    assert read_ca(tmp_path) == authority
    modes = {path.name: path.stat().st_mode & 0o777 for path in tmp_path.iterdir()}
    assert modes == {"ca.pem": 0o644, "host.pem": 0o644, "ca-key.pem": 0o600, "host-key.pem": 0o600}


def test_requests_for_one_key_have_the_same_digest_and_an_invalid_one_is_refused():
    key = new_key()
    assert public_key_digest(request(key, "h1")) == public_key_digest(request(key, "h2"))
    assert public_key_digest(request(new_key(), "h1")) != public_key_digest(request(key, "h1"))
    with pytest.raises(ValueError, match=r".+"):
        CertificateAuthority.new("blue").sign("-----BEGIN CERTIFICATE REQUEST-----\nAAAA\n", "h1", "10.0.0.1")


def test_fingerprint_matches_openssl(tmp_path):
    authority = CertificateAuthority.new("blue")
    write_cas(tmp_path, authority)
    words = ["openssl", "x509", "-noout", "-fingerprint", "-sha256", "-in", tmp_path / "ca.pem"]
    printed = subprocess.run(words, capture_output=True, text=True, check=True).stdout
    assert printed.partition("=")[2].strip().replace(":", "").lower() == fingerprint(authority.certificate)


def test_key_and_certificate_are_replaced_atomically(tmp_path, monkeypatch):
    """A reader between any two renames finds a matching key and certificate."""
    authority, pairs, rename = CertificateAuthority.new("blue"), [], Path.rename

    def note(path, target):
        moved = rename(path, target)
        if (tmp_path / "host.pem").exists():
            pairs.append(are_pair((tmp_path / "host-key.pem").read_text(), (tmp_path / "host.pem").read_text()))
            seen.append((tmp_path / "host-key.pem").stat().st_mtime_ns)
        return moved

    seen: list[int] = []
    monkeypatch.setattr(Path, "rename", note)
    for _ in range(3):
        key = new_key()
        certificate = authority.sign(request(key, "h1"), "h1", "10.0.0.1")
        write_host(tmp_path, key=key, certificate=certificate, trusted=authority.certificate)
        assert (tmp_path / "host-key.pem").read_text() == key
    assert all(pairs)
    assert len(set(seen)) == 3, "creating the symlinks must not change the modification time"
    secret = [path for path in tmp_path.rglob("*") if path.name == "host-key.pem"]
    assert {path.stat().st_mode & 0o777 for path in secret} == {0o600}
    assert len(list(tmp_path.glob("pair-*"))) == 1


def test_certificate_reports_its_validity_period():
    authority = CertificateAuthority.new("blue")
    found = read_certificate(authority.sign(request(new_key(), "h1"), "h1", "10.0.0.1"))
    assert (found.host, found.addresses, found.issuer) == ("h1", ("10.0.0.1",), "Ovenbird cluster blue")
    assert 364 < (found.ends_s - time.time()) / 86400 < 366
    longest = authority.sign(request(new_key(), "h1"), "h1", "10.0.0.1", life=timedelta(days=365 * 99))
    assert read_certificate(longest).ends_s == read_certificate(authority.certificate).ends_s
    with pytest.raises(ValueError, match=r".+"):
        read_certificate("no certificate")


def test_with_two_cas_the_first_signs_and_both_are_trusted(tmp_path):
    old, new = CertificateAuthority.new("blue"), CertificateAuthority.new("blue", "2026-12-21")
    write_cas(tmp_path, old, new)
    assert read_cas(tmp_path) == [old, new]
    write_atomically(tmp_path / "ca.pem", new.certificate + old.certificate)  # the keys are written a moment later
    assert read_ca(tmp_path) == new
    key = new_key()
    certificate = old.sign(request(key, "h1"), "h1", "10.0.0.1")
    trusted = (tmp_path / "ca.pem").read_text()
    write_host(tmp_path, key=key, certificate=certificate, trusted=trusted)
    found = inspect_certificate(tmp_path)
    assert found.trusted == (short_fingerprint(new.certificate), short_fingerprint(old.certificate))
    assert found.signed_by == short_fingerprint(old.certificate)
    words = ["openssl", "verify", "-CAfile", tmp_path / "ca.pem", tmp_path / "host.pem"]
    assert subprocess.run(words, capture_output=True, check=False).returncode == 0
