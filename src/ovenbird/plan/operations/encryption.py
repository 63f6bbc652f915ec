"""The steps that migrate a running cluster from plain TCP to TLS. Pure.

First, every host fetches keys from the central host that runs the migration. Then each database server is restarted
with its keys. Finally, one host at a time, the members leave their clusters and rejoin with a TLS address, because a
Raft member cannot change its address (ovsdb(7)). Each step follows from the observed state, so the migration can be
interrupted without loss.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace

from ovenbird.model.cluster import Cluster
from ovenbird.model.lenient_json import from_json
from ovenbird.model.records.marks import ENCRYPTION_MARK
from ovenbird.model.untrusted_json import read_object
from ovenbird.plan.operations.progress import Finished, Waiting

ENCRYPTED = "all databases now accept only TLS connections"


@dataclass(frozen=True, slots=True, kw_only=True)
class TlsMigration:
    """The instruction to hosts without keys: where to fetch them."""

    at: str
    """The central host that signs the certificates."""
    address: str
    authority: str
    """The `pki.ca.fingerprint` of the certificate that this host presents."""
    removed: tuple[str, ...] = ()
    """Hosts that were removed during the migration, and that the cluster files may still list."""
    operation: str = ""
    """The ID of the operation; "" if a version without operation records wrote the mark."""
    restarted: tuple[str, ...] = ()
    """Only from such a version: central hosts whose database servers have been restarted with keys."""


def tls_migration(marks: Mapping[str, str]) -> TlsMigration | None:
    """Return the instruction; None if no migration is in progress."""
    return from_json(TlsMigration, read_object(marks.get(ENCRYPTION_MARK, "")))


@dataclass(frozen=True, slots=True)
class AwaitCertificates:
    """Wait until these hosts have certificates."""

    hosts: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Restart:
    """Restart a host's database servers with keys, which they need to reach members that already use TLS."""

    host: str


@dataclass(frozen=True, slots=True)
class Encrypt:
    """Take a host off the list `unencrypted`. If it is still a central host, its members leave and rejoin."""

    host: str


def next_step(
    cluster: Cluster, certified: Collection[str], restarted: Collection[str], unsettled: str
) -> AwaitCertificates | Restart | Encrypt | Waiting | Finished:
    """Return the next step for a cluster with declared hosts.

    `certified` has the hosts that report a certificate from the cluster's CA. `unsettled` says why the databases do not
    match the configuration, or is "".
    """
    if waiting := tuple(host.name for host in cluster.hosts if host.name not in certified):
        return AwaitCertificates(waiting)
    if unsettled:
        return Waiting(f"waiting for the databases: {unsettled}")
    plain = [host.name for host in cluster.centrals if not cluster.is_encrypted(host)]
    if len(cluster.centrals) > 1:  # a single member has no peers to reach
        without = next((name for name in plain if name not in restarted), "")
        if without:
            return Restart(without)
    return Encrypt((*plain, *cluster.unencrypted)[0]) if cluster.unencrypted else Finished(ENCRYPTED)


def is_same_config(described: Cluster, own: Cluster, removed: Collection[str] = ()) -> bool:
    """Whether a host's cluster file matches the declared configuration, apart from TLS and the `removed` hosts."""
    return _comparable(described, removed) == _comparable(own, removed)


def _comparable(cluster: Cluster, removed: Collection[str]) -> Cluster:
    hosts = sorted((host for host in cluster.hosts if host.name not in removed), key=lambda host: host.name)
    return replace(cluster, hosts=tuple(hosts), tls="", unencrypted=(), declared=False)
