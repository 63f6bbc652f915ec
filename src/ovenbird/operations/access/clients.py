"""Adds, changes and removes clients (`ovenbird.model.records.clients`), and issues their certificates."""

import re
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from datetime import timedelta
from ipaddress import IPv4Network
from pathlib import Path

from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.marks import drop_mark, put_mark
from ovenbird.controller.store.writer import Proposal
from ovenbird.model.cluster import KEY_FILES, Database
from ovenbird.model.errors import Problem, Refused, Unavailable, UserError
from ovenbird.model.input.explain import did_you_mean, name_hint
from ovenbird.model.names import NAME_PATTERN
from ovenbird.model.records.clients import (
    PORTS,
    Certificate,
    DatabaseClient,
    Servers,
    access_digest,
    read_clients,
    server_addresses,
)
from ovenbird.model.records.marks import CLIENT_MARK
from ovenbird.model.reports.heartbeat import is_silent
from ovenbird.operations.access.certificates import reported_certificates
from ovenbird.operations.declared_hosts import declared_cluster, signing_ca
from ovenbird.pki.ca import CertificateAuthority, pem_blocks, read_certificate
from ovenbird.pki.certificate_renewal import short_fingerprint
from ovenbird.pki.key_files import read_cas
from ovenbird.plan.operations.ca_rotation import ca_rotation
from ovenbird.plan.status.clients import ClientSite, Need, needs

MAX_NAME_LENGTH = 57
"""With its prefix, the name must fit the common name of a certificate."""


def client_site(service: ControllerService) -> ClientSite:
    """Return the state of the cluster that clients depend on."""
    servers = {Database.NB: service.nb.client.server, Database.SB: service.sb.client.server}
    ids = {each.short: server.cid for each, server in servers.items() if server is not None and server.cid}
    rotation, own = ca_rotation(service.store.state.marks), reported_certificates(service).get(service.node)
    return ClientSite(
        servers=Servers(addresses=server_addresses(declared_cluster(service)), cluster_ids=ids),
        trusted=own.trusted if own is not None else (),
        next_ca=rotation.new if rotation is not None and len(rotation.trusted) > 1 else "",
        now_s=time.time(),
    )


def client_needs(service: ControllerService) -> tuple[Need, ...]:
    """Return what all clients need."""
    clients = read_clients(service.store.state.marks)
    site = client_site(service) if clients else None
    return tuple(need for each in clients if site for need in needs(each, site))


def checked_access(sources: Sequence[str], databases: Sequence[str]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the addresses and databases in their stored form. Raises UserError with all problems."""
    problems, prefixes, known = [], [], [database.short for database in PORTS]
    for text in sources:
        try:
            prefixes.append(str(IPv4Network(text.strip())).removesuffix("/32"))
        except ValueError as error:
            hint = "write an IPv4 address or prefix, such as 10.0.0.5 or 10.0.0.0/28"
            problems.append(Problem(message=f"{text!r} is not a valid source: {error}", hint=hint))
    unknown = sorted(set(databases).difference(known))
    problems += [Problem(message=f"unknown database {name!r}", hint=did_you_mean(name, known)) for name in unknown]
    if not sources or not databases:
        problems.append(Problem(message="a client needs at least one source address and one database"))
    if problems:
        raise UserError("the client's access is not valid; nothing was changed", problems=problems)
    return tuple(dict.fromkeys(prefixes)), tuple(name for name in known if name in databases)


class ClientRegistry:
    """The operations on clients. The store must be ready."""

    def __init__(self, service: ControllerService) -> None:
        self._service = service
        self._store = service.store

    def get(self, name: str) -> DatabaseClient:
        """Return a client. Raises UserError if there is none."""
        known = {each.name: each for each in read_clients(self._store.state.marks)}
        if name not in known:
            hint = did_you_mean(name, known) if known else "add one with `ovenbird client add`"
            raise UserError(f"there is no client {name}", code="not_found", subject=name, hint=hint)
        return known[name]

    def issue(self, name: str, signing_request: str, valid_s: int) -> tuple[Certificate, dict[str, str]]:
        """Return the record of a new certificate, and that certificate with the trusted CAs."""
        if not re.fullmatch(NAME_PATTERN, name) or len(name) > MAX_NAME_LENGTH:
            hint = name_hint(name) if len(name) <= MAX_NAME_LENGTH else f"use at most {MAX_NAME_LENGTH} characters"
            raise UserError(f"{name!r} is not a valid name", subject=name, hint=hint)
        authority = self._signing_ca()
        try:
            # No host or chassis can have this name, so RBAC grants the client none of their rows.
            text = authority.sign_database_client(signing_request, f"client:{name}", timedelta(seconds=valid_s))
        except ValueError as error:
            raise UserError(f"invalid certificate signing request: {error}", code="bad_request") from error
        found, ca = read_certificate(text), short_fingerprint(authority.certificate)
        trusted = Path(self._service.cluster.tls, KEY_FILES[0]).read_text("ascii")
        first = short_fingerprint(pem_blocks(trusted)[0])
        record = Certificate(ca=ca, begins_s=found.begins_s or 0, ends_s=found.ends_s or 0, first_trusted=first)
        return record, {"certificate": text, "trusted": trusted}

    def servers(self) -> Servers:
        """Return the databases as a client finds them now. Raises Unavailable if that is unknown."""
        found = client_site(self._service).servers
        if len(found.cluster_ids) < len(PORTS) and not self._service.cluster.is_active_backup:
            raise Unavailable("NB or SB is unavailable; nothing was changed", hint="see `ovenbird status`")
        return found

    def pending_hosts(self) -> list[str]:
        """Return the running central hosts whose ports are not yet open for exactly the current clients."""
        state = self._store.state
        wanted, age_s = access_digest(read_clients(state.marks)), self._service.realisation.heartbeat_age_s
        running = (host.name for host in self._service.cluster.centrals if host.name in state.nodes)
        return [
            name for name in running if not is_silent(age_s(name)) and (state.nodes[name].facts.clients or "") != wanted
        ]

    async def add(self, client: DatabaseClient) -> None:
        """Store a new client."""

        def propose() -> Proposal[None]:
            if self._store.state.marks.get(CLIENT_MARK + client.name, client.to_text()) != client.to_text():
                hint = f"run `ovenbird client renew {client.name}` for new files, or `ovenbird client set` to change it"
                raise Refused(f"client {client.name} already exists", code="exists", subject=client.name, hint=hint)
            return put_mark(
                self._store.state, CLIENT_MARK + client.name, client.to_text(), f"added client {client.name}"
            )

        await self._store.write(propose)

    async def change(self, name: str, what: str, changed: Callable[[DatabaseClient], DatabaseClient]) -> None:
        """Replace a client with the result of a function. `what` is for the event log."""
        await self._store.write(
            lambda: put_mark(
                self._store.state, CLIENT_MARK + name, changed(self.get(name)).to_text(), f"{what} client {name}"
            )
        )

    async def confirm(self, name: str) -> None:
        """Record that a client runs with its newest files and the current addresses."""
        servers = self.servers()
        await self.change(
            name,
            "confirmed the configuration of",
            lambda old: replace(old, certificate=old.renewed or old.certificate, renewed=None, servers=servers),
        )

    async def remove(self, name: str) -> None:
        """Delete a client."""
        self.get(name)
        await self._store.write(lambda: drop_mark(self._store.state, CLIENT_MARK + name, f"removed client {name}"))

    def _signing_ca(self) -> CertificateAuthority:
        """Return the CA that will remain. Raises an OvenbirdError unless every central host accepts it."""
        cluster = self._service.cluster
        if not (cluster.declared and cluster.tls) or cluster.unencrypted:
            raise Refused(
                "clients need a cluster that manages its own certificates",
                code="described_by_file",
                subject=cluster.name,
                hint="see `ovenbird docs enable-tls`; until then, connect them to TCP ports 6641 and 6642",
            )
        current, next_ca = signing_ca(cluster), client_site(self._service).next_ca
        if not next_ca:
            return current
        trusting = {name for name, one in reported_certificates(self._service).items() if next_ca in one.trusted}
        behind = [host.name for host in cluster.centrals if host.name not in trusting]
        new = {short_fingerprint(each.certificate): each for each in read_cas(Path(cluster.tls))}.get(next_ca)
        if behind or new is None:
            message = f"the CA is being rotated, and {', '.join(behind) or 'this host'} does not trust the new one yet"
            raise Refused(message, code="busy", hint="try again in a moment; `ovenbird cert list` shows the progress")
        return new
