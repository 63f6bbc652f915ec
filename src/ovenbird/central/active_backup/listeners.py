"""Where an active-backup server listens while it is active.

A server takes the RBAC role and the inactivity probe of a listener only from a database. It can have no private one,
which would be replicated, so such listeners are rows of its own table `Connection`. They listen on all addresses,
because the rows are the same on every host.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from ovenbird.central.active_backup.copies import ANSWER_S, GLOBALS
from ovenbird.central.databases.listening import ROLES, Listener
from ovenbird.model.cluster import Access, Cluster, Database, Host, bracketed
from ovenbird.model.records.clients import PORTS, DatabaseClient, probe_ms
from ovenbird.ovsdb import Client, Transaction

_ROOTS = {**GLOBALS, Database.OVENBIRD: "Cluster"}


@dataclass(frozen=True, slots=True)
class Listeners:
    """The listeners of one server."""

    database: Database
    plain: tuple[str, ...]
    """Those without settings, on the host's address and then on the virtual IP."""
    rows: frozenset[Listener]

    @property
    def from_rows(self) -> str:
        """The remote that makes the server listen as the rows say (ovsdb-server(1))."""
        return f"db:{self.database.value},{_ROOTS[self.database]},connections"

    @property
    def remotes(self) -> tuple[str, ...]:
        """All remotes of the server, apart from its Unix socket."""
        return (*self.plain, self.from_rows) if self.rows else self.plain


def listeners_of(cluster: Cluster, host: Host, database: Database, clients: Iterable[DatabaseClient]) -> Listeners:
    """Return the listeners of a host's server."""
    addresses = (host.address,) if cluster.load_balancer else (host.address, cluster.address)
    ports = {database.client_port, database.central_port} if cluster.has_host_identities else {database.client_port}
    rows = set[Listener]()
    if cluster.access is Access.BY_ROLE and database in ROLES:
        ports.remove(database.client_port)
        rows.add(Listener(f"pssl:{database.client_port}", ROLES[database]))
    if interval_ms := probe_ms(database, clients):
        rows.add(Listener(f"pssl:{PORTS[database]}", probe_ms=interval_ms))
    protocol = "pssl" if cluster.tls else "ptcp"
    plain = tuple(f"{protocol}:{port}:{bracketed(address)}" for port in sorted(ports) for address in addresses)
    return Listeners(database, plain, frozenset(rows))


async def store_rows(client: Client, wanted: Listeners) -> bool:
    """Make `Connection` have exactly the wanted rows. Raises `OvsdbError`.

    Returns False while ovn-northd or the controller has not created the row that refers to them.
    """
    root, query = _ROOTS[wanted.database], Transaction()
    query.select(root, columns=["connections"])
    query.select("Connection", columns=["target", "inactivity_probe", *(["role"] if wanted.database in ROLES else [])])
    found = await client.transact(query, timeout_s=ANSWER_S)
    there = {Listener(row["target"], row.get("role", ""), row["inactivity_probe"] or 0) for row in found.rows(1)}
    if found.rows(0) and there != wanted.rows:
        txn = Transaction("ovenbird: listeners")
        rows = frozenset(txn.insert("Connection", dict(_columns(each))) for each in wanted.rows)
        txn.update(root, {"connections": rows}, where=[])
        await client.transact(txn, timeout_s=ANSWER_S)
    return bool(found.rows(0))


def _columns(listener: Listener) -> Iterator[tuple[str, str | int]]:
    yield "target", listener.target
    if listener.role:
        yield "role", listener.role
    if listener.probe_ms:
        yield "inactivity_probe", listener.probe_ms
