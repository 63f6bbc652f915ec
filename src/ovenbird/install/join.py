"""Creates a cluster on this host, or joins this host to one.

The cluster configuration, which activates the agent, is written last. An interruption therefore affects nothing that is
running, and the command can be run again.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any
from uuid import uuid4

from ovenbird.install.encryption import uses_cluster_file
from ovenbird.install.host_network import is_userspace
from ovenbird.install.this_host import ThisHost, host_problems
from ovenbird.model.cluster import ESP_OVERHEAD_BYTES, KEY_FILES, Access, Cluster, Role
from ovenbird.model.errors import OvenbirdError, Problem, Refused, Unavailable, UserError, preflight_error
from ovenbird.model.layout import Layout
from ovenbird.model.manifests.cluster_file import parse_cluster, render_cluster
from ovenbird.model.records.identity import as_uuid
from ovenbird.pki.ca import CertificateAuthority, new_key, request
from ovenbird.pki.certificate_renewal import create_first_keys
from ovenbird.pki.join_client import JoinClient, clock_problem
from ovenbird.pki.key_files import (
    CA_KEY,
    delete_ca_key,
    write_host,
    write_secret,
)
from ovenbird.plan.chassis.membership import check_source
from ovenbird.process.atomic_file import write_atomically
from ovenbird.process.system.addresses import ping
from ovenbird.process.system.cluster_uuid import read_cluster_uuid, store_cluster_uuid


def known_cluster(layout: Layout) -> Cluster | None:
    """Return the cluster that this host entered with `init` or `join`. Raises Refused if it uses a cluster file."""
    if uses_cluster_file(layout):
        raise Refused(
            f"this host belongs to a cluster that is configured by {layout.cluster_file}",
            code="described_by_file",
            hint="to add a host to such a cluster, edit that file on every host",
        )
    if not layout.cached_cluster_file.exists():
        return None
    try:
        text = layout.cached_cluster_file.read_text()
    except PermissionError:
        raise UserError(
            f"reading {layout.cached_cluster_file} requires root", hint="run the command with sudo"
        ) from None
    return replace(parse_cluster(text, str(layout.cached_cluster_file)).cluster, uuid=read_cluster_uuid(layout))


def check_same_cluster(cluster: Cluster, client: JoinClient, *, replace_ca: bool) -> None:
    """Raise Refused if a token is for another cluster than this host's. Two clusters can have the same name."""
    theirs = ""
    if cluster.name == client.token.cluster:
        with suppress(*(() if replace_ca else (OvenbirdError,))):  # a repeated join works with an outdated token
            theirs = client.cluster_uuid()
        if replace_ca and not theirs:
            message = "the central host does not know its cluster's UUID yet; nothing was changed"
            raise Unavailable(message, code="store_unavailable", hint="run the command again when it is healthy")
    if cluster.name != client.token.cluster or (theirs and cluster.uuid not in ("", theirs)):
        which = f"another cluster called {cluster.name}" if theirs else f"cluster {client.token.cluster}"
        raise Refused(
            f"this host is in cluster {cluster.name}, but the token is for {which}; nothing was changed",
            code="another_cluster",
            hint=(
                "first remove this host from its cluster with `ovenbird host remove`. If that cluster is gone or was "
                "created by mistake, or this machine is a copy, run `systemctl stop ovenbird` and `ovenbird host reset "
                "--force` here, which archives its databases"
            ),
        )


def new_cluster_settings() -> dict[str, Any]:
    """Return the settings in which a new cluster differs from the defaults, which stored clusters rely on."""
    return {} if is_userspace("auto") else {"connection_replication": "continuous"}


def first_cluster(
    name: str,
    host: ThisHost,
    roles: Sequence[Role],
    layout: Layout,
    coming: Collection[str] = (),
    backups: Mapping[str, Any] | None = None,
) -> Cluster:
    """Return the configuration of a cluster with only this host. Raises UserError with all blockers.

    `backups` holds other settings of the cluster, such as those for active-backup databases.
    """
    if problems := list(host_problems(host, layout, coming)):
        raise preflight_error(problems)
    own = host.with_roles(roles)
    cluster = Cluster(name=name, hosts=(own,), underlay_mtu=min(host.mtu, 9216), tls=str(layout.keys), **backups or {})
    if cluster.ipsec.encrypts:
        cluster = replace(cluster, underlay_mtu=cluster.underlay_mtu - ESP_OVERHEAD_BYTES)
    try:
        return parse_cluster(render_cluster(cluster)).cluster  # validates it like any other configuration
    except UserError as error:
        raise preflight_error([replace(problem, file="", line=0) for problem in error.problems]) from None


def create_cluster(cluster: Cluster, layout: Layout, authority: CertificateAuthority | None = None) -> None:
    """Make this host the first of its cluster. Without an external CA, a new one is generated."""
    (own,) = cluster.hosts
    create_first_keys(cluster.name, own, layout.keys, authority)
    write_atomically(layout.node_file, f"{own.name}\n")
    write_atomically(layout.bootstrap_flag, "")
    layout.leaving_flag.unlink(missing_ok=True)
    write_atomically(layout.migrated_flag, "")
    store_cluster_uuid(layout, str(uuid4()))
    write_atomically(layout.access_file(is_active_backup=cluster.is_active_backup), f"{Access.BY_ROLE.value}\n")
    write_secret(layout.cached_cluster_file, render_cluster(cluster))


def check_joinable(client: JoinClient, host: ThisHost, layout: Layout, coming: Collection[str] = ()) -> None:
    """Raise UserError with every problem that would prevent this host from joining. Changes nothing."""
    greeting = client.verify_cluster()
    check_source(host.name, host.address, str(greeting.get("caller", "")))
    has_peers = uses_tunnel_network(host, greeting)  # the MTU of the management network does not matter then
    problems = [
        *host_problems(host, layout, coming),
        *_network_problems(client, host, float(greeting["time_s"]), 0 if has_peers else int(greeting["underlay_mtu"])),
    ]
    if problems:
        raise preflight_error(problems)


def uses_tunnel_network(host: ThisHost, greeting: Mapping[str, Any]) -> bool:
    """Return whether this host or its cluster has a separate tunnel network."""
    return "tunnel_address" in host.fields or bool(greeting["has_tunnel_network"])


def join_cluster(
    client: JoinClient,
    host: ThisHost,
    roles: Sequence[Role],
    layout: Layout,
    keep: Callable[[Mapping[str, str]], None] | None = None,
) -> Cluster:
    """Join, and return the cluster including this host. `keep` stores the Corosync secrets, if there are any."""
    key_file = layout.keys / KEY_FILES[2]
    is_new = not key_file.exists()  # a retry with the same key may reuse the token
    if is_new:
        write_secret(key_file, new_key())
    key = key_file.read_text("ascii")
    wanted = [role.value for role in roles] or list(client.token.scope.roles)
    settings = {"address": host.address, "uplinks": dict(host.uplinks), "roles": wanted, **host.fields}
    try:
        answer = client.join(request(key, host.name), settings)
    except Refused, UserError:
        if is_new:
            key_file.unlink()
            layout.keys.rmdir()
        raise
    if answer["authority_key"]:
        write_secret(layout.keys / CA_KEY, answer["authority_key"])
    else:
        delete_ca_key(layout.keys)  # left over from a time as a central host
    if keep is not None and answer.get("corosync"):
        keep(answer["corosync"])
    chassis = answer.get("chassis_certificate", "")
    write_host(layout.keys, key=key, certificate=answer["certificate"], trusted=answer["trusted"], chassis=chassis)
    write_atomically(layout.node_file, f"{host.name}\n")
    cluster = parse_cluster(answer["description"]).cluster
    write_atomically(layout.access_file(is_active_backup=cluster.is_active_backup), f"{answer['access']}\n")
    layout.leaving_flag.unlink(missing_ok=True)
    store_cluster_uuid(layout, as_uuid(answer.get("cluster_uuid", "")))
    write_secret(layout.cached_cluster_file, answer["description"])
    return cluster


def _network_problems(client: JoinClient, host: ThisHost, time_s: float, mtu: int) -> Iterator[Problem]:
    """Yield clock and MTU problems between this host and the cluster."""
    if problem := clock_problem(time_s):
        yield problem
    if host.mtu < mtu:
        message = f"{host.interface} has MTU {host.mtu}, but the cluster's underlay MTU is {mtu}"
        yield Problem(
            message=message,
            hint=f"run `ip link set {host.interface} mtu {mtu}`, and make it permanent in the network configuration",
        )
        return
    address = client.token.doors[0]
    if mtu and ping([address]) and not ping([address], size_bytes=mtu):
        message = f"packets of {mtu} bytes do not reach {address}, but smaller ones do"
        yield Problem(message=message, hint="raise the MTU on the switches between the hosts")
