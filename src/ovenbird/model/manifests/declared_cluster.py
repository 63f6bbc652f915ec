"""Converts between the cluster configuration and declared Host and Cluster objects.

The objects are validated by the rules of the cluster file. This module adds no rules of its own.
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from ovenbird.model.cluster import Cluster
from ovenbird.model.input.yaml import Located
from ovenbird.model.manifests.cluster_file import ClusterFile, cluster_fields, read_cluster
from ovenbird.model.objects import kinds
from ovenbird.model.objects.kinds import Key, Spec


def cluster_from_objects(name: str, settings: Spec | None, hosts: Mapping[str, Spec]) -> ClusterFile:
    """Build the cluster from its objects.

    Raises UserError. The `line` of a problem is the 1-based position of its host in name order.
    """
    host_fields = [{"name": host, **_explicit_fields(spec)} for host, spec in sorted(hosts.items())]
    value = {"name": name, **(_explicit_fields(settings) if settings is not None else {}), "hosts": tuple(host_fields)}
    found = read_cluster(Located(0, value, {("hosts", at): at + 1 for at in range(len(host_fields))}))
    return replace(found, cluster=replace(found.cluster, declared=True))


def objects_from_cluster(cluster: Cluster) -> dict[Key, Spec]:
    """Return the Host and Cluster objects of a cluster."""
    fields = cluster_fields(cluster)
    hosts = {Key("Host", host.pop("name")): kinds.Host.model_validate(host) for host in fields.pop("hosts")}
    return {Key("Cluster", fields.pop("name")): kinds.Cluster.model_validate(fields), **hosts}


def _explicit_fields(spec: Spec) -> dict[str, Any]:
    return spec.model_dump(exclude_defaults=True)
