"""Parsing a lab topology from node counts and lab files, with all problems reported at once."""

import pytest

from ovenbird.model.cluster import GatewaySettings, Neighbor, Role
from ovenbird.model.errors import UserError
from ovenbird_lab.lab.spec import from_yaml, parse, sized, to_data
from ovenbird_lab.lab.topology import OutsideAddress


def test_each_gateway_of_a_routed_lab_has_a_link_and_a_bgp_neighbor() -> None:
    text = """
    routed: true
    nodes:
      - {name: c1, roles: [central]}
      - {name: g1, roles: [gateway], uplink: false}
      - {name: n1, roles: [compute]}
      - {name: g2, roles: [gateway]}
    """
    spec = from_yaml(text, name="odd")
    assert [(link.node, link.interface, link.address, link.neighbor) for link in spec.routed_links] == [
        ("g1", "r-g1", "10.98.1.2", "10.98.1.1"),
        ("g2", "r-g2", "10.98.2.2", "10.98.2.1"),
    ]
    hosts = {host.name: host for host in spec.cluster().hosts}
    assert {name: sorted(host.physnets) for name, host in hosts.items()} == {
        "c1": [],
        "g1": ["routed"],
        "n1": ["ext"],
        "g2": ["ext", "routed"],
    }
    assert hosts["g2"].bgp is not None
    assert hosts["g2"].bgp.neighbors == (Neighbor(address="10.98.2.1", asn=64600),)
    assert parse(to_data(spec)) == spec


def test_unrouted_lab_has_no_bgp() -> None:
    spec = sized("demo")
    assert spec.routed_links == ()
    assert not spec.cluster().routed
    with pytest.raises(UserError, match="`routed` must be true or false"):
        parse({"name": "demo", "routed": "perhaps", "nodes": [{"name": "c1", "roles": ["central"]}]})


def test_node_counts_determine_names_roles_and_addresses() -> None:
    spec = sized("demo")
    assert [(node.name, node.address) for node in spec.nodes] == [
        ("c1", "10.99.0.1"),
        ("c2", "10.99.0.2"),
        ("c3", "10.99.0.3"),
        ("g1", "10.99.0.4"),
        ("g2", "10.99.0.5"),
        ("n1", "10.99.0.6"),
        ("n2", "10.99.0.7"),
    ]
    cluster = spec.cluster()
    assert [host.name for host in cluster.centrals] == ["c1", "c2", "c3"]
    assert cluster.physnets == {"ext"}
    for name, uplinks in (("c1", {}), ("g1", {"ext": "eth1"}), ("n1", {"ext": "eth1"})):
        host = cluster.host(name)
        assert host is not None
        assert dict(host.uplinks) == uplinks
        assert host.underlay_interface == "", "a joined host finds it by its address"


@pytest.mark.parametrize("sizes", [{}, {"central": 1, "gateways": 0, "computes": 1}, {"central": 5, "gateways": 3}])
def test_spec_survives_serialization(sizes: dict[str, int]) -> None:
    spec = sized("demo", **sizes)
    assert parse(to_data(spec)) == spec


def test_file_can_combine_roles_and_set_addresses_and_vlans() -> None:
    text = """
    underlay: 10.50.0.0/28
    underlay_mtu: 9000
    bfd: {min_rx_ms: 50, min_tx_ms: 50, mult: 3}
    gateways: {hold_down_s: 2, lost_after_s: 60}
    outside: [{address: 172.16.0.254/24}, {address: 172.17.0.254/24, vlan: 100}]
    nodes:
      - {name: all, roles: [central, gateway, compute]}
      - {name: far, roles: [compute], address: 10.50.0.1, uplink: false, zone: b, weight: 2}
    """
    spec = from_yaml(text, name="odd")
    assert [(node.name, node.address) for node in spec.nodes] == [("all", "10.50.0.2"), ("far", "10.50.0.1")]
    assert spec.nodes[0].roles == frozenset(Role)
    assert spec.outside[1] == OutsideAddress(address="172.17.0.254/24", vlan=100)
    assert [dict(host.uplinks) for host in spec.cluster().hosts] == [{"ext": "eth1"}, {}]
    assert [(host.zone, host.weight) for host in spec.cluster().hosts] == [("", 1), ("b", 2)]
    assert spec.underlay_prefix_length == 28
    assert spec.bfd is not None
    assert spec.bfd.detect_ms == 150
    assert spec.cluster().gateways == GatewaySettings(hold_down_s=2, lost_after_s=60)
    assert parse(to_data(spec)) == spec


def test_every_problem_is_reported_at_once() -> None:
    text = """
    colour: red
    underlay_mtu: 20
    gateways: {lost_after_s: 1, hold_down_s: 700}
    outside: [{address: here}, {address: 172.16.0.1/24, vlan: 5000}]
    nodes:
      - {name: c1, roles: [central]}
      - {name: c1, roles: [king], address: 10.99.0.1}
      - {name: Fabric, roles: [compute], address: 192.0.2.1}
      - {name: outside, roles: [central], uplink: 3}
    """
    with pytest.raises(UserError) as raised:
        from_yaml(text, name="bad", file="lab.yaml")
    words = "\n".join(problem.message for problem in raised.value.problems)
    for part in (
        "unknown field `colour`",
        "`underlay_mtu`",
        "`lost_after_s` must be a number from 10 to 86400",
        "`longest_hold_down_s` is less",
        "outside: invalid address",
        "`vlan`",
        "`roles`",
        "`uplink`",
        "invalid node name 'Fabric'",
        "invalid node name 'outside'",
        "192.0.2.1 is not in the underlay",
        "name c1 is used more than once",
        "1, 3 or 5 central",
    ):
        assert part in words, part


GOOD = """\
outside:
- {address: 172.16.0.254/24, vlan: 100}
nodes:
- {name: c1, roles: [central]}
- {name: n1, roles: [compute], address: 10.99.0.20}
"""


@pytest.mark.parametrize(
    ("old", "new", "line", "message"),
    [
        ("10.99.0.20", "10.99.0.0", 5, "network or broadcast address"),
        ("10.99.0.20", "10.99.0.255", 5, "network or broadcast address"),
        ("10.99.0.20", "10.99.0.020", 5, "Leading zeros"),
        ("172.16.0.254/24", "172.16.0.254", 2, "no prefix length, e.g. 172.16.0.254/24"),
        ("vlan: 100", "vln: 100", 2, "unknown field `vln`"),
        ("- {name: n1", "nodes:\n- {name: n1", 5, "'nodes' is given twice; first on line 3"),
        ("- {name: n1", "- &n {name: n1", 5, "anchors (&n) are not supported"),
        ("n1", "N1", 5, "invalid node name 'N1'"),
    ],
)
def test_problem_is_reported_with_its_line(old: str, new: str, line: int, message: str) -> None:
    assert from_yaml(GOOD, name="good").nodes[1].address == "10.99.0.20"
    with pytest.raises(UserError) as raised:
        from_yaml(GOOD.replace(old, new, 1), name="bad", file="lab.yaml")
    problem, *_ = raised.value.problems
    assert (problem.file, problem.line) == ("lab.yaml", line)
    assert message in problem.message


def test_numbers_and_booleans_are_parsed_as_in_other_files() -> None:
    spec = from_yaml(GOOD.replace("vlan: 100", "vlan: 0100").replace("[compute]", "[compute], uplink: no"), name="007")
    assert spec.outside[0].vlan == 100
    assert not spec.nodes[1].uplink
    assert from_yaml("name: 007\n" + GOOD, name="other").name == "007"


def test_spec_accepted_by_an_older_version_still_parses() -> None:
    """Otherwise such a lab could not be removed."""
    node = {"name": "c1", "roles": ["central"], "address": "10.99.0.0"}
    old = parse({"name": "old", "nodes": [node], "outside": [{"address": "172.16.0.254/32"}]})
    assert old.nodes[0].address == "10.99.0.0"


def test_yaml_alias_expansion_and_deep_nesting_are_rejected() -> None:
    lines = ["x0: &a0 [a, a, a, a, a, a, a, a, a]"]
    lines += [f"x{n}: &a{n} [{', '.join([f'*a{n - 1}'] * 9)}]" for n in range(1, 10)]
    with pytest.raises(UserError) as raised:
        from_yaml("\n".join([*lines, "nodes: [{name: *a9, roles: [central]}]"]), name="bad", file="lab.yaml")
    assert len(raised.value.problems) < 100
    with pytest.raises(UserError, match="cannot be read"):
        from_yaml("nodes: " + "[" * 10_000, name="bad", file="lab.yaml")


@pytest.mark.parametrize("text", ["[", "- 1", "nodes: 3", "nodes: []", "nodes: [c1]"])
def test_malformed_files(text: str) -> None:
    with pytest.raises(UserError):
        from_yaml(text, name="bad")


@pytest.mark.parametrize("central", [0, 2, 4])
def test_an_even_number_of_central_nodes_is_refused(central: int) -> None:
    with pytest.raises(UserError, match="1, 3 or 5 central"):
        sized("demo", central=central)


def test_underlay_without_free_addresses_is_rejected() -> None:
    nodes = [
        {"name": "c1", "roles": ["central"]},
        {"name": "n1", "roles": ["compute"]},
        {"name": "n2", "roles": ["compute"]},
    ]
    with pytest.raises(UserError, match="no address left"):
        parse({"name": "tiny", "underlay": "10.0.0.0/30", "nodes": nodes})
