"""Makes this host the first of a cluster, or one more.

What tells the agent that it has a cluster is written last: whoever interrupts this has changed nothing that runs, and
may type the same command again.
"""

from __future__ import annotations

import subprocess
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from ovenbird.install.enable_tls import uses_cluster_file
from ovenbird.install.this_host import ThisHost, host_problems
from ovenbird.model.cluster import KEY_FILES, Access, Cluster, Host, Role
from ovenbird.model.cluster_file import parse_cluster, render_cluster
from ovenbird.model.errors import Problem, Refused, UserError
from ovenbird.model.layout import Layout
from ovenbird.model.preflight import preflight_error
from ovenbird.pki.ca import CertificateAuthority, new_key, request
from ovenbird.pki.join_client import JoinClient, clock_problem
from ovenbird.pki.key_files import (
    CA_KEY,
    delete_ca_key,
    write_host,
    write_public,
    write_secret,
)
from ovenbird.pki.renewal import create_first_keys

_HEADERS_BYTES = 28
"""Of an IPv4 packet that ping(8) sends."""
_PING_S = 10


def known_cluster(layout: Layout) -> Cluster | None:
    """Return the cluster that this host belongs to by `init` or `join`. Raises Refused if a file describes it."""
    if uses_cluster_file(layout):
        raise Refused(
            f"this host belongs to a cluster that {layout.cluster_file} describes",
            code="described_by_file",
            hint="hosts of such a cluster are written into that file, on every host",
        )
    if not layout.cached_cluster_file.exists():
        return None
    try:
        text = layout.cached_cluster_file.read_text("utf-8")
    except PermissionError:
        raise UserError(f"only root may read {layout.cached_cluster_file}", hint="run the command with sudo") from None
    return parse_cluster(text, str(layout.cached_cluster_file)).cluster


def first_cluster(
    name: str,
    host: ThisHost,
    roles: Sequence[Role],
    layout: Layout,
    coming: Collection[str] = (),
    backups: Mapping[str, Any] | None = None,
) -> Cluster:
    """Return the description of a cluster with this host alone. Raises UserError with all that is in the way.

    `backups`: settings of active-backup databases.
    """
    if problems := list(host_problems(host, layout, coming)):
        raise preflight_error(problems)
    own = Host(name=host.name, address=host.address, roles=frozenset(roles), uplinks=host.uplinks)
    cluster = Cluster(name=name, hosts=(own,), underlay_mtu=min(host.mtu, 9216), tls=str(layout.keys), **backups or {})
    try:
        return parse_cluster(render_cluster(cluster)).cluster  # by the rules of every description
    except UserError as error:
        raise preflight_error([replace(problem, file="", line=0) for problem in error.problems]) from None


def create_cluster(cluster: Cluster, layout: Layout, authority: CertificateAuthority | None = None) -> None:
    """Make this host the first of its cluster; without an authority of the site it gets one of its own."""
    (own,) = cluster.hosts
    create_first_keys(cluster.name, own, layout.keys, authority)
    write_public(layout.node_file, f"{own.name}\n")
    write_public(layout.bootstrap_flag, "")
    if not cluster.is_active_backup:
        write_public(layout.access_file, f"{Access.BY_ROLE.value}\n")
    write_secret(layout.cached_cluster_file, render_cluster(cluster))


def check_joinable(door: JoinClient, host: ThisHost, layout: Layout, coming: Collection[str] = ()) -> None:
    """Raise UserError with all that would keep this host from joining; nothing is changed, here or there."""
    told = door.verify_cluster()
    problems = [
        *host_problems(host, layout, coming),
        *_network_problems(door, host, float(told["time_s"]), int(told["underlay_mtu"])),
    ]
    if problems:
        raise preflight_error(problems)


def join_cluster(
    door: JoinClient,
    host: ThisHost,
    roles: Sequence[Role],
    layout: Layout,
    keep: Callable[[Mapping[str, str]], None] | None = None,
) -> Cluster:
    """Join; return the cluster with this host. `keep` stores what central hosts share for Corosync, if they do."""
    key_file = layout.keys / KEY_FILES[2]
    is_new = not key_file.exists()  # the key that has used a token may use it again
    if is_new:
        write_secret(key_file, new_key())
    key = key_file.read_text("ascii")
    wanted = [role.value for role in roles] or list(door.token.scope.roles)  # an older server ignores the scope
    settings = {"address": host.address, "uplinks": dict(host.uplinks), "roles": wanted}
    try:
        answer = door.join(request(key, host.name), settings)
    except (Refused, UserError):
        if is_new:
            key_file.unlink()
            layout.keys.rmdir()
        raise
    if answer["authority_key"]:
        write_secret(layout.keys / CA_KEY, answer["authority_key"])
    else:
        delete_ca_key(layout.keys)  # from an earlier life as a central host
    if keep is not None and answer.get("corosync"):
        keep(answer["corosync"])
    write_host(layout.keys, key=key, certificate=answer["certificate"], trusted=answer["trusted"])
    write_public(layout.node_file, f"{host.name}\n")
    cluster = parse_cluster(answer["description"]).cluster
    write_public(layout.access_file, f"{answer.get('access', Access.SHARED.value)}\n")
    write_secret(layout.cached_cluster_file, answer["description"])
    return cluster


def _network_problems(door: JoinClient, host: ThisHost, time_s: float, mtu: int) -> Iterator[Problem]:
    """Yield what is wrong between this host and the cluster."""
    if problem := clock_problem(time_s):
        yield problem
    if host.mtu < mtu:
        message = f"{host.interface} takes packets of {host.mtu} bytes, the cluster's other hosts {mtu}"
        yield Problem(message=message, hint=f"`ip link set {host.interface} mtu {mtu}`, and in the system's settings")
        return
    address = door.token.doors[0]
    whole = ("ping", "-q", "-c", "2", "-i", "0.2", "-W", "1", "-M", "do", "-s", str(mtu - _HEADERS_BYTES), address)
    if _pings(*whole[:8], address) and not _pings(*whole):
        message = f"packets of {mtu} bytes do not reach {address}, smaller ones do"
        yield Problem(message=message, hint="a switch between the hosts has a smaller MTU: correct that")


def _pings(*words: str) -> bool:
    try:
        return subprocess.run(words, capture_output=True, timeout=_PING_S, check=False).returncode == 0
    except FileNotFoundError:  # ping(8) is one of the packages that are to come
        return False
