"""Virtual IPs: port security of the holders, dirty tracking, and invalid configurations."""

import pytest
from tests.core.admission.admission_support import BASE, applied, ask, refused
from tests.core.samples import CONTEXT

from ovenbird.model.objects.kinds import Key
from ovenbird.plan.northbound.compile import compile_object
from ovenbird.plan.northbound.dirty import dirty
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.objects.rows import NbRow

VM2 = "{kind: Port, name: vm2, spec: {network: blue, address: 192.168.1.12, mac: '0a:00:00:00:00:12'}}"
PLAIN = "{kind: Port, name: db, spec: {network: blue, address: 192.168.1.50, holders: [vm1, vm2]}}"
VRRP = (
    "{kind: Port, name: vrrp, spec: {network: blue, address: 192.168.1.51, mac: '00:00:5e:00:01:07', holders: [vm2]}}"
)
OF_DB = "{kind: Port, name: of-db, spec: {network: blue, holders: [db]}}"
RED = "{kind: Network, name: red, spec: {cidr: 10.0.0.0/24}}"
IN_RED = "{kind: Port, name: vm2, spec: {network: red}}"


def port(name: str, inventory: Inventory) -> NbRow:
    return compile_object(Key("Port", name), inventory, CONTEXT)[0]


def test_holders_may_use_the_address_and_its_mac() -> None:
    inventory = applied(BASE, VM2, PLAIN, VRRP)
    assert port("vm1", inventory).columns["port_security"] == {"0a:00:00:00:00:11 192.168.1.11 192.168.1.50"}
    assert port("vm2", inventory).columns["port_security"] == {
        "0a:00:00:00:00:12 192.168.1.12 192.168.1.50 192.168.1.51",
        "00:00:5e:00:01:07 192.168.1.51",
    }
    assert "unknown" in port("vm2", inventory).columns["addresses"]
    virtual = port("vrrp", inventory).columns
    assert (virtual["type"], virtual["options"]["virtual-parents"]) == ("virtual", "vm2")
    assert "00:00:5e:00:01:07" not in str(virtual["addresses"]), "its frames would go to a port without a workload"


def test_route_via_a_virtual_ip_extends_the_port_security_of_its_holders() -> None:
    routed = (
        "{kind: Router, name: r1, spec: {external: {network: public}, routes: [{to: 10.9.0.0/16, via: 192.168.1.50}]}}"
    )
    before, after = applied(BASE, VM2, PLAIN), applied(BASE, VM2, PLAIN, routed)
    assert "10.9.0.0/16" in str(port("vm1", after).columns["port_security"])
    assert {Key("Port", "vm1"), Key("Port", "vm2")} <= dirty([Key("Router", "r1")], before, after)


def test_changed_virtual_ip_dirties_its_holders() -> None:
    old, new = applied(BASE, VM2), applied(BASE, VM2, PLAIN)
    for before, after in ((old, new), (new, old)):
        assert dirty([Key("Port", "db")], before, after) >= {Key("Port", "vm1"), Key("Port", "vm2")}


@pytest.mark.parametrize(
    ("documents", "message"),
    [
        ([PLAIN], "Port/vm2 does not exist"),
        ([VM2, PLAIN, OF_DB], "Port/db is itself a virtual IP, so it cannot hold the address of of-db"),
        ([RED, IN_RED, PLAIN], "Port/vm2 is in Network/red, not in Network/blue"),
        ([PLAIN.replace("[vm1, vm2]", "[vm1], qos: {dscp: 1}")], "qos cannot be combined with holders"),
    ],
)
def test_invalid_holder_is_rejected(documents: list[str], message: str) -> None:
    assert message in " ".join(problem.message for problem in refused(applied(BASE), "\n---\n".join(documents)))


def test_vrrp_groups_in_two_networks_may_share_a_mac() -> None:
    red = f"{RED}\n---\n{IN_RED.replace('vm2', 'vm5')}"
    other = VRRP.replace("name: vrrp", "name: other").replace("[vm2]", "[vm5]").replace("address: 192.168.1.51, ", "")
    inventory = applied(BASE, VM2, VRRP, red)
    assert ask(inventory, other.replace("blue", "red"))
    assert "already used by Port/vrrp" in refused(inventory, other.replace("vm5", "vm1"))[0].message
