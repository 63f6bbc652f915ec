"""The site's own certificate authority in the place of one that Ovenbird makes: what it must be, and what hosts trust.

OVS's daemons take a certificate for trusted only with its issuer's, up to the root; and then everybody whom that root
has ever certified could open the databases. So hosts trust a certificate that says the same as the site's, but is
signed by its own key. Who trusts the site's root verifies hosts all the same, by the certificate of the site.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import dsa, ec, rsa

from ovenbird.model.errors import Problem, UserError
from ovenbird.pki.ca import CertificateAuthority, SigningKey

MIN_REMAINING = timedelta(days=90)
MIN_RSA_BITS = 2048
MIN_CURVE_BITS = 224
"""With the former, OpenSSL's security level 2: the default of Debian, and of Python."""


def read_ca_files(certificate_file: Path, key_file: Path) -> tuple[str, str]:
    """Return the texts of both files. Raises UserError with what cannot be read."""
    texts, problems = list[str](), list[Problem]()
    for file in (certificate_file, key_file):
        try:
            texts.append(file.read_text("ascii"))
        except (OSError, ValueError) as error:
            problems.append(Problem(message=f"cannot read {file}: {getattr(error, 'strerror', '') or 'it is no PEM'}"))
    if problems:
        raise _unusable_ca(problems)
    certificate, key = texts
    return certificate, key


def external_ca(certificate: str, key: str) -> CertificateAuthority:
    """Return the authority that hosts get for the site's. Raises UserError with everything that is wrong with it."""
    problems = list[Problem]()
    chain, private = _chain(certificate, problems), _key(key, problems)
    found = chain[0] if chain else None
    if found is not None:
        problems += _validity_problems(found)
    problems += (problem for each in chain for problem in _weaknesses(each))
    if found is not None and private is not None and private.public_key() != found.public_key():
        problems.append(Problem(message="the key is not that of the certificate"))
    if problems or found is None or private is None:
        raise _unusable_ca(problems)
    return CertificateAuthority(_self_signed_copy(found, private), key)


def _chain(text: str, problems: list[Problem]) -> list[x509.Certificate]:
    """Return the CA's certificate, followed by those of its issuers if the file has them."""
    try:
        chain = x509.load_pem_x509_certificates(text.encode())
        for each in chain:
            each.public_key(), each.extensions, each.subject, each.issuer  # which are parsed only on access
    except (ValueError, UnsupportedAlgorithm):
        problems.append(Problem(message="the certificate cannot be read", hint="`openssl x509 -in FILE -text` must"))
        return []
    return chain


def _key(text: str, problems: list[Problem]) -> SigningKey | None:
    message, hint = "the key cannot be read", "`openssl pkey -in FILE -text` must"
    try:
        found = serialization.load_pem_private_key(text.encode(), None)
    except TypeError:
        message, hint = "the key has a password", "`openssl pkey -in FILE -out NEW` takes it away: hosts have to sign"
    except (ValueError, UnsupportedAlgorithm):
        pass
    else:
        if isinstance(found, SigningKey):
            return found
        message = "the key is neither RSA nor ECDSA"
        hint = "have an authority with such a key issued"
    problems.append(Problem(message=message, hint=hint))
    return None


def _weaknesses(certificate: x509.Certificate) -> Iterator[Problem]:
    """Yield why TLS would reject a chain that has this certificate."""
    name, key = certificate.subject.rfc4514_string(), certificate.public_key()
    hint = f"have it reissued with RSA of {MIN_RSA_BITS} bits or more, or with P-256, P-384 or P-521"
    if isinstance(key, rsa.RSAPublicKey | dsa.DSAPublicKey) and key.key_size < MIN_RSA_BITS:
        yield Problem(message=f"the key of {name} is too weak for TLS: {key.key_size} bits", hint=hint)
    elif isinstance(key, ec.EllipticCurvePublicKey) and key.key_size < MIN_CURVE_BITS:
        yield Problem(message=f"the key of {name} is too weak for TLS: curve {key.curve.name}", hint=hint)
    # TLS does not check the signature of a root.
    if certificate.issuer != certificate.subject and (digest := _weak_digest(certificate)):
        hint = "have it reissued with SHA-256 or better"
        yield Problem(message=f"the signature of {name} is too weak for TLS: {digest}", hint=hint)


def _weak_digest(certificate: x509.Certificate) -> str:
    try:
        digest = certificate.signature_hash_algorithm
    except UnsupportedAlgorithm:
        return f"unknown algorithm {certificate.signature_algorithm_oid.dotted_string}"
    return digest.name.upper() if isinstance(digest, hashes.MD5 | hashes.SHA1) else ""


def _validity_problems(certificate: x509.Certificate) -> Iterator[Problem]:
    """Yield what keeps a certificate from being an authority for long enough."""
    now = datetime.fromtimestamp(time.time(), UTC)
    begins, ends = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    if now > ends:
        yield Problem(message=f"the certificate ended on {ends:%F}", hint="have it renewed")
    elif ends - now < MIN_REMAINING:
        days = (ends - now).days
        message = f"the certificate ends in {days} days, on {ends:%F}; {MIN_REMAINING.days} are the least"
        yield Problem(message=message, hint="no host's certificate lasts longer than it: have it renewed first")
    if now < begins:
        yield Problem(
            message=f"the certificate counts only from {begins:%F %T} UTC on", hint="is this host's clock right?"
        )
    if not _may_sign(certificate):
        message = "the certificate is not one of an authority: it may not sign others"
        yield Problem(message=message, hint="it needs the extension basicConstraints with CA:TRUE, and keyCertSign")


def _may_sign(certificate: x509.Certificate) -> bool:
    extensions = certificate.extensions
    try:
        is_authority = extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    except x509.ExtensionNotFound:
        return False
    try:
        return is_authority and extensions.get_extension_for_class(x509.KeyUsage).value.key_cert_sign
    except x509.ExtensionNotFound:
        return is_authority


def _self_signed_copy(found: x509.Certificate, key: SigningKey) -> str:
    """Return a certificate with the same name, key and times, which needs no issuer."""
    usage = x509.KeyUsage(False, False, False, False, False, True, True, False, False)
    try:
        mark = found.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
    except x509.ExtensionNotFound:
        mark = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
    builder = (
        x509.CertificateBuilder()
        .subject_name(found.subject)
        .issuer_name(found.subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(found.not_valid_before_utc)
        .not_valid_after(found.not_valid_after_utc)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(mark, critical=False)
    )
    return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()


def _unusable_ca(problems: list[Problem]) -> UserError:
    return UserError(
        "this cannot be the cluster's authority; nothing was changed", code="bad_authority", problems=problems
    )
