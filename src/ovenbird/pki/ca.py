"""The cluster's certificate authority (CA), which issues the hosts' certificates.

Each host generates its own private key and sends only a signing request. The CA key is stored on the central hosts.
This module works on PEM strings and must never access files.
"""

import hashlib
import ipaddress
import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from ovenbird.model.cluster import Host
from ovenbird.model.reports.facts import CertificateReport

CA_LIFETIME = timedelta(days=365 * 30)
HOST_LIFETIME = timedelta(days=365)
"""Lifetime of a host certificate, which the agent renews (`ovenbird.plan.status.certificates`)."""
BACKDATE = timedelta(days=7)
EARLIEST = datetime(2025, 1, 1, tzinfo=UTC)
"""A CA is valid from this date, so that it outlasts a wrong clock at its creation."""
"""Certificates are backdated to tolerate clock skew."""
DATABASE_CLIENT_UNIT = "database client"
"""The organizational unit in the certificates of chassis and clients."""
SigningKey = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey
"""An external CA may have an RSA key."""


def new_key() -> str:
    """Return a new private key."""
    return _pem(ec.generate_private_key(ec.SECP256R1()))


def request(key: str, host: str) -> str:
    """Return a certificate signing request for a host's key."""
    builder = x509.CertificateSigningRequestBuilder().subject_name(_name(host))
    return _text(builder.sign(_private(key), hashes.SHA256()))


def fingerprint(certificate: str) -> str:
    """Return a certificate's fingerprint: the SHA-256 of its DER encoding."""
    return hashlib.sha256(x509.load_pem_x509_certificate(certificate.encode()).public_bytes(_DER)).hexdigest()


def public_key_digest(signing_request: str) -> str:
    """Return the SHA-256 of the public key in a signing request. Raises ValueError if the request is invalid."""
    form = serialization.PublicFormat.SubjectPublicKeyInfo
    return hashlib.sha256(_requested_key(signing_request).public_bytes(_DER, form)).hexdigest()


def join_id_of(certificate: str) -> str:
    """Return the id of the join that a host's certificate originates from; "" if it has none."""
    subject = x509.load_pem_x509_certificate(certificate.encode()).subject
    return next((str(each.value) for each in subject.get_attributes_for_oid(NameOID.SERIAL_NUMBER)), "")


def read_certificate(certificate: str) -> CertificateReport:
    """Return a certificate's subject, issuer and validity period. Raises ValueError if it cannot be parsed."""
    found = x509.load_pem_x509_certificate(certificate.encode())
    try:
        names = found.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        addresses = tuple(str(each) for each in names.get_values_for_type(x509.IPAddress))
    except x509.ExtensionNotFound:  # issued by ovs-pki
        addresses = ()
    return CertificateReport(
        host=_common_name(found.subject),
        addresses=addresses,
        issuer=_common_name(found.issuer),
        serial=f"{found.serial_number:x}",
        begins_s=max(0, int(found.not_valid_before_utc.timestamp())),
        ends_s=max(0, int(found.not_valid_after_utc.timestamp())),
    )


def pem_blocks(text: str) -> list[str]:
    """Split a PEM text into its certificates or keys."""
    return _PART.findall(text)


def are_pair(key: str, certificate: str) -> bool:
    """Whether a certificate matches a private key. Raises ValueError if either cannot be parsed."""
    return _private(key).public_key() == x509.load_pem_x509_certificate(certificate.encode()).public_key()


@dataclass(frozen=True, slots=True)
class CertificateAuthority:
    """A CA certificate and its private key."""

    certificate: str
    key: str = field(repr=False)

    @classmethod
    def new(cls, cluster: str, mark: str = "") -> CertificateAuthority:
        """Generate a CA for a cluster. `mark` distinguishes its name from those of earlier CAs."""
        key = ec.generate_private_key(ec.SECP256R1())
        name = _name(f"Ovenbird cluster {cluster}{mark and ' '}{mark}")
        usage = x509.KeyUsage(False, False, False, False, False, True, True, False, False)
        builder = (
            _builder(name, name, key.public_key(), max(datetime.now(UTC), EARLIEST) + CA_LIFETIME, begins=EARLIEST)
            .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
            .add_extension(usage, critical=True)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        )
        return cls(_text(builder.sign(key, hashes.SHA256())), _pem(key))

    def sign(
        self, signing_request: str, host: str, address: str, *, join_id: str = "", life: timedelta = HOST_LIFETIME
    ) -> str:
        """Issue a host certificate for the key in a signing request. Raises ValueError if the request is invalid.

        Pass a longer `life` for a certificate that will not be renewed. It never outlives the CA's certificate.
        """
        join = [x509.NameAttribute(NameOID.SERIAL_NUMBER, join_id)] if join_id else []
        names = x509.SubjectAlternativeName([x509.DNSName(host), x509.IPAddress(ipaddress.ip_address(address))])
        usage = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH])
        return self._sign(signing_request, x509.Name([*join, *_name(host)]), life, (names, usage))

    def sign_database_client(self, signing_request: str, name: str, life: timedelta = HOST_LIFETIME) -> str:
        """Issue a certificate that only OVSDB accepts: it cannot authenticate a server, or a host to the API."""
        unit = x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, DATABASE_CLIENT_UNIT)
        usage = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH])
        return self._sign(signing_request, x509.Name([unit, *_name(name)]), life, (usage,))

    def _sign(
        self, signing_request: str, subject: x509.Name, life: timedelta, extensions: Iterable[x509.ExtensionType]
    ) -> str:
        own = x509.load_pem_x509_certificate(self.certificate.encode())
        expires = min(datetime.now(UTC) + life, own.not_valid_after_utc)
        builder = _builder(subject, own.subject, _requested_key(signing_request), expires)
        builder = builder.add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        for extension in (*extensions, _authority_key_id(own)):
            builder = builder.add_extension(extension, critical=False)
        return _text(builder.sign(_private(self.key), hashes.SHA256()))

    def sign_chassis(self, signing_request: str, host: Host) -> str:
        """Issue the certificate for a host's ovn-controller; "" if its chassis has no name of its own."""
        return self.sign_database_client(signing_request, host.chassis) if host.chassis else ""

    def has_signed(self, certificate: str) -> bool:
        """Whether this CA issued the certificate."""
        own = x509.load_pem_x509_certificate(self.certificate.encode())
        try:
            x509.load_pem_x509_certificate(certificate.encode()).verify_directly_issued_by(own)
        except InvalidSignature, ValueError, TypeError:
            return False
        return True


_DER = serialization.Encoding.DER
_PART = re.compile(r"-----BEGIN [^-]+-----.+?-----END [^-]+-----\n?", re.DOTALL)


def _requested_key(signing_request: str) -> CertificatePublicKeyTypes:
    try:
        found = x509.load_pem_x509_csr(signing_request.encode())
        if not found.is_signature_valid:
            raise ValueError("the request's signature does not match its key")
        return found.public_key()
    except (x509.InvalidVersion, UnsupportedAlgorithm) as error:
        raise ValueError(str(error)) from error


def _name(text: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text[:64])])  # the maximum length in X.509


def _authority_key_id(authority: x509.Certificate) -> x509.AuthorityKeyIdentifier:
    """Return the key identifier that distinguishes a CA from others with the same name."""
    mark = authority.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
    return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(mark)


def _common_name(name: x509.Name) -> str:
    found = " ".join(str(each.value) for each in name.get_attributes_for_oid(NameOID.COMMON_NAME))
    return found or name.rfc4514_string()


def _builder(
    subject: x509.Name,
    issuer: x509.Name,
    key: CertificatePublicKeyTypes,
    expires: datetime,
    begins: datetime | None = None,
) -> x509.CertificateBuilder:
    backdated = datetime.now(UTC) - BACKDATE
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(min(backdated, begins or backdated))
        .not_valid_after(expires)
    )


def _private(text: str) -> SigningKey:
    key = serialization.load_pem_private_key(text.encode(), None)
    if not isinstance(key, SigningKey):
        raise ValueError("the key is neither an RSA key nor an elliptic curve key")
    return key


def _pem(key: SigningKey) -> str:
    form, none = serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    return key.private_bytes(serialization.Encoding.PEM, form, none).decode()


def _text(signed: x509.Certificate | x509.CertificateSigningRequest) -> str:
    return signed.public_bytes(serialization.Encoding.PEM).decode()
