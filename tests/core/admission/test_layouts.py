"""Admission of VLAN trunks, untagged networks, and the names that the networks of a router share."""

from dataclasses import replace

import pytest
from tests.core.admission.admission_support import BASE, applied, ask, refused, the

from ovenbird.model.errors import Refused
from ovenbird.model.manifests.documents import Document
from ovenbird.model.objects.kinds import Key
from ovenbird.plan.admission.admit import admit, admit_delete
from ovenbird.plan.objects.inventory import Inventory


def manifest(*objects: str) -> str:
    """Return documents from lines of a kind, a name and fields."""
    parts = (each.split(maxsplit=2) for each in objects)
    return "\n---\n".join(f"{{kind: {kind}, name: {name}, spec: {{{fields}}}}}" for kind, name, fields in parts)


CHILD = "Port sub network: blue, parent: vm1, vlan: 5, address: 192.168.1.77"
ECMP = "[{to: 10.5.0.0/16, via: 192.168.1.11}, {to: 10.5.0.0/16, via: 192.168.1.77}]"
LAN = "Network lan physnet: ext, untagged: true, cidr: 172.16.0.0/24, gateway: 172.16.0.254"
DIRECT = "Port direct network: lan, address: 172.16.0.50"
NAMED = "router: r1, dns: [10.9.9.9], domain"
NAMES = (
    f"Network blue cidr: 192.168.1.0/24, {NAMED}: shop.example",
    f"Network green cidr: 192.168.2.0/24, {NAMED}: shop.example",
    f"Network red cidr: 192.168.3.0/24, {NAMED}: vm1.shop.example",
    "Port a.vm1 network: blue",
)
BALANCER = "LoadBalancer vm1 network: green, ports: [{port: 80, targets: [{port: vm1}]}]"


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ("Port x network: blue, vlan: 5", "vlan requires parent"),
        ("Port x network: blue, parent: vm1, vlan: 6, hosts: [h1]", "parent cannot be combined with hosts"),
        ("Port x network: blue, parent: vm9, vlan: 5", "Port/vm9 does not exist"),
        ("Port x network: blue, parent: vm1, vlan: 5", "VLAN 5 of Port/vm1 is already used by Port/sub"),
        ("Port x network: blue, parent: sub, vlan: 6", "Port/sub is itself in a trunk"),
        ("Port x network: blue, parent: x, vlan: 6", "Port/x is itself in a trunk"),
        ("Port vm1 network: blue, address: 192.168.1.11, holders: [a.vm1]", "cannot be the parent of Port/sub"),
        ("Network x cidr: 10.0.0.0/24, physnet: dmz", "or `untagged: true`"),
        ("Network x cidr: 10.0.0.0/24, physnet: dmz, untagged: true, router: r1", "cannot be combined with router"),
        ("Network x cidr: 10.0.0.0/24, physnet: ext, untagged: true", "is already used by Network/lan"),
        ("Port x network: lan", "needs an 'address'"),
        ("Port x network: lan, address: 172.16.0.105", "is in the pool of ExternalNetwork/public"),
        ("Router x external: {network: public, address: 172.16.0.50}", "is used by both Port/direct and Router/x"),
        ("ExternalNetwork public physnet: ext, cidr: 172.16.0.0/24", "is in the pool of ExternalNetwork/public"),
        ("Port vm1 network: blue, address: 192.168.1.11, hosts: [h1, h2]", "both hosts claim the ports in a trunk"),
        (f"Router r1 external: {{network: public}}, routes: {ECMP}", "Port/sub is in a trunk and cannot be probed"),
        (BALANCER, "Port/vm1 and LoadBalancer/vm1 would both have the DNS name vm1.shop.example"),
        ("Port a network: red", "would both have the DNS name a.vm1.shop.example"),
    ],
)
def test_refusal(change: str, message: str) -> None:
    (problem,) = refused(applied(BASE, manifest(CHILD, LAN, DIRECT, *NAMES)), manifest(change))
    assert message in problem.message


def test_parent_is_not_deleted_without_its_trunk() -> None:
    base = applied(BASE, manifest("Port other network: blue", CHILD.replace("vm1", "other")))
    with pytest.raises(Refused, match="in use"):
        admit_delete(base, [Key("Port", "other")])


def test_domain_that_would_cause_a_clash_is_refused() -> None:
    base = applied(BASE, manifest(NAMES[0], NAMES[1].replace("shop", "other"), BALANCER))
    (problem,) = refused(base, manifest(NAMES[1]))
    assert (problem.name, "would both have" in problem.message) == ("green", True)


def test_clash_that_an_older_version_has_accepted_blocks_no_other_change() -> None:
    base = applied(BASE, manifest(NAMES[0], NAMES[1].replace("shop", "other"), BALANCER))
    green = the(base, "Network", "green")
    base.put(replace(green, spec=green.spec.model_copy(update={"domain": "shop.example"})))
    assert ask(base, manifest("Port new network: green")).effective


def test_clash_that_an_older_version_has_accepted_is_restored_with_a_warning() -> None:
    base = applied(BASE, manifest(NAMES[0], NAMES[1].replace("shop", "other"), BALANCER))
    green = the(base, "Network", "green")
    base.put(replace(green, spec=green.spec.model_copy(update={"domain": "shop.example"})))
    backup = [Document(each.kind, each.name, each.spec, was=each) for each in base]
    restored = admit(Inventory(), backup, physnets=frozenset({"ext", "dmz"}), underlay_mtu=1500, revision=1)
    assert any("would both have" in each.message for each in restored.warnings)
