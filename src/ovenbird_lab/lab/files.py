"""What an administrator would write on a host before its first boot: names, cluster description, bootstrap permit.

Written to the node's disk from outside, before the node is powered on. This module must never write outside that disk.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from ovenbird.model.cluster import KEY_FILES
from ovenbird.model.cluster_file import render_cluster
from ovenbird.pki.ca import CA_LIFETIME, CertificateAuthority, new_key, request
from ovenbird.pki.key_files import write_host
from ovenbird_lab.lab.topology import OUTSIDE, LabSpec


def write(disk: Path, name: str, spec: LabSpec) -> None:
    """Write the files of one node to its disk; the same content again changes nothing."""
    etc = disk / "etc"
    (etc / "ovenbird").mkdir(parents=True, exist_ok=True)
    hosts = "".join(f"{node.address}\t{node.name}\n" for node in spec.nodes)
    _write(etc / "hostname", f"{name}\n")
    _write(etc / "hosts", f"127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost\n{hosts}")
    if name != OUTSIDE:
        _write(etc / "ovenbird" / "node", f"{name}\n")
        _write(etc / "ovenbird" / "cluster.yaml", render_cluster(spec.cluster()))


def issue_certificates(disks: Mapping[str, Path], spec: LabSpec) -> None:
    """Give every node its keys, before the first of them is on.

    The authority of a lab is nobody's afterwards: the certificates last as long as it does.
    """
    cluster = spec.cluster()
    directories = {host.name: disks[host.name] / cluster.tls.lstrip("/") for host in cluster.hosts}
    if all((directory / KEY_FILES[0]).exists() for directory in directories.values()):
        return
    authority = CertificateAuthority.new(spec.name)
    for host in cluster.hosts:
        key = new_key()
        certificate = authority.sign(request(key, host.name), host.name, host.address, life=CA_LIFETIME)
        write_host(directories[host.name], key=key, certificate=certificate, trusted=authority.certificate)


def permit_bootstrap(disk: Path) -> None:
    """Allow the node to create the databases. Its agent renames the file after use."""
    _write(disk / "etc" / "ovenbird" / "bootstrap", "")


def _write(path: Path, text: str) -> None:
    path.write_text(text, encoding="utf-8")
