"""The steps that migrate a running cluster from plain TCP to TLS. Pure.

First, every host fetches keys from the central host on which the operator started the migration. Then each database
server is restarted with its keys. Finally, one host at a time, the members leave their clusters and rejoin with a TLS
address, because a Raft member cannot change its address (ovsdb(7)). Each step follows from the observed state, so the
migration can be interrupted without loss.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace

from ovenbird.model.cluster import Cluster
from ovenbird.model.lenient_json import from_json
from ovenbird.model.untrusted_json import read_object

MARK = ":encryption"
"""Key in `Cluster.marks`: the `TlsMigration` as JSON."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TlsMigration:
    """The state of the migration: where hosts fetch their keys, and which database servers have loaded them."""

    at: str
    """The central host that signs the certificates."""
    address: str
    authority: str
    """The `pki.ca.fingerprint` of the certificate that this host presents."""
    restarted: tuple[str, ...] = ()
    """Central hosts whose database servers have been restarted with keys."""


def tls_migration(marks: Mapping[str, str]) -> TlsMigration | None:
    """Return the state of the migration; None if it has not been started."""
    return from_json(TlsMigration, read_object(marks.get(MARK, "")))


@dataclass(frozen=True, slots=True)
class AwaitCertificates:
    """Wait until these hosts have certificates."""

    hosts: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Settle:
    """Wait until all members serve at their configured addresses."""

    why: str


@dataclass(frozen=True, slots=True)
class Restart:
    """Restart a host's database servers with keys, which they need to reach members that already use TLS."""

    host: str


@dataclass(frozen=True, slots=True)
class Encrypt:
    """Switch a host's databases to TLS: its members leave and rejoin."""

    host: str


@dataclass(frozen=True, slots=True)
class Done:
    """All databases use TLS."""


Step = AwaitCertificates | Settle | Restart | Encrypt | Done


def next_step(cluster: Cluster, certified: frozenset[str], restarted: frozenset[str], unsettled: str) -> Step:
    """Return the next step for a cluster with declared hosts.

    `certified` has the hosts that report a certificate. `unsettled` says why the databases do not match the
    configuration, or is "".
    """
    if waiting := tuple(host.name for host in cluster.hosts if host.name not in certified):
        return AwaitCertificates(waiting)
    if unsettled:
        return Settle(unsettled)
    plain = [host.name for host in cluster.centrals if not cluster.is_encrypted(host)]
    if not plain:
        return Done()
    if len(cluster.centrals) > 1:  # a single member has no peers to reach
        without = next((name for name in plain if name not in restarted), "")
        if without:
            return Restart(without)
    return Encrypt(plain[0])


def is_same_config(described: Cluster, own: Cluster) -> bool:
    """Whether a host's cluster file matches the declared configuration, apart from the TLS settings."""
    return _without_tls(described) == _without_tls(own)


def _without_tls(cluster: Cluster) -> Cluster:
    hosts = tuple(sorted(cluster.hosts, key=lambda host: host.name))
    return replace(cluster, hosts=hosts, tls="", unencrypted=(), declared=False)
