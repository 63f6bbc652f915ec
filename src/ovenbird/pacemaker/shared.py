"""What all central hosts have in common, and keep secret: Corosync's key, and what proves them to the witness.

A host that has it gives it to one that joins (`read_shared`, `to_json`), over the connection that brings that one the
authority's key; the new host takes it in (`from_json`) and hands it to `ovenbird.pacemaker.host.bring`.
"""

from __future__ import annotations

import secrets
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, fields
from pathlib import Path

from ovenbird.pki.key_files import write_public, write_secret

KEY = Path("/etc/corosync/authkey")
WITNESS = Path("/etc/corosync/witness")
AUTHORITY, PROOF = Path("/etc/corosync/witness-authority.pem"), Path("/etc/corosync/witness-proof")
_KEY_BYTES = 256
"""As many as corosync-keygen(8) makes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SharedSecrets:
    """The secrets, as texts."""

    key: str = field(repr=False)
    """Encrypts what hosts tell each other."""
    witness: str = ""
    """Address of the witness to which `proof` belongs."""
    authority: str = ""
    """Certificate of the witness's authority (PEM); "" without a witness."""
    proof: str = field(default="", repr=False)
    """The cluster's certificate for the witness, with its key (PKCS 12 in Base64)."""

    def to_json(self) -> dict[str, str]:
        """Return what goes to a host that joins."""
        return asdict(self)

    @classmethod
    def from_json(cls, told: Mapping[str, str]) -> SharedSecrets:
        """Take in what another host gave."""
        return cls(**{each.name: told.get(each.name, "") for each in fields(cls)})


def new_shared() -> SharedSecrets:
    """Make the secrets of a new cluster; a witness adds its own later (`ovenbird.pacemaker.witness`)."""
    return SharedSecrets(key=secrets.token_hex(_KEY_BYTES))


def read_shared() -> SharedSecrets | None:
    """Return what this host has; None if it has no key of ours."""
    files = (KEY, WITNESS, AUTHORITY, PROOF)
    key, witness, authority, proof = (path.read_text("latin-1") if path.exists() else "" for path in files)
    return SharedSecrets(key=key, witness=witness, authority=authority, proof=proof) if key else None


def write_shared(shared: SharedSecrets) -> None:
    """Store them on this host."""
    write_secret(KEY, shared.key)
    if shared.proof:
        write_public(AUTHORITY, shared.authority)
        write_secret(PROOF, shared.proof)
        write_public(WITNESS, shared.witness)
