"""Makes a host of a cluster that a file describes, and that speaks plain TCP, one with keys and declared hosts.

The cluster file counts until it is put aside, which is done last: whoever interrupts this has changed nothing.
"""

from __future__ import annotations

from dataclasses import replace

from ovenbird.model.cluster import KEY_FILES, Cluster, Host
from ovenbird.model.cluster_file import parse_cluster, render_cluster
from ovenbird.model.errors import Refused
from ovenbird.model.layout import Layout
from ovenbird.model.preflight import preflight_error
from ovenbird.pki.ca import new_key, request
from ovenbird.pki.join_client import JoinClient, clock_problem
from ovenbird.pki.key_files import write_public, write_secret
from ovenbird.pki.renewal import create_first_keys, install_certificate
from ovenbird.pki.token import Token
from ovenbird.plan.operations.encryption import TlsMigration, is_same_config
from ovenbird.process.local_secrets import restrict_old_files


def uses_cluster_file(layout: Layout) -> bool:
    """Whether this host's cluster is described by the file that people keep.

    One that comes back after the cluster was encrypted does not count: hosts would speak plain TCP by it.
    """
    return layout.cluster_file.exists() and not (
        layout.former_cluster_file.exists() and layout.cached_cluster_file.exists()
    )


def begin(cluster: Cluster, host: Host, layout: Layout) -> None:
    """Make the cluster's authority, and this host the first that has keys."""
    create_first_keys(cluster.name, host, layout.keys)
    plain = tuple(each.name for each in cluster.centrals)
    _switch_over(replace(cluster, tls=str(layout.keys), unencrypted=plain), host, layout)


def follow(cluster: Cluster, host: Host, layout: Layout, offer: TlsMigration) -> None:
    """Get this host's keys from the host that offers them. Raises an OvenbirdError that says why not."""
    if not uses_cluster_file(layout):
        raise Refused(f"its agent does not go by {layout.cluster_file}", code="another_file", subject=host.name)
    door = JoinClient(
        Token(cluster=cluster.name, host=host.name, doors=(offer.address,), authority=offer.authority, secret="")
    )
    if problem := clock_problem(float(door.verify_cluster()["time_s"])):
        raise preflight_error([problem])
    key_file = layout.keys / KEY_FILES[2]
    if not key_file.exists():  # who has asked once must show the same key again
        write_secret(key_file, new_key())
    key = key_file.read_text("ascii")
    answer = door.certificate(request(key, host.name))
    described = parse_cluster(answer["description"]).cluster
    if not is_same_config(described, cluster):
        raise Refused(
            f"{layout.cluster_file} says something else than that of {offer.at}",
            code="files_differ",
            subject=host.name,
            hint=f"copy {layout.former_cluster_file} of {offer.at} to there, and restart its agent",
        )
    install_certificate(answer, key, host.name, layout.keys)
    _switch_over(described, host, layout)


def _switch_over(cluster: Cluster, host: Host, layout: Layout) -> None:
    write_public(layout.node_file, f"{host.name}\n")
    write_secret(layout.cached_cluster_file, render_cluster(cluster))
    layout.cluster_file.rename(layout.former_cluster_file)
    restrict_old_files(layout)
