"""Validates an external CA, and derives the CA certificate that hosts trust.

OVS daemons trust a certificate only with its complete chain up to the root. Trusting the site's root would let
everything that the root has ever certified open the databases. Hosts therefore trust a self-signed copy of the external
CA's certificate, with the same name and key. Clients that trust the site's root can still verify hosts through the
original certificate.
"""

import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from ovenbird.model.errors import Problem, UserError
from ovenbird.pki.ca import CertificateAuthority, SigningKey

MIN_REMAINING = timedelta(days=90)
MIN_RSA_BITS = 2048
MIN_CURVE_BITS = 224
"""These two minimums are OpenSSL's security level 2, the default in Debian and Python."""


def read_ca_files(certificate_file: Path, key_file: Path) -> tuple[str, str]:
    """Return the contents of both files. Raises UserError if either cannot be read."""
    texts, problems = list[str](), list[Problem]()
    for file in (certificate_file, key_file):
        try:
            texts.append(file.read_text("ascii"))
        except (OSError, ValueError) as error:
            problems.append(
                Problem(message=f"cannot read {file}: {getattr(error, 'strerror', '') or 'not in PEM format'}")
            )
    if problems:
        raise _unusable_ca(problems)
    certificate, key = texts
    return certificate, key


def external_ca(certificate: str, key: str) -> CertificateAuthority:
    """Return the CA that hosts use for an external CA. Raises UserError with all of its problems."""
    problems = list[Problem]()
    chain, private = _chain(certificate, problems), _key(key, problems)
    found = chain[0] if chain else None
    if found is not None:
        problems += _validity_problems(found)
    problems += (problem for each in chain for problem in _weaknesses(each))
    if found is not None and private is not None and private.public_key() != found.public_key():
        problems.append(Problem(message="the key does not match the certificate"))
    if problems or found is None or private is None:
        raise _unusable_ca(problems)
    return CertificateAuthority(_self_signed_copy(found, private), key)


def _chain(text: str, problems: list[Problem]) -> list[x509.Certificate]:
    """Return the CA's certificate, followed by those of its issuers if the file has them."""
    try:
        chain = x509.load_pem_x509_certificates(text.encode())
        for each in chain:
            each.public_key(), each.extensions, each.subject, each.issuer  # these are parsed only on access
    except ValueError, UnsupportedAlgorithm:
        problems.append(
            Problem(message="the certificate cannot be read", hint="check it with `openssl x509 -in FILE -text`")
        )
        return []
    return chain


def _key(text: str, problems: list[Problem]) -> SigningKey | None:
    message, hint = "the key cannot be read", "check it with `openssl pkey -in FILE -text`"
    try:
        found = serialization.load_pem_private_key(text.encode(), None)
    except TypeError:
        message, hint = (
            "the key is encrypted with a password",
            "decrypt it with `openssl pkey -in FILE -out NEW`: hosts must sign unattended",
        )
    except ValueError, UnsupportedAlgorithm:
        pass
    else:
        if isinstance(found, SigningKey):
            return found
        message = "the key is neither RSA nor ECDSA"
        hint = "use a CA with an RSA or ECDSA key"
    problems.append(Problem(message=message, hint=hint))
    return None


def _weaknesses(certificate: x509.Certificate) -> Iterator[Problem]:
    """Yield the reasons why TLS would reject a chain that contains this certificate."""
    name, key = certificate.subject.rfc4514_string(), certificate.public_key()
    hint = f"have it reissued with RSA of {MIN_RSA_BITS} bits or more, or with P-256, P-384 or P-521"
    if isinstance(key, ec.EllipticCurvePublicKey):
        if key.key_size < MIN_CURVE_BITS:
            yield Problem(message=f"the key of {name} is too weak for TLS: curve {key.curve.name}", hint=hint)
    # RSA or DSA. The library warns when its DSA classes are named.
    elif (bits := getattr(key, "key_size", MIN_RSA_BITS)) < MIN_RSA_BITS:
        yield Problem(message=f"the key of {name} is too weak for TLS: {bits} bits", hint=hint)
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
    """Yield the reasons why a certificate cannot serve as the CA, or not for long enough."""
    now = datetime.fromtimestamp(time.time(), UTC)
    begins, ends = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    if now > ends:
        yield Problem(message=f"the certificate expired on {ends:%F}", hint="renew it")
    elif ends - now < MIN_REMAINING:
        days = (ends - now).days
        message = (
            f"the certificate expires in {days} days, on {ends:%F}; at least {MIN_REMAINING.days} days are required"
        )
        yield Problem(message=message, hint="renew it first: host certificates cannot outlive it")
    if now < begins:
        yield Problem(message=f"the certificate is not valid until {begins:%F %T} UTC", hint="check this host's clock")
    if not _may_sign(certificate):
        message = "the certificate is not a CA certificate: it may not sign other certificates"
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
    """Return a self-signed certificate with the same name, key and validity period."""
    usage = x509.KeyUsage(False, False, False, False, False, True, True, False, False)
    try:
        key_id = found.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
    except x509.ExtensionNotFound:
        key_id = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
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
        .add_extension(key_id, critical=False)
    )
    return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()


def _unusable_ca(problems: list[Problem]) -> UserError:
    return UserError(
        "this certificate and key cannot be used as the cluster's CA; nothing was changed",
        code="bad_authority",
        problems=problems,
    )
