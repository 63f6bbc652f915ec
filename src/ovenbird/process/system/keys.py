"""The host's TLS credentials and other secrets."""

from collections.abc import Iterator
from pathlib import Path

import yaml

from ovenbird.model.cluster import CHASSIS_CERTIFICATE, KEY_FILES, Cluster, Database, Host
from ovenbird.model.layout import Layout
from ovenbird.model.redaction import secrets_in
from ovenbird.ovsdb import Tls


def tls_of(cluster: Cluster, chassis: Host | None = None) -> Tls | None:
    """Return the TLS settings for Ovenbird's own clients, or for a host's `chassis`; None with plain TCP."""
    if not cluster.tls:
        return None
    trusted, certificate, key = (Path(cluster.tls, name) for name in KEY_FILES)
    if chassis is not None and chassis.chassis and cluster.declared:
        certificate = certificate.with_name(CHASSIS_CERTIFICATE)
    return Tls(private_key=key, certificate=certificate, ca_certificate=trusted)


def tls_options(cluster: Cluster, chassis: Host | None = None) -> tuple[str, ...]:
    """Return the TLS command-line options for an OVN daemon; none if the cluster uses plain TCP."""
    tls = tls_of(cluster, chassis)
    if tls is None:
        return ()
    return (f"--private-key={tls.private_key}", f"--certificate={tls.certificate}", f"--ca-cert={tls.ca_certificate}")


def command_options(cluster: Cluster, database: Database, *, is_central: bool = True) -> tuple[str, ...]:
    """Return the options that connect ovn-nbctl or ovn-sbctl to all members of a database.

    Central hosts use their own ports, because RBAC on the others would refuse an operator's changes.
    """
    remotes = cluster.central_remotes(database) if is_central else cluster.remotes(database)
    return (f"--db={','.join(remotes)}", *tls_options(cluster))


def local_secrets(layout: Layout) -> Iterator[str]:
    """Yield the secrets. For a configuration that cannot be parsed, `redacted` finds them by field name."""
    for path in (layout.cluster_file, layout.cached_cluster_file):
        if path.is_file():
            try:
                text = path.read_text(errors="replace")
                for document in yaml.load_all(
                    text, yaml.BaseLoader
                ):  # keep the text: 0123 is not 83, `yes` is not True
                    yield from secrets_in(document)
            except yaml.YAMLError:
                pass
    for path in (layout.monitor_token, *layout.keys.glob("*key*"), *layout.bgp_passwords.glob("*")):
        if path.is_file():
            lines = path.read_text(errors="replace").splitlines()
            yield from (line.strip() for line in lines if line.strip() and not line.startswith("-----"))
