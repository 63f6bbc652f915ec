"""Certificate renewal: an unusable certificate never replaces a working one."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from ovenbird.model.cluster import Cluster, Host, Role
from ovenbird.model.errors import Refused
from ovenbird.pki.ca import CertificateAuthority, new_key, request
from ovenbird.pki.certificate_renewal import inspect_certificate, renew
from ovenbird.pki.key_files import write_cas, write_host

FAKETIME = "/usr/lib/x86_64-linux-gnu/faketime/libfaketime.so.1"
ROOT = Path(__file__).parents[3]
HOST = Host(name="c1", address="10.0.0.1", roles=frozenset({Role.CENTRAL}))
CLUSTER = Cluster(name="blue", hosts=(HOST,), declared=True)


def central(keys: Path) -> CertificateAuthority:
    """Write a central host's key files and return its CA."""
    authority, key = CertificateAuthority.new("blue"), new_key()
    write_cas(keys, authority)
    certificate = authority.sign(request(key, "c1"), "c1", "10.0.0.9")
    write_host(keys, key=key, certificate=certificate, trusted=authority.certificate)
    return authority


def test_central_host_renews_its_own_certificate(tmp_path):
    authority = central(tmp_path)
    before = inspect_certificate(tmp_path)
    renew(CLUSTER, HOST, tmp_path)
    after = inspect_certificate(tmp_path)
    assert after.serial != before.serial
    assert after.addresses == ("10.0.0.1",), "the address in the cluster configuration"
    assert authority.has_signed((tmp_path / "host.pem").read_text())


def test_a_clock_that_is_years_off_replaces_nothing(tmp_path):
    central(tmp_path)
    before = inspect_certificate(tmp_path)
    script = (
        "import sys; from pathlib import Path; from tests.core.pki.test_certificate_renewal import *\n"
        "try: renew(CLUSTER, HOST, Path(sys.argv[1]))\n"
        "except Refused as error: print(error.code, error.message, error.evidence, error.hint)"
    )
    variables = {**os.environ, "LD_PRELOAD": FAKETIME, "FAKETIME": "2001-01-01 00:00:00", "TZ": "UTC"}
    words = [sys.executable, "-c", script, str(tmp_path)]
    printed = subprocess.run(words, env=variables, capture_output=True, text=True, check=True, cwd=ROOT).stdout
    assert printed.startswith(
        "clock according to this host's clock, the cluster's CA certificate cannot be used: it is not valid yet"
    )
    assert "2001-01-01 00:00" in printed
    assert inspect_certificate(tmp_path) == before


def test_certificate_with_the_wrong_key_is_refused(tmp_path):
    central(tmp_path)
    (tmp_path / "host-key.pem").write_text(new_key())
    with pytest.raises(Refused, match=r"host\.pem does not match the key in .*host-key\.pem"):
        inspect_certificate(tmp_path)
    (tmp_path / "host.pem").unlink()
    with pytest.raises(Refused, match="cannot be read"):
        inspect_certificate(tmp_path)
