"""The NAT rows and reply routes of floating IPs."""

from tests.core.admission.admission_support import applied, the
from tests.core.northbound.compile_support import only, rows_of
from tests.core.northbound.multi_external_support import BEHIND, FLOATING, NETWORKS, PLACED, TWO, rows
from tests.core.samples import FIP1, SAMPLE

from ovenbird.model.objects.kinds import Key
from ovenbird.plan.northbound.compile import compile_object
from ovenbird.plan.northbound.dirty import dirty


def test_floating_ip_distributed_and_centralized():
    distributed = only(rows_of(*SAMPLE, key=FIP1.key), "NAT", type="dnat_and_snat")
    assert distributed.columns["logical_ip"] == "192.168.1.11"
    assert (distributed.columns["external_mac"], distributed.columns["logical_port"]) == ("0a:00:00:00:00:21", "vm1")
    central = only(rows_of(*SAMPLE, key=Key("FloatingIP", "fip2")), "NAT", external_ip="172.16.0.102")
    assert (central.columns["external_mac"], central.columns["logical_port"]) == (None, None)


def test_replies_of_a_floating_ip_leave_through_its_own_network():
    inventory = applied(NETWORKS, TWO, BEHIND, FLOATING)
    inside = the(inventory, "Port", "vm2").assigned.address
    (policy,) = rows(inventory, "FloatingIP", "f2", "Logical_Router_Policy")
    assert policy.columns["match"] == f'ip4.src == {inside} && outport == "r1_public"'
    assert policy.columns["nexthops"] == frozenset({"10.9.0.254"})
    assert rows(inventory, "FloatingIP", "f1", "Logical_Router_Policy") == []


def test_changed_upstream_router_dirties_floating_ips_of_other_networks():
    old = applied(NETWORKS, TWO, BEHIND, FLOATING)
    new = applied(NETWORKS, TWO, BEHIND, FLOATING, NETWORKS.replace("gateway: 172.16.0.254,\n", "").split("---")[0])
    changed = Key("ExternalNetwork", "public")
    stale = {
        declared.key
        for declared in new
        if compile_object(declared.key, old, PLACED) != compile_object(declared.key, new, PLACED)
    }
    assert Key("FloatingIP", "f2") in stale
    assert stale <= dirty([changed], old, new)
