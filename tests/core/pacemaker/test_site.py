"""Sites that allow split brain, or that Corosync cannot run, are refused."""

from dataclasses import replace

import pytest
from tests.core.pacemaker.site_support import THREE, TWO

from ovenbird.model.cluster import Cluster, Host, Role
from ovenbird.model.errors import Refused, UserError
from ovenbird.model.manifests.cluster_file import parse_cluster, render_cluster
from ovenbird.plan.pacemaker.site import check, node_number, prefix_length, site_on


def test_four_hosts_are_too_many():
    with pytest.raises(Refused, match="4 hosts"):
        check(replace(THREE, hosts={**THREE.hosts, "h4": "10.0.0.4"}))


def test_colliding_corosync_node_ids_are_refused():
    known: dict[int, str] = {}
    addresses = (f"10.0.{one}.{other}" for one in range(256) for other in range(256))
    pair = next(
        (known[number], each) for each in addresses if known.setdefault(number := node_number(each), each) != each
    )
    with pytest.raises(Refused, match=rf"h2 \({pair[1]}\) and h1 \({pair[0]}\) .* node ID"):
        check(replace(TWO, hosts=dict(zip(("h1", "h2"), pair, strict=True)), witness="10.0.0.9"))


def test_pacemaker_leaves_the_address_of_a_load_balancer_alone():
    host = Host(name="h1", address="10.0.0.1", roles=frozenset({Role.CENTRAL}))
    cluster = Cluster(name="blue", hosts=(host,), databases="active-backup", address="192.0.2.9", load_balancer=True)
    assert site_on(cluster, ["10.0.0.1/24"]).address == ""
    assert parse_cluster(render_cluster(cluster)).cluster == cluster
    with pytest.raises(UserError, match="not in any network"):
        site_on(replace(cluster, load_balancer=False), ["10.0.0.1/24"])


def test_virtual_ip_must_be_a_free_address_in_a_host_network():
    own, hosts = ["127.0.0.1/8", "10.0.0.1/24", "10.1.0.1/16"], ["10.0.0.1", "10.0.0.2"]
    assert prefix_length("10.0.0.100", hosts, own) == 24
    assert prefix_length("10.1.2.3", hosts, own) == 16
    for address, message in {
        "10.0.0.2": "is the address of a host",
        "192.168.0.1": r"not in any network of this host .*10\.0\.0\.0/24",
        "10.0.0.255": "not a usable host address",
    }.items():
        with pytest.raises(UserError, match=message):
            prefix_length(address, hosts, own)
