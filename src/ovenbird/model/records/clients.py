"""Clients: other systems, such as Neutron and Incus, that may connect to NB and SB. Each is stored in a mark."""

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from zlib import crc32

from ovenbird.model.cluster import Cluster, Database, bracketed
from ovenbird.model.lenient_json import from_json, to_json
from ovenbird.model.records.marks import CLIENT_MARK
from ovenbird.model.untrusted_json import read_object

PORTS = {Database.NB: 6651, Database.SB: 6652}
"""Clients have listeners of their own, because a long inactivity probe would delay the failover of ovn-northd."""
NEUTRON, INCUS = "neutron", "incus"
DEFAULT_PROBE_S = 60


@dataclass(frozen=True, slots=True, kw_only=True)
class Certificate:
    """What the cluster remembers of a client's certificate."""

    ca: str
    """The issuer, as in `CertificateReport.trusted`."""
    begins_s: int
    ends_s: int
    first_trusted: str = ""
    """The first of the CAs that were handed out with it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Servers:
    """The databases as a client knows them."""

    addresses: tuple[str, ...]
    cluster_ids: Mapping[str, str] = field(default_factory=dict)
    """Raft cluster IDs by `Database.short`. A client that has seen one cluster rejects its successor as stale."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DatabaseClient:
    """One client, which may run on several machines."""

    name: str
    system: str = ""
    """`NEUTRON`, `INCUS` or ""."""
    sources: tuple[str, ...]
    """The IPv4 addresses and prefixes that it connects from."""
    databases: tuple[str, ...]
    """By `Database.short`."""
    probe_s: int = DEFAULT_PROBE_S
    certificate: Certificate
    """The certificate that it is known to use."""
    renewed: Certificate | None = None
    """A newer one, until an operator confirms that it is installed."""
    servers: Servers
    """As of the last confirmation."""

    @property
    def only_trusted_ca(self) -> str:
        """The one CA whose servers it accepts; "" if it reads all. Incus reads only the first certificate of a file."""
        return self.certificate.first_trusted if self.system == INCUS else ""

    def to_text(self) -> str:
        """Return the stored form."""
        return json.dumps(to_json(self))


def read_clients(marks: Mapping[str, str]) -> tuple[DatabaseClient, ...]:
    """Return the clients in name order."""
    found = (from_json(DatabaseClient, read_object(text)) for key, text in marks.items() if key.startswith(CLIENT_MARK))
    return tuple(sorted(filter(None, found), key=lambda each: each.name))


def clients_of(database: Database, clients: Iterable[DatabaseClient]) -> list[DatabaseClient]:
    """Return the clients that may use a database."""
    return [each for each in clients if database in PORTS and database.short in each.databases]


def probe_ms(database: Database, clients: Iterable[DatabaseClient]) -> int:
    """Return the inactivity probe of a database's listener: the longest of its clients, or 0 if it has none."""
    return 1000 * max((each.probe_s for each in clients_of(database, clients)), default=0)


def access_digest(clients: Iterable[DatabaseClient]) -> str:
    """Return a short text that changes whenever the ports for clients must change; "" if there are no clients."""
    access = sorted((each.sources, each.databases) for each in clients)
    return f"{crc32(json.dumps(access).encode()):08x}" if access else ""


def server_addresses(cluster: Cluster) -> tuple[str, ...]:
    """Return the addresses that clients connect to."""
    return (cluster.address,) if cluster.is_active_backup else tuple(host.address for host in cluster.centrals)


def connection(addresses: Iterable[str], database: Database) -> str:
    """Return the connection string of a database."""
    return ",".join(f"ssl:{bracketed(address)}:{PORTS[database]}" for address in addresses)
