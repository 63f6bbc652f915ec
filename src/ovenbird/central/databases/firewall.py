"""Firewall for the database ports: only declared hosts reach them, and only central hosts the unrestricted ones.

ovsdb-server(1) assigns roles by listener, not by client name or address. It treats any client of a Raft port, or of a
port without a role, like a central host, so nftables closes these ports. Hosts that are still Raft members are allowed
too, because a leaving member must learn that it has been removed.

ovsdb-server does not support certificate revocation either, so a removed machine is kept out by its address. The
packets of its open connections are answered with a TCP reset, and its own resets are let through, so that the server
closes them. The ports for clients treat every address but those of their clients in that way.
"""

import asyncio
import logging
import re
import time
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from ipaddress import IPv4Network, collapse_addresses, ip_address
from typing import Protocol

from ovenbird.central.clients import KnownClients
from ovenbird.model.cluster import Access, Cluster, Database
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.model.records.clients import PORTS as CLIENT_PORTS
from ovenbird.model.records.clients import DatabaseClient, clients_of
from ovenbird.model.records.membership import REMOVAL_GRACE_S
from ovenbird.model.reports.raft_status import RaftStatus
from ovenbird.ovsdb import OvsdbError
from ovenbird.process.system.ruleset import ManagedTable, RulesetMonitor
from ovenbird.process.waiting import wait_event

PORTS_CLOSED = "central_ports.closed"
PORTS_OPEN = "central_ports.open"
CHECK_INTERVAL_S = 2.0
OPEN_TO_ALL = frozenset({Database.SB.client_port, Database.OVENBIRD.client_port})
CLOSED = frozenset(port for database in Database for port in database.ports) - OPEN_TO_ALL
TABLE = ("inet", "ovenbird_central")
_RESET = "tcp flags & rst == 0 reject with tcp reset"
_PROHIBITED = "reject with icmpx admin-prohibited"
_REMOTE = re.compile(r"\w+:\[?(.+?)\]?:\d+")

_log = logging.getLogger(__name__)
_declared_s: dict[str, float] = {}
"""When each address was last seen in the configuration. It outlasts the restart of the tasks that a removal causes."""


class RaftMember(Protocol):
    """A Raft member on this host."""

    latest: RaftStatus
    """The result of the last query of the server."""

    async def status(self) -> object:
        """Query the server. Raises `OvsdbError` or `OSError`."""


async def open_ports() -> None:
    """Remove the firewall rules, so that other software can use the ports."""
    with suppress(OvenbirdError):
        await ManagedTable(*TABLE).drop()


class PortFilter:
    """The database firewall of one central host."""

    def __init__(self, cluster: Cluster, members: Mapping[Database, RaftMember], layout: Layout) -> None:
        self.trouble = ""
        """The error that left the ports open, or "" if they are closed or do not have to be yet."""
        self.marks: Mapping[str, str] = {}
        """The marks that this agent monitors, which include the clients."""
        self.clients: tuple[DatabaseClient, ...] = ()
        """The clients that the installed rules admit. Their ports must not be opened for any other."""
        self.clients_changed = asyncio.Event()
        self._known = KnownClients(layout)
        self._closes = cluster.access is Access.BY_ROLE
        self._is_declared = cluster.declared
        # An external load balancer hides the addresses of the daemons that connect to SB through it.
        self._guarded = (CLOSED | OPEN_TO_ALL) - ({Database.SB.client_port} if cluster.load_balancer else set())
        self._hosts_changed = asyncio.Event()
        self.follow_hosts(cluster)
        self._members = members
        self._table = ManagedTable(*TABLE)
        self._kept: tuple[frozenset[str], frozenset[str]] | None = None

    def follow_hosts(self, cluster: Cluster) -> None:
        """Take a configuration with other hosts. A new central host must not wait for the next check to be let in."""
        self._centrals = frozenset(host.address for host in cluster.centrals)
        self._hosts_changed.set()
        addresses = (address for host in cluster.hosts for address in (host.address, host.endpoint))
        self._hosts = frozenset(filter(None, (*addresses, cluster.address)))

    async def close(self) -> None:
        """Close the ports before the servers start."""
        # Servers outlive the agent. Shutting out a member that they still count would cost an election or the quorum.
        await asyncio.gather(*(_read_members(member) for member in self._members.values()))
        await self._apply(*self._admitted())

    async def run(self) -> None:
        """Keep the ports closed until cancelled, restoring the rules after a firewall reload."""
        with RulesetMonitor() as news:
            while True:
                self._hosts_changed.clear()
                wanted = self._admitted()
                is_stale = wanted != self._kept or self.clients != self._known.current(self.marks)
                if news.has_changed() or is_stale or self.trouble:
                    await self._apply(*wanted)
                await wait_event(self._hosts_changed, CHECK_INTERVAL_S)

    def _admitted(self) -> tuple[frozenset[str], frozenset[str]]:
        """Return the addresses of the central hosts, and of all hosts. A removed host gets time to delete its rows."""
        now_s, centrals = time.monotonic(), self._centrals | self._member_addresses()
        _declared_s.update(dict.fromkeys(self._hosts, now_s))
        return centrals, centrals | {one for one, seen_s in _declared_s.items() if now_s - seen_s < REMOVAL_GRACE_S}

    async def _apply(self, centrals: frozenset[str], hosts: frozenset[str]) -> None:
        clients = self._known.current(self.marks)
        if not self._is_declared:  # other systems use the ports of a static cluster directly
            return
        try:
            levels = [(centrals, CLOSED)] if self._closes else []
            if await self._table.ensure(_chains([*levels, (hosts, self._guarded)], clients)):
                _log.info(PORTS_CLOSED, extra={"to_all_but": sorted(centrals), "hosts": len(hosts)})
            if clients != self.clients:
                self.clients_changed.set()
            self._kept, self.clients, self.trouble = (centrals, hosts), clients, ""
        except OvenbirdError as error:
            if not self.trouble:
                _log.error(PORTS_OPEN, extra={"error": str(error)})
            self.trouble = str(error)

    def _member_addresses(self) -> frozenset[str]:
        """Return the addresses of all Raft members that this host's members list."""
        remotes = (_REMOTE.fullmatch(one.address) for member in self._members.values() for one in member.latest.members)
        return frozenset(remote[1] for remote in remotes if remote)


async def _read_members(member: RaftMember) -> None:
    with suppress(OvsdbError, OSError):  # its server is not running
        await member.status()


def _chains(levels: Iterable[tuple[Collection[str], Iterable[int]]], clients: Iterable[DatabaseClient]) -> str:
    """Return the nft(8) chain. Each level admits more addresses, and closes some ports to all others.

    Closed ports reject with "admin-prohibited", because clients take "connection refused" to mean that no server runs.
    """
    rules = [*_client_rules(tuple(clients)), 'iifname "lo" accept']
    for addresses, ports in levels:
        closed = f"tcp dport {{ {', '.join(map(str, sorted(ports)))} }}"
        rules += [f"{source} accept" for source in _sources(addresses)]
        rules += [f"{closed} tcp flags & (syn | ack) == syn {_PROHIBITED}", f"{closed} {_RESET}"]
    rules.insert(0, "type filter hook input priority filter; policy accept;")
    return "".join(("    chain input {\n", *(f"        {rule}\n" for rule in rules), "    }\n"))


def _client_rules(clients: Collection[DatabaseClient]) -> Iterable[str]:
    for database, port in CLIENT_PORTS.items():
        prefixes = (IPv4Network(source) for each in clients_of(database, clients) for source in each.sources)
        if allowed := ", ".join(map(str, collapse_addresses(prefixes))):  # nft rejects overlapping prefixes
            yield f"ip saddr {{ {allowed} }} tcp dport {port} accept"
        yield f"tcp dport {port} {_RESET}"


def _sources(addresses: Iterable[str]) -> Iterable[str]:
    for version, family in ((4, "ip"), (6, "ip6")):
        if those := sorted(one for one in addresses if ip_address(one).version == version):
            yield f"{family} saddr {{ {', '.join(those)} }}"
