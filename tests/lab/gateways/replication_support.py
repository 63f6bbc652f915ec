"""What `test_replication.py` shares with other tests."""

from collections.abc import Iterator
from functools import partial

import pytest
from tests.waiting import eventually_sync

from ovenbird_lab.drill.connections.site import (
    Site,
    wait_until,
)
from ovenbird_lab.drill.connections.traffic import survivors
from ovenbird_lab.lab.faults import heal


def lost(endpoints) -> dict[str, int]:
    counts = survivors(endpoints.values())
    assert counts
    return {case: each.connections - each.survived for case, each in counts.items() if each.survived < each.connections}


def established(site: Site, gateway: str) -> int:
    return site.lab.node(gateway).run(["ovs-appctl", "dpctl/dump-conntrack"]).stdout.count("ESTABLISHED")


def await_replicas(site: Site, at_least: int) -> dict:
    def is_complete():
        state = site.replication()
        assert state.get("replicated") == state.get("connections", -1) >= at_least, state
        assert not state["problem"], state
        return state

    return eventually_sync(is_complete, within_s=40, every_s=0.5)


FOREIGN = """
-- lr-add {name} -- lrp-add {name} {name}-gw 0a:00:00:00:77:{n} 172.16.0.{n}/24
-- set Logical_Router {name} options:always_learn_from_arp_request=false options:dynamic_neigh_routers=true
-- lr-route-add {name} 0.0.0.0/0 172.16.0.254 -- lr-nat-add {name} snat 172.16.0.{n} 10.{n}.0.0/24
-- lrp-add {name} {name}-in 0a:00:00:00:78:{n} 10.{n}.0.1/24 -- ls-add {name}-net
-- lsp-add provider {name}-up -- lsp-set-type {name}-up router -- lsp-set-addresses {name}-up router
-- lsp-set-options {name}-up router-port={name}-gw nat-addresses=router
-- lsp-add {name}-net {name}-down -- lsp-set-type {name}-down router -- lsp-set-addresses {name}-down router
-- lsp-set-options {name}-down router-port={name}-in
-- lsp-add {name}-net {name}-vm -- lsp-set-addresses {name}-vm '0a:00:00:00:79:{n} 10.{n}.0.2'
-- acl-add {name}-net from-lport 1002 'inport == "{name}-vm" && ip' allow-related
-- acl-add {name}-net to-lport 1001 'outport == "{name}-vm" && ip' drop
"""
GUEST = """
ip netns add {name}; ip link add {name} type veth peer name eth0 address 0a:00:00:00:79:{n} mtu 1400 netns {name}
ip link set {name} up; ip -n {name} link set eth0 up; ip -n {name} address add 10.{n}.0.2/24 dev eth0
ip -n {name} route add default via 10.{n}.0.1; ip netns exec {name} ethtool -K eth0 tx off
ovs-vsctl add-port br-int {name} -- set Interface {name} external_ids:iface-id={name}-vm
ip netns exec {name} ping -c1 -w20 -i0.2 172.16.0.254
"""


@pytest.fixture
def site(running: Site) -> Iterator[Site]:
    yield running
    heal(running.lab)
    running.lab.up()
    for name in ("g1", "g2"):
        wait_until(f"{name} is undrained", partial(running.api.post, "/v1/gateways/undrain", {"node": name}))
    running.wait_healthy()
    for name in ("g1", "g2"):  # all tests use the same ports, and a former active gateway keeps its closed connections
        flush = partial(running.lab.node(name).run, ["ovs-appctl", "dpctl/flush-conntrack"])
        eventually_sync(lambda flush=flush: flush().ok, within_s=20)  # its report may be from before a power cycle
    running.wait_healthy()
