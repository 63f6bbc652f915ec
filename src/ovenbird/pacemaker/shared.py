"""The secrets that all central hosts share: the Corosync key and the credentials for the witness.

An existing host sends them to a joining host (`read_shared`, `to_json`) over the same connection as the CA key. The new
host parses them (`from_json`) and passes them to `ovenbird.pacemaker.host.configure_host`.
"""

import secrets
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, fields
from pathlib import Path

from ovenbird.pki.key_files import write_secret
from ovenbird.plan.pacemaker.corosync import UNIQUE_NAME
from ovenbird.process.atomic_file import write_atomically

KEY = Path("/etc/corosync/authkey")
WITNESS = Path("/etc/corosync/witness")
AUTHORITY, PROOF = Path("/etc/corosync/witness-authority.pem"), Path("/etc/corosync/witness-proof")
_KEY_BYTES = 256
"""The same size as corosync-keygen(8) uses."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SharedSecrets:
    """The secrets, as strings."""

    key: str = field(repr=False)
    """Encrypts the Corosync traffic, and determines the cluster's name in Corosync (`corosync_name`)."""
    witness: str = ""
    """Address of the witness that `proof` is for."""
    authority: str = ""
    """CA certificate of the witness (PEM), or "" without a witness."""
    proof: str = field(default="", repr=False)
    """The cluster's client certificate and key for the witness (PKCS #12 in Base64)."""

    def to_json(self) -> dict[str, str]:
        """Return the form that is sent to a joining host."""
        return asdict(self)

    @classmethod
    def from_json(cls, data: Mapping[str, str]) -> SharedSecrets:
        """Parse the secrets received from another host."""
        return cls(**{each.name: data.get(each.name, "") for each in fields(cls)})


def new_shared() -> SharedSecrets:
    """Generate the secrets of a new cluster. Witness credentials are added later (`ovenbird.pacemaker.witness`)."""
    return SharedSecrets(key=UNIQUE_NAME + secrets.token_hex(_KEY_BYTES))


def read_shared() -> SharedSecrets | None:
    """Return the secrets on this host, or None if it has no Corosync key."""
    files = (KEY, WITNESS, AUTHORITY, PROOF)
    key, witness, authority, proof = (path.read_text("latin-1") if path.exists() else "" for path in files)
    return SharedSecrets(key=key, witness=witness, authority=authority, proof=proof) if key else None


def write_shared(shared: SharedSecrets) -> None:
    """Store the secrets on this host."""
    write_secret(KEY, shared.key)
    if shared.proof:
        write_atomically(AUTHORITY, shared.authority)
        write_secret(PROOF, shared.proof)
        write_atomically(WITNESS, shared.witness)
