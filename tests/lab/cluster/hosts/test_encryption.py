"""The databases accept only TLS connections from the cluster's hosts."""

import pytest
from tests.lab.cluster.site import FULL, RunningCluster

from ovenbird.model.cluster import Cluster, Database
from ovenbird.pki.ca import CertificateAuthority, new_key, request
from ovenbird.pki.key_files import write_host

pytestmark = [pytest.mark.lab, pytest.mark.topology(FULL)]

KEYS = ("--private-key={0}/host-key.pem", "--certificate={0}/host.pem", "--ca-cert={0}/ca.pem")


def databases_at(site: RunningCluster, remote: str, keys: str = "", node: str = "c1") -> str:
    """Return the output of `list-dbs` against this server. A central host may reach every port."""
    options = [each.format(keys) for each in KEYS] if keys else []
    return site.lab.node(node).run(["ovsdb-client", "--timeout=5", *options, "list-dbs", remote]).stdout


@pytest.mark.ci
@pytest.mark.parametrize("database", Database)
def test_database_accepts_only_cluster_hosts(site: RunningCluster, database: Database) -> None:
    cluster: Cluster = site.lab.spec.cluster()
    plain = Cluster(name=cluster.name, hosts=cluster.hosts)
    client, central = cluster.centrals[:2]
    remote = cluster.remote(central.address, database)
    assert database.value in databases_at(site, remote, cluster.tls)
    assert databases_at(site, plain.remote(central.address, database)) == ""

    stranger, key = CertificateAuthority.new(cluster.name), new_key()
    certificate = stranger.sign(request(key, client.name), client.name, client.address)
    trusted = site.lab.node("c1").disk(f"{cluster.tls}/ca.pem").read_text()
    write_host(site.lab.node("c1").disk("/etc/stranger"), key=key, certificate=certificate, trusted=trusted)
    assert databases_at(site, remote, "/etc/stranger") == ""


@pytest.mark.ci
def test_gateway_reaches_only_the_ports_with_rbac(site: RunningCluster) -> None:
    cluster = site.lab.spec.cluster()
    central = cluster.centrals[1]
    remotes = {cluster.remote(central.address, each) for each in Database}
    remotes |= {cluster.central_remote(central, each) for each in Database}
    reached = {remote for remote in remotes if databases_at(site, remote, cluster.tls, node="g1")}
    assert reached == {cluster.remote(central.address, each) for each in (Database.SB, Database.OVENBIRD)}
