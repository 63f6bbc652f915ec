"""External CAs: the certificate that hosts trust, and the reasons for refusing a CA."""

import subprocess
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed25519
from tests.core.pki.external_ca_support import RSA_KEY, pem, site

from ovenbird.model.errors import UserError
from ovenbird.pki.ca import new_key, request
from ovenbird.pki.external_ca import external_ca

OTHER_KEY = ec.generate_private_key(ec.SECP256R1())


def verified(directory: Path, *options: str) -> str:
    words = ["openssl", "verify", *options, "host.pem"]
    return subprocess.run(words, cwd=directory, capture_output=True, text=True, check=False).stdout


def test_host_certificate_verifies_against_both_the_cluster_ca_and_the_site_root(tmp_path: Path) -> None:
    its = site()
    authority = external_ca(its.intermediate, pem(RSA_KEY))
    certificate = authority.sign(request(new_key(), "h1"), "h1", "10.0.0.1")
    texts = {"ca": authority.certificate, "root": its.root, "between": its.intermediate, "host": certificate}
    for name, text in texts.items():
        (tmp_path / f"{name}.pem").write_text(text)
    assert verified(tmp_path, "-x509_strict", "-CAfile", "ca.pem") == "host.pem: OK\n"
    assert verified(tmp_path, "-CAfile", "root.pem", "-untrusted", "between.pem") == "host.pem: OK\n"
    assert authority.has_signed(certificate)
    (tmp_path / "host.pem").write_text(its.intermediate)  # a certificate issued directly by the root is not trusted
    assert verified(tmp_path, "-CAfile", "ca.pem") == ""


@pytest.mark.parametrize(
    ("certificate", "key", "why"),
    [
        (site(days=-2).intermediate, pem(RSA_KEY), ["the certificate expired on"]),
        (site(days=30).intermediate, pem(RSA_KEY), ["the certificate expires in 29 days"]),
        (site(ca=False).intermediate, pem(RSA_KEY), ["not a CA certificate"]),
        (site().intermediate, pem(OTHER_KEY), ["the key does not match the certificate"]),
        (site().intermediate, pem(RSA_KEY, b"secret"), ["the key is encrypted"]),
        (site().intermediate, pem(ed25519.Ed25519PrivateKey.generate()), ["the key is neither RSA"]),
        ("no certificate", "no key", ["the certificate cannot be read", "the key cannot be read"]),
        (site(days=-2, ca=False).intermediate, pem(OTHER_KEY), ["expired on", "not a CA", "does not match"]),
    ],
)
def test_unusable_ca_is_refused_with_all_its_problems(certificate: str, key: str, why: list[str]) -> None:
    with pytest.raises(UserError) as refused:
        external_ca(certificate, key)
    messages = [problem.message for problem in refused.value.problems]
    assert len(messages) == len(why)
    assert all(part in message for part, message in zip(why, messages, strict=True)), messages


P192, P256 = "ec -pkeyopt ec_paramgen_curve:P-192", "ec -pkeyopt ec_paramgen_curve:P-256"


def chain(
    directory: Path, *, key: str = P256, digest: str = "sha256", root_key: str = P256, root_digest: str = "sha256"
) -> tuple[str, str]:
    """Return an intermediate CA followed by its root, and its key. Only openssl still signs with SHA-1."""
    request = "openssl req -x509 -noenc -days 900 -addext basicConstraints=critical,CA:TRUE"
    for options in (
        f"-newkey {root_key} -{root_digest} -subj /O=Root -keyout root.key -out root.pem",
        f"-newkey {key} -{digest} -subj /O=Network -keyout own.key -out own.pem -CA root.pem -CAkey root.key",
    ):
        subprocess.run(f"{request} {options}".split(), cwd=directory, capture_output=True, check=True, timeout=60)
    own, root, own_key = ((directory / name).read_text() for name in ("own.pem", "root.pem", "own.key"))
    return own + root, own_key


@pytest.mark.parametrize(
    ("options", "weak"),
    [
        ({"key": P192}, ["key of O=Network"]),
        ({"key": "rsa:1024"}, ["key of O=Network"]),
        ({"digest": "sha1"}, ["signature of O=Network"]),
        ({"root_key": P192}, ["key of O=Root"]),
        ({"root_key": "rsa:1024", "digest": "md5"}, ["signature of O=Network", "key of O=Root"]),
        ({"root_digest": "sha1"}, []),
        ({"key": "ec -pkeyopt ec_paramgen_curve:P-224"}, []),
        ({"root_key": "ed25519"}, []),
    ],
)
def test_a_chain_is_refused_exactly_when_openssl_finds_it_too_weak(tmp_path: Path, options, weak: list[str]) -> None:
    certificates, key = chain(tmp_path, **options)
    (tmp_path / "host.pem").write_text(certificates)
    assert bool(verified(tmp_path, "-auth_level", "2", "-CAfile", "root.pem")) == (not weak)
    if not weak:
        external_ca(certificates, key)
        return
    with pytest.raises(UserError) as refused:
        external_ca(certificates, key)
    assert [problem.message.partition(" is too weak")[0] for problem in refused.value.problems] == [
        f"the {part}" for part in weak
    ]
