"""What only a cluster with declared hosts has: a configuration in its database, and a CA."""

from pathlib import Path

from ovenbird.controller.service import ControllerService
from ovenbird.model.cluster import Cluster
from ovenbird.model.errors import Refused
from ovenbird.model.manifests.declared_cluster import cluster_from_objects
from ovenbird.model.objects.kinds import Cluster as Settings
from ovenbird.pki.ca import CertificateAuthority
from ovenbird.pki.key_files import read_ca


def signing_ca(cluster: Cluster) -> CertificateAuthority:
    """Return the CA that this host signs with. Raises Refused if this host cannot sign certificates."""
    if not cluster.declared:
        raise Refused(
            "hosts can only join clusters created with `ovenbird init`",
            code="described_by_file",
            subject=cluster.name,
            hint=(
                "this cluster is configured in /etc/ovenbird/cluster.yaml: add the new host to that file on every host"
            ),
        )
    authority = read_ca(Path(cluster.tls))
    if authority is None:
        hint = "run the command on another central host, or select one with --server"
        raise Refused("this host does not have the CA key", code="no_authority", hint=hint)
    return authority


def declared_cluster(service: ControllerService) -> Cluster:
    """Return the cluster configuration according to the current Cluster and Host objects."""
    inventory = service.store.inventory
    hosts = {name: host.spec for name, host in inventory.of_kind("Host").items()}
    return cluster_from_objects(service.cluster.name, inventory.spec(Settings, service.cluster.name), hosts).cluster
