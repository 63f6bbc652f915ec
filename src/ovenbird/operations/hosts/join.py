"""Join tokens, and what a join has to do with the operations in progress."""

import asyncio
import re
import time

from ovenbird.controller.hosts import removal
from ovenbird.controller.hosts.join_tokens import store_token
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.records import JoinTokenRecord
from ovenbird.controller.store.state import DeclaredState
from ovenbird.model.cluster import Database
from ovenbird.model.errors import Refused, UserError
from ovenbird.model.input.explain import name_hint
from ovenbird.model.names import NAME_PATTERN
from ovenbird.model.objects.kinds import Host
from ovenbird.model.records.operations import read_operations
from ovenbird.model.replies import Invited
from ovenbird.operations.declared_hosts import declared_cluster, signing_ca
from ovenbird.operations.records import Records
from ovenbird.pki.ca import fingerprint
from ovenbird.pki.tokens import Scope, Token, hash_secret
from ovenbird.plan.operations.conflicts import conflict_error, join_conflict
from ovenbird.plan.operations.replacement import after_rejoin, inherit, replacement_by
from ovenbird.process.system.addresses import ping

READY_S = 10.0
TOKEN_LIFETIME_S = 24 * 3600
MAX_TOKEN_LIFETIME_S = 30 * TOKEN_LIFETIME_S


def check_host_name(host: str) -> None:
    """Raise UserError if no host can have this name."""
    if not re.fullmatch(NAME_PATTERN, host):
        raise UserError(f"{host!r} is not a valid host name", subject=host, hint=name_hint(host))


async def create_join_token(service: ControllerService, host: str, valid_s: int, scope: Scope) -> Invited:
    """Create a join token for a host and return it with its expiry time. Raises Refused if hosts cannot join."""
    check_host_name(host)
    if not 0 < valid_s <= MAX_TOKEN_LIFETIME_S:
        raise UserError(
            f"the lifetime of a join token must be between 1 and {MAX_TOKEN_LIFETIME_S} seconds", subject=host
        )
    authority, secret = signing_ca(service.cluster), scope.new_secret()
    await service.store.ready(READY_S)
    cluster = declared_cluster(service)
    expires_s = int(time.time()) + valid_s
    record = JoinTokenRecord(host=host, secret=hash_secret(secret), expires_s=expires_s)
    await service.store.write(lambda: store_token(service.store.state, record))
    token = Token(
        cluster=cluster.name,
        host=host,
        doors=tuple(each.address for each in cluster.centrals),
        authority=fingerprint(authority.certificate),
        secret=secret,
    )
    return {"host": host, "token": token.text(), "expires_s": expires_s}


async def check_vacant(service: ControllerService, name: str, address: str) -> None:
    """Raise Refused if a join would end the installation of another machine that is still running.

    Only `host remove` may do that, because it drains the host, and protects its workloads, the quorum and the CA key.
    A machine that has the host's address is that host, after a reset or a reinstallation.
    """
    declared, records = service.store.inventory.spec(Host, name), Records(service)
    if declared is None or declared.address == address:
        return
    peers = (peer for peer in service.store.nodes() if records.is_reporting(peer.name))
    is_running = records.is_reporting(name) or any(peer.facts.bfd_up.get(name) for peer in peers)
    answered = set() if is_running else await asyncio.to_thread(ping, [declared.address])
    if is_running or answered:
        raise Refused(
            f"{name} is the name of a host that is running at {declared.address}; nothing was changed",
            code="name_taken",
            subject=name,
            hint=f"choose another name with --name. To replace {name}, run `ovenbird host remove {name}` first",
        )


def check_admitting(service: ControllerService) -> None:
    """Raise Refused if the host that serves the Ovenbird database cannot open its ports for a new one."""
    cluster, records = service.cluster, Records(service)
    for host in cluster.centrals:
        is_serving = service.store.client.remote == cluster.central_remote(host, Database.OVENBIRD)
        has_reported = host.name != service.node and host.name in service.store.state.nodes
        if is_serving and has_reported and not records.is_reporting(host.name):
            raise Refused(
                f"the agent on {host.name} is not reporting, so its databases would not admit a new host",
                code="not_ready",
                subject=host.name,
                hint=f"run `systemctl start ovenbird` on {host.name}, and then this command again",
            )


def admit_join(state: DeclaredState, name: str, requested: Host) -> Host:
    """Return the settings of a joining host, with those that it keeps or inherits. Raises Refused for a conflict."""
    operations, before = read_operations(state.marks), state.inventory.spec(Host, name)
    if (running := join_conflict(name, before, requested, operations)) is not None:
        raise conflict_error(running)
    if before is not None:
        return after_rejoin(before, requested)
    if (replacement := replacement_by(name, operations)) is None:
        return requested
    old = removal.settings_of(state, replacement.host)
    return requested if old is None else inherit(old, requested)
