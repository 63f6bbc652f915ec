"""Outgoing (SNAT) addresses for specific networks and ports of a router: NAT rows and invalid configurations."""

import pytest
from tests.core.admission.admission_support import BASE, applied, refused
from tests.core.samples import CONTEXT

from ovenbird.model.objects.kinds import Key
from ovenbird.plan.northbound.compile import compile_object
from ovenbird.plan.northbound.dirty import dirty
from ovenbird.plan.objects.inventory import Inventory

VM2 = "{kind: Port, name: vm2, spec: {network: blue, address: 192.168.1.12}}"
OTHER = "{kind: Network, name: other, spec: {cidr: 10.0.0.0/24}}"


def router(*outgoing: str, mode: str = "active-standby") -> str:
    external = f"{{network: public, outgoing: [{', '.join(outgoing)}]}}"
    return f"{{kind: Router, name: r1, spec: {{external: {external}, gateways: {{mode: {mode}}}}}}}"


BOTH = router("{address: 172.16.0.150, networks: [blue]}", "{address: 172.16.0.151, ports: [vm2]}")


def translations(inventory: Inventory) -> dict[str, str]:
    keys = (Key("Network", "blue"), Key("Port", "vm1"), Key("Port", "vm2"))
    rows = [row for key in keys for row in compile_object(key, inventory, CONTEXT) if row.table == "NAT"]
    return {row.columns["logical_ip"]: row.columns["external_ip"] for row in rows}


def test_network_and_port_get_separate_snat_addresses() -> None:
    before, after = applied(BASE, VM2), applied(BASE, VM2, BOTH)
    assert translations(after) == {"192.168.1.0/24": "172.16.0.150", "192.168.1.12": "172.16.0.151"}
    for old, new in ((before, after), (after, before)):
        found = dirty([Key("Router", "r1")], old, new)
        assert {Key("Network", "blue"), Key("Port", "vm2")} <= found
        assert Key("Port", "vm1") not in found


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (router("{address: 172.16.0.101, networks: [blue]}"), "172.16.0.101 is already used by FloatingIP/f1"),
        (router("{address: 10.9.9.9, networks: [blue]}"), "10.9.9.9 is outside ExternalNetwork/public"),
        (router("{address: 172.16.0.150, networks: [bleu]}"), "Network/bleu does not exist"),
        (router("{address: 172.16.0.150, networks: [other]}"), "Network/other is attached to no router"),
        (router("{address: 172.16.0.150}"), "nothing uses the outgoing address 172.16.0.150"),
        (router("{address: 172.16.0.150, networks: [blue]}", mode="gateway-router"), "outgoing cannot be combined"),
    ],
)
def test_invalid_configuration_is_rejected(text: str, message: str) -> None:
    assert message in " ".join(problem.message for problem in refused(applied(BASE, OTHER), text))


def test_outgoing_address_cannot_be_used_by_another_object() -> None:
    taken = "{kind: FloatingIP, name: f2, spec: {network: public, port: vm2, address: 172.16.0.150}}"
    assert "already used by Router/r1" in refused(applied(BASE, VM2, BOTH), taken)[0].message
