"""Provisions a node before its first boot: host names and, for a lab with a cluster file, that file and the keys.

The files are written to the node's disk from the host while the node is off. This module must not write anywhere else.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from ovenbird.model.cluster import KEY_FILES
from ovenbird.model.manifests.cluster_file import render_cluster
from ovenbird.pki.ca import CA_LIFETIME, CertificateAuthority, new_key, request
from ovenbird.pki.key_files import write_host
from ovenbird_lab.lab.topology import OUTSIDE, LabSpec


def write(disk: Path, name: str, spec: LabSpec) -> None:
    """Write the configuration files of one node to its disk. Idempotent."""
    etc = disk / "etc"
    (etc / "ovenbird").mkdir(parents=True, exist_ok=True)
    hosts = "".join(f"{node.address}\t{node.name}\n" for node in spec.nodes)
    _write(etc / "hostname", f"{name}\n")
    _write(etc / "hosts", f"127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost\n{hosts}")
    if name != OUTSIDE and not spec.declared:
        _write(etc / "ovenbird" / "node", f"{name}\n")
        _write(etc / "ovenbird" / "cluster.yaml", render_cluster(spec.cluster()))


def issue_certificates(disks: Mapping[str, Path], spec: LabSpec) -> None:
    """Issue a key and a certificate to every node before the first node boots.

    The lab's CA key is discarded afterwards, so the certificates are valid for as long as the CA.
    """
    cluster = spec.cluster()
    directories = {host.name: disks[host.name] / cluster.tls.lstrip("/") for host in cluster.hosts}
    if all((directory / KEY_FILES[0]).exists() for directory in directories.values()):
        return
    ca = CertificateAuthority.new(spec.name)
    for host in cluster.hosts:
        key = new_key()
        certificate = ca.sign(request(key, host.name), host.name, host.address, life=CA_LIFETIME)
        write_host(directories[host.name], key=key, certificate=certificate, trusted=ca.certificate)


def permit_bootstrap(disk: Path) -> None:
    """Allow the node to create the databases. Its agent renames the file after using it."""
    _write(disk / "etc" / "ovenbird" / "bootstrap", "")


def _write(path: Path, text: str) -> None:
    path.write_text(text, encoding="utf-8")
