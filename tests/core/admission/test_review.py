"""A small request stays cheap in a large site, and a large request does not repeat its warnings."""

import pytest
from tests.core.admission.admission_support import BASE, applied, ask
from tests.core.admission.empty_lists_support import PING, group, network, port

from ovenbird.model.objects.kinds import Declared, Key
from ovenbird.plan.capabilities import NB_SCHEMAS, Capabilities
from ovenbird.plan.objects.inventory import Inventory

DOMAIN = "domain: zone.example, dns: [192.0.2.53]"


class CountingInventory(Inventory):
    """Records which ports are read."""

    read: set[str] | None = None

    def get(self, key: Key) -> Declared | None:
        if self.read is not None and key.kind == "Port":
            self.read.add(key.name)
        return super().get(key)


@pytest.mark.parametrize(
    "change",
    [
        port(network="green"),
        port("security_groups: [g]", "green"),
        group(f"in: [{PING}]"),
        network(f"{DOMAIN}, mtu: 1400"),
    ],
)
def test_one_change_does_not_read_the_other_ports(change: str) -> None:
    plain = (port(network="green", name=f"a{at}") for at in range(20))
    grouped = (port("security_groups: [g]", name=f"b{at}") for at in range(20))
    base = CountingInventory(applied(BASE, group("in: [{from_groups: [g]}]"), network(DOMAIN), *plain, *grouped))
    base.read = set()
    assert ask(base, change, here=Capabilities(NB_SCHEMAS["25.03"])).effective
    assert base.read <= {"p"}


def test_same_warning_for_many_objects_is_counted() -> None:
    many = (network(DOMAIN).replace("green", f"n{at}").replace("10.0.0.", f"10.0.{at}.") for at in range(30))
    assert ask(applied(BASE), "".join(many)).warnings[-1].message == "and 20 more like it"


def test_new_default_groups_of_a_network_are_reviewed_for_its_virtual_ips() -> None:
    holders = port("security_groups: [h]", "green") + port(network="green", name="q")
    groups = group("in: [{from_groups: [g]}]") + group("", "h")
    base = applied(BASE, groups, network(), holders, port("holders: [p, q]", "green", "v"))
    (warning,) = ask(base, network("security_groups: [g]")).warnings
    assert "not all of its holders" in warning.message
