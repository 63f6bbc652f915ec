"""The commands that move an interface's configuration to a bridge.

The input is what iproute2 6.1 prints. tests/daemons/chassis/test_host_network.py runs such commands on a real kernel.
"""

from dataclasses import replace

import pytest

from ovenbird.plan.chassis import links
from ovenbird.plan.chassis.links import KernelState, config_of

MAC, FOREVER = "52:54:00:12:34:56", 0xFFFFFFFF
SLAAC = "2001:db8::5054:ff:fe12:3456"


def address(prefix, valid_s=FOREVER, preferred_s=FOREVER, **attributes):
    local, length = prefix.split("/")
    family = "inet6" if ":" in local else "inet"
    shown = {"family": family, "local": local, "prefixlen": int(length), "scope": "global"}
    return shown | {"valid_life_time": valid_s, "preferred_life_time": preferred_s} | attributes


def link(*addresses, flags=("UP",), **attributes):
    return {"link_type": "ether", "flags": flags, "addr_info": addresses, **attributes}


def state(eth0=None, *, routes=None, rules=None, neighbours=None, nexthops=None, **others):
    return KernelState(
        links={"eth0": eth0 or {"link_type": "ether", "flags": ["UP"]}, **others},
        routes=routes or {},
        rules=rules or {},
        neighbours=neighbours or {},
        nexthops=nexthops or {},
    )


HOST = state(
    link(
        address("192.0.2.10/24", 3597, 1797, broadcast="192.0.2.255", label="eth0"),
        address("10.0.0.1/32", address="10.0.0.2", label="eth0"),
        address("192.0.2.11/24", label="eth0:web"),
        address("2001:db8::bad/64", dadfailed=True),
        address(f"{SLAAC}/64", 597, 297, mngtmpaddr=True),
        address("2001:db8::10/64"),
        address("fe80::1:2/64", scope="link"),
    ),
    eth1=link(address("198.51.100.1/24")),
    routes={
        4: """\
unicast default via 192.0.2.1 dev eth0 table main proto boot linkdown mtu lock 1400
unicast default via 192.0.2.2 dev eth0 table main proto boot
unicast 10.3.0.0/16 dev eth0 table 7 proto boot scope link metric 5 rto_min lock 200ms
unicast 10.0.0.2 dev eth0 table main proto kernel scope link src 10.0.0.1
unicast 10.1.0.0/16 table main \\\tnexthop via 192.0.2.1 dev eth0 weight 1 \\\tnexthop via 198.51.100.2 dev eth1
unicast 10.2.0.0/16 via 198.51.100.2 dev eth01 table main proto boot
unicast 10.4.0.0/16 nhid 1 via 192.0.2.1 dev eth0 table main proto boot onlink
\tnh_info id 1 via 192.0.2.1 dev eth0 scope link proto unspec
unicast 10.5.0.0/16 nhid 2 via 198.51.100.2 dev eth1 table main proto boot
\tnh_info id 2 via 198.51.100.2 dev eth1 scope link proto unspec
unicast 10.6.0.0/16 nhid 3 table main proto boot
\tnh_info id 3 group 1,2/2 scope global proto unspec \\\tnexthop via 192.0.2.1 dev eth0 weight 2
unicast 192.0.2.0/24 dev eth0 table main proto kernel scope link src 192.0.2.10
local 192.0.2.10 dev eth0 table local proto kernel scope host src 192.0.2.10
""",
        6: """\
unicast 2001:db8::/64 dev eth0 table main proto kernel scope global metric 256 pref medium
unicast fd01::/48 table main metric 1024\\\tnexthop via fe80::1 dev eth0 weight 1 \\\tnexthop via fe80::2 dev eth1
unicast fe80::/64 dev eth0 table main proto kernel scope global metric 256 pref medium
unicast default via fe80::1 dev eth0 table main proto ra metric 1024 expires 1797sec pref medium
""",
    },
    rules={4: "0:\tfrom all lookup local proto kernel\n100:\tfrom all iif eth0 lookup 7\n"},
    neighbours={4: "192.0.2.5 dev eth0 lladdr 02:00:00:00:00:05 PERMANENT \n192.0.2.6 dev eth0 proxy \n"},
    nexthops={
        4: "id 1 via 192.0.2.1 dev eth0 scope link proto unspec\nid 2 via 198.51.100.2 dev eth1 scope link\n",
        0: "id 3 group 2/1,2 scope global proto unspec\nid 4 group 2 scope global proto unspec\n",
    },
)


def lines(commands):
    return [" ".join(command) for command in commands]


def moved(kernel, bridge="br-ext"):
    return lines(links.additions(links.on_bridge(config_of(kernel, "eth0"), MAC), bridge))


def test_bridge_gets_everything_that_refers_to_the_interface_in_an_order_that_the_kernel_accepts():
    assert moved(HOST) == [
        "ip -4 address replace 192.0.2.10/24 dev br-ext broadcast 192.0.2.255 scope global",
        "ip -4 address replace 10.0.0.1 peer 10.0.0.2/32 dev br-ext scope global",
        "ip -4 address replace 192.0.2.11/24 dev br-ext scope global label br-ext:web",
        "ip -6 address replace fe80::1:2/64 dev br-ext scope link nodad",
        "ip -6 address replace fe80::1:2/64 dev br-ext scope link",
        "ip -6 address replace 2001:db8::10/64 dev br-ext scope global nodad",
        "ip -6 address replace 2001:db8::10/64 dev br-ext scope global",
        f"ip -6 address replace {SLAAC}/64 dev br-ext scope global mngtmpaddr valid_lft 597 preferred_lft 297 nodad",
        f"ip -6 address replace {SLAAC}/64 dev br-ext scope global mngtmpaddr valid_lft 597 preferred_lft 297",
        "ip -4 route prepend unicast 10.3.0.0/16 dev br-ext table 7 proto boot scope link metric 5 rto_min 200ms",
        "ip -4 nexthop replace id 1 via 192.0.2.1 dev br-ext proto unspec",
        "ip nexthop replace id 3 group 2/1,2 proto unspec",
        "ip -4 route prepend unicast default via 192.0.2.1 dev br-ext table main proto boot mtu lock 1400",
        "ip -4 route append unicast default via 192.0.2.2 dev br-ext table main proto boot",
        "ip -4 route prepend unicast 10.1.0.0/16 table main"
        " nexthop via 192.0.2.1 dev br-ext weight 1 nexthop via 198.51.100.2 dev eth1",
        "ip -4 route prepend unicast 10.4.0.0/16 nhid 1 table main proto boot",
        "ip -4 route prepend unicast 10.6.0.0/16 nhid 3 table main proto boot",
        "ip -6 route append unicast fd01::/48 table main metric 1024 nexthop via fe80::1 dev br-ext weight 1",
        "ip -6 route append unicast default via fe80::1 dev br-ext table main proto ra metric 1025 pref medium"
        " expires 1797",
        "ip -4 rule add priority 100 from all iif br-ext lookup 7",
        "ip -4 neighbour replace 192.0.2.5 dev br-ext lladdr 02:00:00:00:00:05 nud permanent",
        "ip -4 neighbour replace proxy 192.0.2.6 dev br-ext",
    ]


def test_interface_loses_its_configuration_in_reverse_order_but_keeps_its_link_local_address():
    removed = [" ".join(command[2:6]) for command in links.removals(config_of(HOST, "eth0"), "eth0")]
    assert removed == [
        "neighbour delete proxy 192.0.2.6",
        "neighbour delete 192.0.2.5 dev",
        "rule delete priority 100",
        "route delete unicast default",
        "route delete unicast fd01::/48",
        "route delete unicast 10.1.0.0/16",
        "route delete unicast default",
        "route delete unicast default",
        "route delete unicast 10.3.0.0/16",
        f"address delete {SLAAC}/64 dev",
        "address delete 2001:db8::10/64 dev",
        "address delete 192.0.2.11/24 dev",
        "address delete 10.0.0.1 peer",
        "address delete 192.0.2.10/24 dev",
    ]
    assert lines(links.removals(config_of(HOST, "eth0"), "eth0"))[2].endswith("iif eth0 lookup 7")


def test_stored_slots_keep_their_form():
    """They are in /var/lib/ovenbird/moved-*.json, and are compared with those of the running kernel."""
    keys = {item.key for item in links.behind_ra(config_of(HOST, "eth0"))}
    assert keys >= {
        ("address", 4, "10.0.0.1/32"),
        ("link-local", 6, "fe80::1:2/64"),
        ("nexthop", 0, "3"),
        ("route", 4, "IPv4 10.3.0.0/16   7 5"),
        ("route", 6, "IPv6 default   main 1025"),
        ("route", 6, "IPv6 fd01::/48   main 1024"),
        ("rule", 4, "priority 100 from all iif %LINK% lookup 7"),
        ("neighbour", 4, "192.0.2.6"),
    }
    assert links.route_slot("unicast ::/0 from fd00::/8 tos 0x10 table 7 metric 5", 6) == "IPv6 ::/0 fd00::/8 0x10 7 5"


def test_missing_interface_has_no_configuration():
    assert config_of(HOST, "eth9") == ()


@pytest.mark.parametrize(
    ("shown", "flags", "ending"),
    [
        (address("192.0.2.10/24"), ["UP"], "scope global noprefixroute"),
        (address("192.0.2.10/24"), [], "scope global"),
        (address("192.0.2.10/32"), ["UP"], "scope global"),
        (address("192.0.2.10/32", address="192.0.2.1"), ["UP"], "scope global noprefixroute"),
        (address("2001:db8::1/128"), ["UP"], "scope global noprefixroute"),
        (address("192.0.2.10/24", metric=100, noprefixroute=True), [], "scope global metric 100 noprefixroute"),
    ],
)
def test_deleted_prefix_route_does_not_come_back(shown, flags, ending):
    assert moved(state(link(shown, flags=flags)))[-1].endswith(f"dev br-ext {ending}")


def test_prefix_route_of_a_network_manager_is_moved_but_its_link_local_one_is_not():
    routes = {
        4: "unicast 192.0.2.0/24 dev eth0 table main proto kernel scope link metric 100",
        6: "unicast fe80::/64 dev eth0 table main proto kernel scope global metric 1024 pref medium",
    }
    assert moved(state(link(address("192.0.2.10/24", noprefixroute=True)), routes=routes))[1:] == [
        "ip -4 route prepend unicast 192.0.2.0/24 dev br-ext table main proto kernel scope link metric 100"
    ]


@pytest.mark.parametrize(
    ("label", "new_label"), [("eth0:backend", "br-external:bac"), ("other", "other"), ("eth0:eth0", "br-external:eth")]
)
def test_label_follows_the_interface_and_fits_the_kernels_limit(label, new_label):
    (command,) = moved(state(link(address("192.0.2.10/32", label=label))), "br-external")
    assert command.endswith(f" label {new_label}")


@pytest.mark.parametrize(
    ("shown", "lifetime"),
    [
        pytest.param(address("192.0.2.10/24", 60, 30), "", id="DHCP lease"),
        pytest.param(address("2001:db8::7/128", 60, 30), "", id="DHCPv6 lease"),
        pytest.param(address(f"{SLAAC}/64", 60, 30), "valid_lft 60 preferred_lft 30", id="SLAAC"),
        pytest.param(address("2001:db8::7/64", 60, 30, temporary=True), "valid_lft 60 preferred_lft 0", id="temporary"),
        pytest.param(address("2001:db8::7/64", FOREVER, 0), "valid_lft forever preferred_lft 0", id="deprecated"),
    ],
)
def test_only_addresses_that_the_kernel_renews_or_that_should_end_keep_their_lifetime(shown, lifetime):
    (item,) = links.on_bridge(config_of(state(link(shown)), "eth0"), MAC)
    assert item.lifetime == lifetime


def test_only_an_expiring_address_from_the_mac_address_counts_as_slaac():
    assert [item.slot for item in config_of(HOST, "eth0") if links.is_slaac(item, MAC)] == [f"{SLAAC}/64"]
    assert not links.is_slaac(config_of(state(link(address(f"{SLAAC}/64"))), "eth0")[0], MAC)


def test_expiry_precedes_the_next_hops_and_is_never_zero():
    routes = {6: "unicast fd01::/48 proto ra metric 100 expires -3sec\\\tnexthop via fe80::1 dev eth0 weight 1"}
    assert moved(state(routes=routes)) == [
        "ip -6 route append unicast fd01::/48 proto ra metric 100 expires 1 nexthop via fe80::1 dev br-ext weight 1"
    ]


def test_addresses_and_gateways_are_listed():
    config = config_of(HOST, "eth0")
    configured = ("192.0.2.10/24", "10.0.0.1/32", "192.0.2.11/24", "2001:db8::10/64")
    assert links.addresses_of(config) == (*configured, f"{SLAAC}/64")
    assert links.configured_addresses(config) == configured
    assert links.addresses_of(config_of(state(link(address("169.254.0.1/16", scope="link"))), "eth0")) == ()
    assert links.gateways_of(config) == ("192.0.2.1", "192.0.2.2", "fe80::1")
    assert links.uses_ra(config)
    assert not links.uses_ra(config_of(replace(HOST, routes={4: HOST.routes[4]}), "eth0"))


def test_one_address_can_be_left_out():
    config = config_of(HOST, "eth0")
    assert links.has_address(config, "192.0.2.10")
    rest = links.without_address(config, "192.0.2.10")
    assert not links.has_address(rest, "192.0.2.10")
    assert [item.slot for item in links.missing(config, rest)] == ["192.0.2.10/24"]
    assert links.without_address(config, "192.0.2.5") == config, "that is a neighbor"


def test_renewed_address_stays_the_primary_one():
    older = config_of(state(link(address("192.0.2.10/24", 60, 30), address("192.0.2.11/24"))), "eth0")
    newer = config_of(state(link(address("192.0.2.12/24"), address("192.0.2.10/24", 90, 45))), "eth0")
    assert [(item.slot, item.lifetime) for item in links.merged(older, newer)] == [
        ("192.0.2.10/24", "valid_lft 90 preferred_lft 45"),
        ("192.0.2.11/24", ""),
        ("192.0.2.12/24", ""),
    ]


def test_interface_is_found_by_the_addresses_that_it_reaches_directly():
    kernel = replace(HOST, links={**HOST.links, "bare": {"flags": []}})
    assert links.links_towards(kernel, ["198.51.100.7", "2001:db8::1", "203.0.113.1"]) == {"eth1"}


def test_only_an_ethernet_interface_that_is_no_tap_device_can_be_a_port():
    candidates = (
        link(),
        link(linkinfo={"info_kind": "bond"}),
        link(linkinfo={"info_kind": "tun"}),
        link(link_type="ppp"),
    )
    assert [links.can_be_port(candidate) for candidate in candidates] == [True, True, False, False]


SEE = "; see `ovenbird docs host-network`"
FOUR_RULES = "".join(f'\t\tiif "eth0" tcp dport {port} accept comment "why"\n' for port in range(1, 5))


@pytest.mark.parametrize(
    ("kernel", "ruleset", "reason", "hint"),
    [
        (state(link(link_type="infiniband")), "", "it is not an Ethernet interface", "choose another interface"),
        (state(link(master="br0")), "", "it belongs to br0", f"choose another interface{SEE}"),
        (
            state(v7=link(link="eth0", linkinfo={"info_kind": "vlan"})),
            "",
            "the vlan interface v7 on top of it would be cut off",
            f"load the kernel module openvswitch, or choose another interface{SEE}",
        ),
        (
            state(vx=link(linkinfo={"info_kind": "vxlan", "info_data": {"link": "eth0"}})),
            "",
            "the vxlan interface vx on top of it would be cut off",
            f"remove vx, or choose another interface{SEE}",
        ),
        (
            state(routes={4: "unicast 10.1.0.0/16 encap mpls 7 dev eth0"}),
            "",
            "route 10.1.0.0/16 encap mpls 7 dev eth0 has an encapsulation",
            f"remove it, or choose another interface{SEE}",
        ),
        (
            state(),
            f'table netdev a {{\n\t\tiif "eth0" drop\n}}\ntable inet b {{\n\tchain input {{\n{FOUR_RULES}\t}}\n}}',
            "firewall rules name eth0 and not br-ext: "
            + "; ".join(f'iif "eth0" tcp dport {port} accept' for port in range(1, 4)),
            f"add the same rules for br-ext, also to the saved firewall{SEE}",
        ),
    ],
)
def test_refusal_names_the_obstacle_and_its_remedy(kernel, ruleset, reason, hint):
    (problem,) = links.move_obstacles(kernel, ruleset, "eth0", "br-ext", in_userspace=True)
    assert (problem.message, problem.hint) == (f"the addresses of eth0 cannot move to br-ext: {reason}", hint)
