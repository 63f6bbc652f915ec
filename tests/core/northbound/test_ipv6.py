"""Dual stack: admission, compilation, announcements and probes for IPv6."""

import struct
from dataclasses import replace
from ipaddress import IPv6Address

import pytest
from tests.core.admission.admission_support import BASE, applied, ask, refused
from tests.core.northbound.ipv6_support import (
    BLUE6,
    BLUE_6,
    DUAL,
    FIP1_6,
    FIP2_6,
    FLOATING,
    PUBLIC6,
    PUBLIC_6,
    R1_6,
    R1_ADDRESS,
    SIX,
    VM1_ADDRESS,
    changed,
    named,
    rows,
)
from tests.core.samples import BLUE, CONTEXT, FIP1, FIP2, PUBLIC, R1, SAMPLE, VM1, VM2, declared

from ovenbird.host.wire.arp_probe import Target, reply, request
from ovenbird.host.wire.icmpv6 import unsolicited_advertisement
from ovenbird.model.ipv6 import (
    derived_address6,
    is_assignable6,
    is_within,
    parse_address6,
    parse_next_hop6,
    parse_prefix6,
    router_address6,
)
from ovenbird.model.objects.kinds import Declared, Key, Route, Router, RouterExternal
from ovenbird.plan.gateway_host.announcing.schedule import Announcement, Binding, announcements
from ovenbird.plan.northbound.compile import compile_object
from ovenbird.plan.northbound.dirty import dirty
from ovenbird.plan.objects.gateway_ports import TRANSIT6
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.objects.rows import ANNOUNCED6

# Addresses.


def test_address_is_derived_from_prefix_and_mac() -> None:
    # RFC 4291 appendix A: 34-56-78-9A-BC-DE with the universal/local bit inverted.
    assert derived_address6("2001:db8::/64", "34:56:78:9a:bc:de") == "2001:db8::3656:78ff:fe9a:bcde"
    assert router_address6("2001:db8:0:7::/64") == "2001:db8:0:7::1"
    assert is_within("2001:db8:0:7::1", "2001:db8:0:7::/64")
    assert not is_within("2001:db8:0:8::1", "2001:db8:0:7::/64")


def test_anycast_and_eui64_addresses_are_not_assignable() -> None:
    assert is_assignable6("2001:db8::1")
    assert not is_assignable6("2001:db8::")
    assert not is_assignable6(derived_address6("2001:db8::/64", "0a:00:00:00:00:01"))


def test_addresses_are_canonicalized() -> None:
    assert parse_prefix6("2001:0DB8:0:0::/64") == "2001:db8::/64"
    assert parse_address6("FD00:0:0:1::A") == "fd00:0:0:1::a"
    assert parse_next_hop6("FE80::1") == "fe80::1"


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("10.0.0.0/24", "not an IPv6 network"),
        ("2001:db8::", "prefix length must be 64"),
        ("2001:db8::/48", "prefix length must be 64"),
        ("2001:db8::5/64", "the network address is 2001:db8::/64"),
        ("fe80::/64", "not a global or unique local prefix"),
        ("ff02::/64", "not a global or unique local prefix"),
        ("::/64", "not a global or unique local prefix"),
    ],
)
def test_invalid_prefix_is_explained(text: str, words: str) -> None:
    with pytest.raises(ValueError, match=words):
        parse_prefix6(text)


@pytest.mark.parametrize("text", ["10.0.0.1", "fe80::1", "::1", "ff02::1", "::ffff:10.0.0.1", "fe80::1%eth0"])
def test_invalid_host_address_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match=r"IPv6 address|not a global or unique local|remove the zone index"):
        parse_address6(text)


# Admission.

VM2_TEXT = "{kind: Port, name: vm2, spec: {network: blue}}\n---\n"
PINNED = "{kind: Router, name: r1, spec: {external: {network: public}, gateways: {mode: gateway-router}}}"


def routed(*hops: str, to: str = "2001:db8:7::/48", external: str = "{network: public}") -> str:
    routes = ", ".join(f"{{to: '{to}', via: '{hop}'}}" for hop in hops)
    return f"{{kind: Router, name: r1, spec: {{external: {external}, routes: [{routes}]}}}}"


def test_adding_ipv6_changes_no_assigned_address() -> None:
    before = applied(BASE)
    changes = {change.key: change for change in ask(before, SIX).changes}
    assert {key for key, change in changes.items() if change.action == "update"} == {
        Key("ExternalNetwork", "public"),
        Key("Network", "blue"),
    }
    for change in changes.values():
        assert change.old and change.new and change.old.assigned == change.new.assigned


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (FLOATING.format(name="f1", port="vm1", address="2001:db8:1::5"), "2001:db8:1::5 is outside"),
        (FLOATING.format(name="f1", port="vm1", address="2001:db8::fe"), "already used by ExternalNetwork/public"),
        (FLOATING.format(name="f1", port="vm1", address="2001:db8::aff:ff:fe00:1"), "is reserved"),
        (VM2_TEXT + FLOATING.format(name="f2", port="vm2", address="2001:db8::7"), "already used by FloatingIP/f7"),
        ("{kind: Router, name: r1, spec: {external: {network: public, address6: '2001:db8::7'}}}", "by FloatingIP/f7"),
        (
            PINNED
            + f"\n---\n{{kind: Network, name: red, spec: {{cidr: 10.0.0.0/24, router: r1, cidr6: '{TRANSIT6}'}}}}",
            "is the transit prefix between Router/r1 and its edge routers",
        ),
        (routed("fd00:1::9", to="10.0.0.0/8"), "mixes IPv4 and IPv6"),
        (routed("fd00:9::9"), "next hop fd00:9::9 is unreachable"),
        (routed("fe80::9"), "'fe80::9' is not a global or unique local unicast address"),
        (routed("fd00:1::1"), "is Router/r1's own address"),
        (routed("2001:db8::aa", external="{network: public, address6: '2001:db8::aa'}"), "is Router/r1's own address"),
        (
            routed("fd00:1::9", to="::/0"),
            "already has a default route via the external network's gateway6 2001:db8::fe",
        ),
        (routed("fd00:1::9", to="2001:db8:7::5/64"), "the network address is 2001:db8:7::/64"),
        (routed("fd00:1::9", to="fe80::/64"), "is not routable"),
        (routed("fd00:1::9", "fd00:1::9"), "is given twice"),
        (f"{{kind: Network, name: red, spec: {{cidr: 10.0.0.0/24, router: r1, cidr6: '{BLUE6}'}}}}", "both are on"),
        (
            f"{{kind: ExternalNetwork, name: other, spec: {{physnet: ext, cidr: 10.9.0.0/24, cidr6: '{PUBLIC6}'}}}}",
            "both are on physnet 'ext' untagged",
        ),
        ("{kind: Network, name: blue, spec: {cidr: 192.168.1.0/24, router: r1}}", "has no IPv6 address"),
        (
            "{kind: ExternalNetwork, name: public, spec: {physnet: ext, cidr: 172.16.0.0/24}}",
            "ExternalNetwork/public has no IPv6 prefix",
        ),
        (
            "{kind: Network, name: red, spec: {cidr: 10.0.0.0/24, dns6: ['fd00::53']}}",
            "dns6 requires cidr6",
        ),
        (
            "{kind: ExternalNetwork, name: e, spec: {physnet: dmz, cidr: 10.9.0.0/24, gateway6: 'fe80::1'}}",
            "gateway6 requires cidr6",
        ),
        (
            f"{{kind: ExternalNetwork, name: e, spec: {{physnet: dmz, cidr: 10.9.0.0/24, cidr6: '{BLUE6}',"
            " gateway6: '2001:db8::1'}}",
            "is outside",
        ),
    ],
)
def test_invalid_configuration_is_rejected_with_the_reason(text: str, words: str) -> None:
    seven = "{kind: Port, name: vm7, spec: {network: blue}}\n---\n" + FLOATING.format(
        name="f7", port="vm7", address="2001:db8::7"
    )
    problems = refused(applied(SIX, seven), text)
    assert any(words in problem.message for problem in problems), problems


def test_dhcpv6_without_a_router_gives_a_warning() -> None:
    text = "{{kind: Network, name: n, spec: {{cidr: 10.0.0.0/24, cidr6: 'fd00:2::/64', dns6: ['fd00::53']{}}}}}"
    warnings = ask(applied(SIX), text.format("")).warnings
    assert [each.message.split("'")[1] for each in warnings] == ["cidr6", "dns6"]
    assert "without a router, no router advertisements" in warnings[1].message
    assert not ask(applied(SIX), text.format(", router: r1")).warnings


def test_prefix_with_a_next_hop_cannot_be_removed() -> None:
    base = applied(SIX, routed("fd00:1::9"))
    (problem,) = refused(base, "{kind: Network, name: blue, spec: {cidr: 192.168.1.0/24, router: r1}}")
    assert "next hop fd00:1::9 is unreachable" in problem.message


# Compilation.


def test_router_has_an_address_a_default_route_and_announcements() -> None:
    found = rows(R1.key)
    assert named(found, "r1_public").columns["networks"] == {"172.16.0.1/24", f"{R1_ADDRESS}/64"}
    routes = [row.columns for row in found if row.table == "Logical_Router_Static_Route"]
    assert {(row["ip_prefix"], row["nexthop"], row["output_port"]) for row in routes} == {
        ("0.0.0.0/0", "172.16.0.254", "r1_public"),
        ("::/0", "fe80::1", "r1_public"),
    }
    # The router does not announce the distributed floating IP, whose own MAC address is announced with its IPv4
    # address.
    announced = named(found, "public_to_r1").columns["external_ids"][ANNOUNCED6]
    assert announced == f"0a:00:00:00:00:01 {R1_ADDRESS} 2001:db8::102"


def test_declared_router_address_replaces_the_derived_one() -> None:
    chosen = changed(R1, external=RouterExternal(network="public", address6="2001:db8::9", snat6=True))
    objects = {**DUAL, R1.key: chosen}
    assert "2001:db8::9/64" in named(rows(R1.key, objects), "r1_public").columns["networks"]
    assert ("2001:db8::9", BLUE6) in {
        (row.columns["external_ip"], row.columns["logical_ip"]) for row in rows(BLUE.key, objects) if row.table == "NAT"
    }


def test_network_advertises_its_prefix_and_has_snat_only_with_snat6() -> None:
    found = rows(BLUE.key)
    port = named(found, "r1_blue").columns
    assert port["networks"] == {"192.168.1.1/24", "fd00:1::1/64"}
    assert port["ipv6_ra_configs"]["address_mode"] == "slaac"
    assert port["ipv6_ra_configs"]["mtu"] == "1442"
    translated = {(row.columns["external_ip"], row.columns["logical_ip"]) for row in found if row.table == "NAT"}
    assert translated == {("172.16.0.1", "192.168.1.0/24"), (R1_ADDRESS, BLUE6)}
    plain = rows(BLUE.key, {**DUAL, R1.key: R1})
    assert len([row for row in plain if row.table == "NAT"]) == 1
    assert named(rows(BLUE.key, {each.key: each for each in SAMPLE}), "r1_blue").columns["ipv6_ra_configs"] == {}


@pytest.mark.parametrize(
    ("fields", "mode", "options"),
    [
        ({}, "slaac", None),
        ({"dns6": ("fd00::53", "fd00::54")}, "dhcpv6_stateless", {"dhcpv6_stateless": "true"}),
        ({"dns6": ("fd00::53", "fd00::54"), "dhcp6": True}, "dhcpv6_stateful", {}),
    ],
)
def test_dhcpv6_options_and_address_mode(fields: dict[str, object], mode: str, options: dict[str, str] | None) -> None:
    objects = {**DUAL, BLUE.key: changed(BLUE_6, **fields)}
    found = rows(BLUE.key, objects)
    advertised = named(found, "r1_blue").columns["ipv6_ra_configs"]
    assert (advertised["address_mode"], advertised.get("rdnss")) == (mode, "fd00::53" if fields else None)
    six = next((row for row in found if row.table == "DHCP_Options" and row.columns["cidr"] == BLUE6), None)
    (port,) = rows(VM1.key, objects)
    assert port.columns["dhcpv6_options"] == (six.uuid if six else None)
    if options is None:
        assert six is None
        return
    mac = named(found, "r1_blue").columns["mac"]
    assert six and six.columns["options"] == {"server_id": mac, "dns_server": "{fd00::53, fd00::54}", **options}
    old, new = Inventory(DUAL.values()), Inventory(objects.values())
    assert dirty([BLUE.key], old, new) >= {BLUE.key, VM1.key, VM2.key}
    (plain,) = rows(VM1.key, {each.key: each for each in SAMPLE})
    assert "dhcpv6_options" not in plain.columns


def test_port_security_allows_the_slaac_address() -> None:
    (port,) = rows(VM1.key)
    assert port.columns["addresses"] == {f"0a:00:00:00:00:11 192.168.1.11 {VM1_ADDRESS}"}
    assert port.columns["port_security"] == port.columns["addresses"]


def test_floating_ip_has_the_same_nat_settings_for_both_families() -> None:
    one, two = (row.columns for row in rows(FIP1.key) if row.table == "NAT")
    assert (two["external_ip"], two["logical_ip"]) == ("2001:db8::101", VM1_ADDRESS)
    same = ("type", "external_mac", "logical_port", "options", "external_ids")
    assert [one[name] for name in same] == [two[name] for name in same]


def test_static_routes_with_ipv6_next_hops() -> None:
    hops = (Route(to="2001:db8:9::/48", via="fd00:1::9"), Route(to="::/0", via="2001:db8::fd"))
    found = rows(R1.key, {**DUAL, R1.key: changed(R1_6, routes=hops)})
    six = [row.columns for row in found if ":" in row.columns.get("ip_prefix", "")]
    assert {(row["ip_prefix"], row["nexthop"]) for row in six} == {(hop.to, hop.via) for hop in hops}


@pytest.mark.parametrize(
    ("item", "without"),
    [(PUBLIC_6, PUBLIC), (BLUE_6, BLUE), (FIP1_6, FIP1), (FIP2_6, FIP2), (R1_6, R1)],
    ids=lambda item: item.name,
)
def test_dirty_set_covers_all_dependents(item: Declared, without: Declared) -> None:
    gone = Inventory(each for each in DUAL.values() if each.key != item.key)
    both = Inventory(DUAL.values())
    plain = Inventory({**DUAL, item.key: without}.values())
    other_mac = Inventory(
        {**DUAL, item.key: replace(item, assigned=replace(item.assigned, mac="0a:00:00:00:00:99"))}.values()
    )
    for other in (gone, plain, other_mac):
        for old, new in ((both, other), (other, both)):
            found = dirty([item.key], old, new)
            differ = {key for key in DUAL if compile_object(key, old, CONTEXT) != compile_object(key, new, CONTEXT)}
            assert differ <= found


def test_moving_a_port_removes_its_announcement() -> None:
    both = Inventory(DUAL.values())
    moved = Inventory({**DUAL, VM2.key: changed(VM2, network="nowhere")}.values())
    assert R1.key in dirty([VM2.key], both, moved)
    assert "2001:db8::102" not in str(compile_object(R1.key, moved, CONTEXT))


# Announcements.


def test_ipv6_addresses_are_announced_along_with_the_ipv4_ones_from_ovn() -> None:
    found = announcements(
        [
            Binding(logical_port="public_localnet", type="localnet", datapath="d1", physnet="ext", vlan=7),
            Binding(
                logical_port="public_to_r1",
                type="patch",
                datapath="d1",
                nat_addresses=frozenset(
                    (
                        '0a:00:00:00:00:01 172.16.0.1 is_chassis_resident("cr-r1_public")',
                        f"0a:00:00:00:00:01 {R1_ADDRESS}",
                    )
                ),
            ),
        ]
    )
    assert found.keys() == {
        Announcement("public_localnet", "ext", 7, "0a:00:00:00:00:01", address)
        for address in ("172.16.0.1", R1_ADDRESS)
    }


def test_explicit_default_values_do_not_change_a_router() -> None:
    assert Router.model_validate({"external": {"network": "public", "snat6": False}}) == R1.spec
    assert declared("r1", Router(external=RouterExternal(network="public", address6=None))).spec == R1.spec


# Probes.


def test_neighbor_solicitation_is_well_formed() -> None:
    mac, hop = bytes.fromhex("0a0000000001"), bytes.fromhex("0200000000fe")
    frame = request(Target("2001:db8::12:3456", vlan=7), mac)
    # Sent to the solicited-node multicast group (RFC 4291 section 2.7.1) from the link-local address of this MAC.
    assert frame[:18] == bytes.fromhex("3333ff123456") + mac + bytes.fromhex("8100000786dd")
    packet = frame[18:]
    assert packet[6:8] == bytes((58, 255))
    assert IPv6Address(packet[8:24]) == IPv6Address("fe80::800:ff:fe00:1")
    assert IPv6Address(packet[24:40]) == IPv6Address("ff02::1:ff12:3456")
    assert IPv6Address(packet[48:64]) == IPv6Address("2001:db8::12:3456")
    assert packet[64:] == b"\1\1" + mac
    total = sum(struct.unpack("!36H", packet[8:40] + struct.pack("!II", len(packet) - 40, 58) + packet[40:]))
    assert (total & 0xFFFF) + (total >> 16) == 0xFFFF
    # If the MAC address is known, the solicitation is unicast.
    known = request(Target("2001:db8::fe"), mac, hop)
    assert known[:6] == hop
    assert IPv6Address(known[38:54]) == IPv6Address("2001:db8::fe")


def test_only_complete_on_link_advertisements_are_parsed() -> None:
    mac, own = bytes.fromhex("0a0000000001"), IPv6Address("2001:db8::fe").packed
    answer = unsolicited_advertisement(mac, own)
    found = reply(answer, vlan=7)
    assert found is not None and (found.responder, found.mac) == (Target("2001:db8::fe", 7), mac)
    passed_on = answer[:21] + b"\xfe" + answer[22:]
    assert reply(passed_on) is None, "the hop limit shows that it was forwarded by a router"
    assert reply(answer[:70]) is None
    assert reply(request(Target("2001:db8::fe"), mac)) is None, "a solicitation is not a reply"
