"""The cluster as declared objects of the kinds Host and Cluster, and back.

The rules are those of the cluster file: a cluster is what one could write there. It must never have rules of its own.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from ovenbird.model import objects
from ovenbird.model.cluster import Cluster
from ovenbird.model.cluster_file import ClusterFile, cluster_fields, read_cluster
from ovenbird.model.located_yaml import Located
from ovenbird.model.objects import Key, Spec


def cluster_from_objects(name: str, settings: Spec | None, hosts: Mapping[str, Spec]) -> ClusterFile:
    """Return the cluster that objects describe. Raises UserError: a problem's line is its host's number by name."""
    told = [{"name": host, **_explicit_fields(spec)} for host, spec in sorted(hosts.items())]
    value = {"name": name, **(_explicit_fields(settings) if settings is not None else {}), "hosts": tuple(told)}
    found = read_cluster(Located(0, value, {("hosts", at): at + 1 for at in range(len(told))}))
    return replace(found, cluster=replace(found.cluster, declared=True))


def objects_from_cluster(cluster: Cluster) -> dict[Key, Spec]:
    """Return the objects that describe a cluster."""
    fields = cluster_fields(cluster)
    hosts = {Key("Host", host.pop("name")): objects.Host.model_validate(host) for host in fields.pop("hosts")}
    return {Key("Cluster", fields.pop("name")): objects.Cluster.model_validate(fields), **hosts}


def _explicit_fields(spec: Spec) -> dict[str, Any]:
    return spec.model_dump(exclude_defaults=True)
