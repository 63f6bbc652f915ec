"""Records each host's installation in a mark, and the installations that have been removed or replaced.

An installation's UUID is the ID of its join. The certificate issued at a join contains that ID, and each renewal copies
it. So only the holder of the key that joined, or of one of its successors, can renew. A renewal writes nothing, so it
can safely fail at any point.
"""

import json
import time
from dataclasses import asdict, dataclass
from functools import lru_cache
from uuid import uuid4

from ovenbird.controller.store.marks import MarkChanges, change_marks
from ovenbird.controller.store.records import CLUSTER_UUID, JoinTokenRecord
from ovenbird.controller.store.state import DeclaredState
from ovenbird.model.cluster import Role
from ovenbird.model.lenient_json import from_json, to_json
from ovenbird.model.objects.kinds import Host
from ovenbird.model.records.identity import as_uuid
from ovenbird.model.records.marks import JOIN_MARK, LEFT_MARK
from ovenbird.model.records.membership import Installation, Removal, removal_time_s
from ovenbird.model.untrusted_json import read_object
from ovenbird.ovsdb import Transaction
from ovenbird.pki.ca import BACKDATE, join_id_of
from ovenbird.pki.membership import installation_of

MAX_REMOVALS = 100
"""Beyond this, the oldest records are deleted, those of central hosts last."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Join:
    """The first use of a host's join token."""

    id: str
    begins_s: int
    """Start of validity, in Unix seconds, of a certificate issued at the time of the join.

    It is 0 if the ID was assigned later, to a host that ran `init` or joined with an older version.
    """
    key: str = ""
    """Digest of the host's public key. A host that rejoins has it before it has the new certificate."""

    @property
    def in_certificate(self) -> str:
        """The form in which this join appears in a certificate."""
        return f"{self.id}-{self.begins_s}"


def id_of(secret_hash: str) -> str:
    """Return the ID of the join that uses a token."""
    return secret_hash[:32]


def latest(state: DeclaredState, host: str) -> Join | None:
    """Return a host's latest join, or None if the active controller has not assigned it an ID yet."""
    return _read_join(state.marks.get(JOIN_MARK + host, ""))


@lru_cache(maxsize=4096)
def _read_join(text: str) -> Join | None:
    return from_json(Join, read_object(text))


def installation_uuids(state: DeclaredState) -> dict[str, str]:
    """Return the UUID of each declared host's installation, if it has one yet."""
    found = {host: latest(state, host) for host in sorted(state.inventory.of_kind("Host"))}
    return {host: as_uuid(join.id) for host, join in found.items() if join is not None}


def record(txn: Transaction, state: DeclaredState, token: JoinTokenRecord, now_s: float) -> None:
    """Add operations that replace the host's previous installation."""
    join = Join(id=id_of(token.secret), begins_s=_begins_s(now_s), key=token.key)
    before = latest(state, token.host)
    if before is None or before.id != join.id:
        change_marks(txn, state, {**ending(state, token.host), JOIN_MARK + token.host: json.dumps(asdict(join))})


def record_missing(txn: Transaction, state: DeclaredState) -> bool:
    """Add operations that assign an ID to the installations without one, and return whether there are any."""
    missing = [JOIN_MARK + host for host in state.inventory.of_kind("Host") if JOIN_MARK + host not in state.marks]
    if missing:
        txn.wait_exists("Cluster", uuid=CLUSTER_UUID, where=[("revision", "==", state.revision)])
        change_marks(txn, state, {key: json.dumps(asdict(Join(id=uuid4().hex, begins_s=0))) for key in missing})
    return bool(missing)


def ending(state: DeclaredState, host: str) -> MarkChanges:
    """Return the changes that record the end of a host's installation. `state` must still declare the host."""
    spec, join, now_s = state.inventory.spec(Host, host), latest(state, host), time.time()
    if spec is None:
        return {JOIN_MARK + host: None}
    kept_first = sorted(removals(state), key=lambda each: (each.was_central, each.removed_s), reverse=True)
    removal = Removal(
        cluster_uuid=state.cluster_uuid,
        host=host,
        id=join.id if join is not None else "",
        address=spec.address,
        was_central=Role.CENTRAL.value in spec.roles,
        removed_s=int(now_s),
        last_begins_s=_begins_s(now_s),
    )
    deleted = (JOIN_MARK + host, *map(_key_of, kept_first[MAX_REMOVALS - 1 :]))
    return {**dict.fromkeys(deleted), _key_of(removal): json.dumps(to_json(removal))}


def put_removal(txn: Transaction, state: DeclaredState, removal: Removal) -> None:
    """Add operations that replace the record of a removal."""
    change_marks(txn, state, {_key_of(removal): json.dumps(to_json(removal))})


def _key_of(removal: Removal) -> str:
    return f"{LEFT_MARK}{removal.host}:{removal.id}"


def _begins_s(now_s: float) -> int:
    return int(now_s - BACKDATE.total_seconds())


def removals(state: DeclaredState) -> list[Removal]:
    """Return the records of removed installations, oldest first."""
    found = (_read_removal(text) for key, text in state.marks.items() if key.startswith(LEFT_MARK))
    return sorted((each for each in found if each is not None), key=lambda each: each.removed_s)


@lru_cache(maxsize=2 * MAX_REMOVALS)
def _read_removal(text: str) -> Removal | None:
    return from_json(Removal, read_object(text))


def removal_of(state: DeclaredState, installation: Installation) -> Removal | None:
    """Return the record of an installation's removal, if there is one."""
    return next((each for each in removals(state) if each.covers(installation)), None)


def has_ended(state: DeclaredState, installation: Installation) -> bool:
    """Whether the cluster has a record that an installation was removed or replaced."""
    removal = removal_of(state, installation)
    if removal is not None and installation.id:
        return True
    if state.inventory.spec(Host, installation.host) is not None:
        return _is_before(installation, latest(state, installation.host))
    removed_s = removal_time_s(state.marks, installation.address)  # all that an older version records
    return removal is not None or (removed_s is not None and installation.begins_s <= _begins_s(removed_s))


def id_in_certificate(state: DeclaredState, host: str, secret_hash: str) -> str:
    """Return the join ID and time for a certificate obtained with a token, or "" if the join is not recorded."""
    join = latest(state, host)
    return join.in_certificate if join is not None and join.id == id_of(secret_hash) else ""


def id_in_renewal(state: DeclaredState, certificate: str) -> str:
    """Return the join ID for the renewal of a certificate. A certificate without one gets the recorded join's ID."""
    own = installation_of(certificate)
    join = latest(state, own.host)
    return join_id_of(certificate) if own.id or join is None else join.in_certificate


def is_superseded(state: DeclaredState, certificate: str) -> bool:
    """Whether a certificate belongs to an earlier installation with a declared host's name, which invalidates it."""
    own = installation_of(certificate)
    return state.inventory.spec(Host, own.host) is not None and has_ended(state, own)


def _is_before(installation: Installation, join: Join | None) -> bool:
    """Whether an installation is older than a join. A later one is valid: this database may be behind or restored."""
    if join is None or not join.begins_s or installation.id == join.id:
        return False
    return installation.begins_s <= join.begins_s


def is_reported(state: DeclaredState, token: JoinTokenRecord) -> bool:
    """Whether a host has joined with this token and has reported a certificate issued since then."""
    join, node = latest(state, token.host), state.nodes.get(token.host)
    if join is None or join.id != id_of(token.secret) or node is None or node.facts.certificate is None:
        return False
    return (node.facts.certificate.begins_s or 0) >= join.begins_s
