"""What `test_external_ca.py` shares with other tests."""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import NameOID

PEM = serialization.Encoding.PEM
RSA_KEY = rsa.generate_private_key(65537, 2048)


def pem(key: object, password: bytes = b"") -> str:
    hidden = serialization.BestAvailableEncryption(password) if password else serialization.NoEncryption()
    return key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, hidden).decode()


def named(text: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.ORGANIZATION_NAME, text)])


@dataclass(frozen=True)
class ExternalAuthorities:
    """A root CA, and an intermediate CA that it issued."""

    root: str
    intermediate: str


def site(*, days: int = 900, ca: bool = True, key: object = RSA_KEY) -> ExternalAuthorities:
    root = ec.generate_private_key(ec.SECP256R1())

    def certified(subject: str, public: object, ends: timedelta, *, ca: bool) -> str:
        now = datetime.now(UTC)
        found = (
            x509.CertificateBuilder()
            .subject_name(named(subject))
            .issuer_name(named("Root"))
            .public_key(public)
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - timedelta(days=1000))
            .not_valid_after(now + ends)
            .add_extension(x509.BasicConstraints(ca=ca, path_length=None), critical=True)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(public), critical=False)
            .sign(root, hashes.SHA256())
        )
        return found.public_bytes(PEM).decode()

    own = certified("Root", root.public_key(), timedelta(days=3000), ca=True)
    return ExternalAuthorities(own, certified("Network", key.public_key(), timedelta(days=days), ca=ca))
