"""The warnings about settings that running guests keep."""

from dataclasses import replace

import pytest
from tests.core.workloads.inventory_support import admitted, declared, running

from ovenbird.plan.workloads.inventory import Kind
from ovenbird.plan.workloads.warnings import guest_warnings, outdated_settings

ROUTED, ONE, TWO = "cidr: 192.168.1.0/24, router: r1", 'cidr6: "fd00:1::/64"', 'cidr6: "fd00:2::/64"'


def blue(*fields: str) -> str:
    return f"{{kind: Network, name: blue, spec: {{{', '.join(fields)}}}}}"


def warnings(before: str, change: str, workloads=None) -> list[tuple[str, str]]:
    inventory = declared()
    for each in admitted(inventory, before).changes:
        inventory.put(each.new)
    found = guest_warnings(outdated_settings(admitted(inventory, change), inventory, 1500), workloads or running())
    return [(each.message.removeprefix("the running guests of "), each.hint.split()[0]) for each in found]


@pytest.mark.parametrize(
    ("before", "after", "kept", "remedy"),
    [
        ([ROUTED], [ROUTED, "mtu: 1300"], "the MTU 1442 (now 1300)", "renew"),
        ([ROUTED], [ROUTED, "dns: [192.0.2.1]"], "the DNS servers none (now 192.0.2.1)", "renew"),
        ([ROUTED], [ROUTED.replace("24", "25")], "the prefix length /24 (now /25)", "renew"),
        (
            [ROUTED],
            ["cidr: 192.168.1.0/24"],
            "the DHCP server 192.168.1.1 (now 169.254.12.171); the gateway 192.168.1.1 (now none)",
            "renew",
        ),
        ([ROUTED], [ROUTED, "dhcp: false"], "the DHCP server 192.168.1.1 (now none)", "configure"),
        ([ROUTED, "dhcp: false"], [ROUTED, "dhcp: false, mtu: 1300"], "the MTU 1442 (now 1300)", "configure"),
        ([ROUTED, ONE], [ROUTED, TWO], "the IPv6 prefix fd00:1::/64 (now fd00:2::/64)", "restart"),
        ([ROUTED, ONE], [ROUTED], "the IPv6 prefix fd00:1::/64 (now none)", "restart"),
        ([ROUTED, ONE, 'dns6: ["fd00::53"]'], [ROUTED, ONE], "the DNS servers fd00::53 (now none)", "restart"),
        ([ROUTED], [ROUTED, ONE], "", ""),
        ([ROUTED, ONE], [ROUTED, ONE, "dhcp6: true"], "", ""),
        ([ROUTED, "dhcp: false"], [ROUTED], "", ""),
        ([ROUTED], [ROUTED, "mtu: 1442"], "", ""),
    ],
)
def test_guests_are_named_with_what_they_keep(before, after, kept, remedy):
    assert warnings(blue(*before), blue(*after)) == [(f"web keep {kept}", remedy)] * bool(kept)


def test_router_that_lowers_the_mtu_of_its_network_is_noticed():
    router = "{kind: Router, name: r1, spec: {external: {network: public}, gateways: {redirect: %s}}}"
    network = blue(ROUTED, "physnet: ext, vlan: 8")
    found = warnings(f"{router % 'bridged'}\n{network}", router % "overlay")
    assert found == [("web keep the MTU 1500 (now 1442)", "renew")]


def test_attachments_and_stopped_guests_are_not_named():
    attached = tuple(replace(each, kind=Kind.ATTACHMENT) for each in running().on("n1"))
    for there in (attached, ()):
        assert not warnings(blue(ROUTED), blue(ROUTED, "mtu: 1300"), running(by_host={"n1": there}))
