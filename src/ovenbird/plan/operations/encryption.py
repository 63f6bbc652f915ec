"""By which steps a cluster whose databases speak plain TCP gets to TLS, while all of it goes on. Pure.

First every host gets keys, from the central host where the operator began. Then each database server is started anew
with them, and then one host's members after the other leave their databases and join again at an encrypted address:
a RAFT member cannot change its own (ovsdb(7)). Each step follows from what is seen, so nothing is lost when somebody
interrupts this.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace

from ovenbird.model.cluster import Cluster
from ovenbird.model.lenient_json import from_json
from ovenbird.model.untrusted_json import read_object

MARK = ":encryption"
"""Mark in the row `Cluster`: the `Offer` as JSON."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TlsMigration:
    """Where hosts without keys get them, and how far the database servers are."""

    at: str
    """Central host that signs."""
    address: str
    authority: str
    """`pki.ca.fingerprint` of the certificate that it shows."""
    restarted: tuple[str, ...] = ()
    """Central hosts whose database servers have keys."""


def tls_migration(marks: Mapping[str, str]) -> TlsMigration | None:
    """Return what hosts are offered; None where nobody has begun."""
    return from_json(TlsMigration, read_object(marks.get(MARK, "")))


@dataclass(frozen=True, slots=True)
class AwaitCertificates:
    """Wait for the keys of these hosts."""

    hosts: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Settle:
    """Wait until all members serve where they are declared."""

    why: str


@dataclass(frozen=True, slots=True)
class Restart:
    """Start a host's database servers anew, with keys: by them they reach members that are encrypted already."""

    host: str


@dataclass(frozen=True, slots=True)
class Encrypt:
    """Declare a host's databases to be encrypted: its members leave, and join again."""

    host: str


@dataclass(frozen=True, slots=True)
class Done:
    """Nothing speaks plain TCP any more."""


Step = AwaitCertificates | Settle | Restart | Encrypt | Done


def next_step(cluster: Cluster, certified: frozenset[str], restarted: frozenset[str], unsettled: str) -> Step:
    """Return what comes next for a cluster with declared hosts.

    `certified`: hosts that tell of a certificate. `unsettled`: why the databases are not as declared, or "".
    """
    if waiting := tuple(host.name for host in cluster.hosts if host.name not in certified):
        return AwaitCertificates(waiting)
    if unsettled:
        return Settle(unsettled)
    plain = [host.name for host in cluster.centrals if not cluster.is_encrypted(host)]
    if not plain:
        return Done()
    if len(cluster.centrals) > 1:  # else there is nobody to reach
        without = next((name for name in plain if name not in restarted), "")
        if without:
            return Restart(without)
    return Encrypt(plain[0])


def is_same_config(described: Cluster, own: Cluster) -> bool:
    """Whether a host's own cluster file says what is declared now, but for the encryption."""
    return _without_tls(described) == _without_tls(own)


def _without_tls(cluster: Cluster) -> Cluster:
    hosts = tuple(sorted(cluster.hosts, key=lambda host: host.name))
    return replace(cluster, hosts=hosts, tls="", unencrypted=(), declared=False)
