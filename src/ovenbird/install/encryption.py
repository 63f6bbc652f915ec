"""Switches a host from a cluster file and plain TCP to declared hosts and TLS.

The cluster file stays in effect until the declared configuration is cached, so an interruption changes nothing.
"""

from dataclasses import replace

from ovenbird.model.cluster import KEY_FILES, Cluster, Host
from ovenbird.model.errors import Refused, preflight_error
from ovenbird.model.layout import Layout
from ovenbird.model.manifests.cluster_file import parse_cluster, render_cluster
from ovenbird.pki.ca import new_key, request
from ovenbird.pki.certificate_renewal import create_first_keys, install_certificate
from ovenbird.pki.join_client import JoinClient, clock_problem
from ovenbird.pki.key_files import write_secret
from ovenbird.pki.tokens import Token
from ovenbird.plan.operations.encryption import TlsMigration, is_same_config
from ovenbird.process.atomic_file import rename, write_atomically


def uses_cluster_file(layout: Layout) -> bool:
    """Whether this host's cluster is configured by a cluster file.

    Once `init`, `join` or `cert encrypt` has run, the file is ignored: it would cut the host off from its cluster.
    """
    return layout.cluster_file.exists() and not layout.cached_cluster_file.exists()


def begin(cluster: Cluster, host: Host, layout: Layout) -> None:
    """Create the cluster's CA and this host's keys, and switch this host over."""
    create_first_keys(cluster.name, host, layout.keys)
    plain = tuple(each.name for each in cluster.centrals)
    _switch_over(replace(cluster, tls=str(layout.keys), unencrypted=plain), host, layout)


def follow(cluster: Cluster, host: Host, layout: Layout, offer: TlsMigration) -> None:
    """Get a certificate from the host that offers them, and switch this host over. Raises an OvenbirdError."""
    if not uses_cluster_file(layout):
        raise Refused(f"its agent does not use {layout.cluster_file}", code="another_file", subject=host.name)
    client = JoinClient(
        Token(cluster=cluster.name, host=host.name, doors=(offer.address,), authority=offer.authority, secret="")
    )
    if problem := clock_problem(float(client.verify_cluster()["time_s"])):
        raise preflight_error([problem])
    key_file = layout.keys / KEY_FILES[2]
    if not key_file.exists():  # a retry must present the same key
        write_secret(key_file, new_key())
    key = key_file.read_text("ascii")
    answer = client.certificate(request(key, host.name))
    received = parse_cluster(answer["description"]).cluster
    if not is_same_config(received, cluster, offer.removed):
        raise Refused(
            f"{layout.cluster_file} differs from the cluster file on {offer.at}",
            code="files_differ",
            subject=host.name,
            hint=f"replace it with {layout.former_cluster_file} from {offer.at}, and restart the agent",
        )
    install_certificate(answer, key, host.name, layout.keys)
    _switch_over(received, host, layout)


def _switch_over(cluster: Cluster, host: Host, layout: Layout) -> None:
    write_atomically(layout.node_file, f"{host.name}\n")
    write_secret(layout.cached_cluster_file, render_cluster(cluster))
    rename(layout.cluster_file, layout.former_cluster_file)
    layout.former_cluster_file.chmod(0o600)  # it may have BGP passwords
