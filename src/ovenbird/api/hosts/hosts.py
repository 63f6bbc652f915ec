"""The endpoints behind `ovenbird host add|remove|replace`, `db members` and `check --without`."""

from collections.abc import Iterable

from starlette.requests import Request

from ovenbird.api.diagnosis.schemas import FailureImpact
from ovenbird.api.hosts.schemas import Invite, RemoveHost, ReplaceHost
from ovenbird.api.http.calls import Call, Permission
from ovenbird.api.operations.operations import OneOperation, respond, result_of
from ovenbird.api.status.status import StatusReporter
from ovenbird.central.databases.probes import probe_voters
from ovenbird.controller.service import ControllerService
from ovenbird.model.cluster import Cluster, Host, Role
from ovenbird.model.errors import UserError
from ovenbird.model.input.explain import did_you_mean
from ovenbird.model.layout import Layout
from ovenbird.model.replies import DatabaseMembers, HostList, Invited, ListedHost, Removed, Replaced
from ovenbird.operations.databases.active_backup import replica_status
from ovenbird.operations.hosts.join import create_join_token
from ovenbird.operations.hosts.removal import HostRemoval, is_deleted
from ovenbird.operations.hosts.replacement import HostReplacement
from ovenbird.operations.records import Records, unknown_host
from ovenbird.pki.tokens import Purpose, Scope
from ovenbird.plan.chassis.switch import Datapath
from ovenbird.plan.raft.quorum import Voter, count_up, majority
from ovenbird.plan.status.views.failure_impact import consequences

READ_S = 10.0
START_S = 60.0


async def leave(service: ControllerService, layout: Layout, name: str, force: bool) -> Removed:
    """Remove a host at its own request. The response cannot wait for its members, because the API restarts."""
    started = await HostRemoval(service, layout).request(name, dry_run=False, force=force)
    return await result_of(service, started, is_deleted)


def host_routes(service: ControllerService, layout: Layout) -> list[Call]:
    """Return the routes under /v1/hosts."""
    removal, replacement = HostRemoval(service, layout), HostReplacement(service, layout)

    async def listed(_: Request) -> HostList:
        """List the hosts, and the members and the quorum of each database, according to its own member list."""
        datapaths = {node.name: node.facts.datapath for node in service.store.nodes()}
        by_name = sorted(service.cluster.hosts, key=lambda host: host.name)
        hosts = [_host_json(host, datapaths.get(host.name)) for host in by_name]
        if service.cluster.is_active_backup:
            return {**await replica_status(service, layout), "hosts": hosts}
        voters = await probe_voters(service.cluster, layout)
        databases = {database.short: _membership_json(each) for database, each in voters.items()}
        return {"cluster": service.cluster.name, "observer": service.node, "databases": databases, "hosts": hosts}

    async def remove(_: Request, body: RemoveHost) -> Removed | OneOperation:
        """Remove a host from the cluster, or remove the leftover members with that name from all databases.

        Only the removal of a declared host is an operation. A request that waits gets its response when the Host object
        is deleted, because the API then restarts. The operation ends when the members have left.
        """
        started = await removal.request(body.host, dry_run=body.dry_run, force=body.force)
        is_own_host = body.host == service.node  # its API stops for good, so a client could not follow the operation
        return await respond(service, started, wait=body.wait or is_own_host, until=is_deleted)

    async def replace(_: Request, body: ReplaceHost) -> Replaced:
        """Start or join the replacement of a central host, and return the operation and its expected result at once.

        `join` contains a new join token, which only local users of a central host can get. See
        `ovenbird docs replace-host`.
        """
        started, result = await replacement.begin(body.old, body.new, dry_run=body.dry_run, force=body.force)
        if started is not None and body.old == service.node:
            await Records(service).wait(started.id, is_deleted)
            return result
        return result if started is None else {**result, "operation": Records(service).to_json(started)}

    async def invite(_: Request, body: Invite) -> Invited:
        """Create a join token for `ovenbird join`, or with `witness` for `ovenbird host witness`.

        This revokes the previous token for the same name. See `ovenbird docs security#join-tokens`.
        """
        return await create_join_token(service, body.host, body.valid_s, _scope(body.witness, body.roles))

    path, operate = "/v1/hosts", Permission.OPERATE
    return [
        Call(f"{path}/invite", invite, Permission.CENTRAL, timeout_s=READ_S, method="POST"),
        Call(path, listed, Permission.READ, timeout_s=READ_S),
        Call(f"{path}/remove", remove, operate, timeout_s=START_S, method="POST"),
        Call(f"{path}/replace", replace, operate, timeout_s=START_S, method="POST"),
    ]


def _scope(is_witness: bool, roles: list[str]) -> Scope:
    known = [role.value for role in Role]
    if any(role not in known for role in roles):
        raise UserError(f"unknown role in {roles}", hint=f"valid roles: {', '.join(known)}")
    if is_witness and roles:
        raise UserError("a witness cannot have roles", hint="use either --witness or --roles")
    return Scope(Purpose.WITNESS if is_witness else Purpose.HOST, tuple(role for role in known if role in roles))


def _host_json(host: Host, datapath: str | None) -> ListedHost:
    listed: ListedHost = {
        "name": host.name,
        "roles": [role.value for role in Role if role in host.roles],
        "zone": host.zone,
        "address": host.address,
        "tunnel_address": host.endpoint,
    }
    if datapath:
        listed["datapath"] = "userspace" if datapath == Datapath.NETDEV.value else "kernel"
    return listed


def _membership_json(voters: tuple[Voter, ...]) -> DatabaseMembers:
    return {
        "counted": len(voters),
        "majority": majority(len(voters)),
        "living": count_up(voters),
        "may_fail": max(0, count_up(voters) - majority(len(voters))),
        "members": [
            {"host": voter.host, "address": voter.address, "sid": voter.sid, "life": voter.life.value, "why": voter.why}
            for voter in voters
        ],
    }


async def loss_json(service: ControllerService, reporter: StatusReporter, host: str) -> FailureImpact:
    """Return the response to `GET /v1/hosts/{name}/loss`."""
    hosts = hosts_named(service.cluster, host.split(","))
    snapshot, _ = await reporter.cached_status()
    return {"host": host, "hosts": hosts, "consequences": list(consequences(snapshot, *hosts))}


def hosts_named(cluster: Cluster, words: Iterable[str]) -> list[str]:
    """Return the hosts that some names of hosts and zones stand for. Raises UserError for an unknown one."""
    zones = {
        host.zone: [one.name for one in cluster.hosts if one.zone == host.zone] for host in cluster.hosts if host.zone
    }
    plain = zones | {host.name: [host.name] for host in cluster.hosts}
    known = plain | {f"zone:{zone}": names for zone, names in zones.items()}
    wanted = [word.strip() for word in words]
    if unknown := [word for word in wanted if word not in known]:
        if not zones:
            raise unknown_host(unknown[0], list(plain))
        message, hint = f"the cluster has no host or zone {', '.join(unknown)}", did_you_mean(unknown[0], plain)
        raise UserError(message, code="not_found", subject=unknown[0], hint=hint)
    return sorted({name for word in wanted for name in known[word]})
