"""A lab with routed uplinks and without agents: the upstream host learns routes by BGP and withdraws them by BFD."""

import pytest
from tests.lab.labs import Topology
from tests.waiting import eventually_sync

from ovenbird_lab.lab.faults import Kill, LinkDown
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node

LAB_FILE = """
routed: true
bfd: {min_rx_ms: 200, min_tx_ms: 200, mult: 3}
nodes:
  - {name: c1, roles: [central]}
  - {name: g1, roles: [gateway], uplink: false}
  - {name: g-2, roles: [gateway]}
"""
pytestmark = [pytest.mark.lab, pytest.mark.topology(Topology.of(LAB_FILE, agents=False))]
ADVERTISED = "203.0.113.7"
GATEWAY = f"""
protocol device {{ }}
protocol bfd {{ interface "eth2" {{ min rx interval 200 ms; min tx interval 200 ms; multiplier 3; }}; }}
protocol kernel {{ ipv4 {{ import none; export where source = RTS_BGP; }}; }}
protocol static {{ ipv4; route {ADVERTISED}/32 unreachable; }}
protocol bgp up {{
  local as 64601; neighbor 10.98.2.1 as 64600; bfd; connect delay time 0; connect retry time 1; error wait time 1, 1;
  ipv4 {{ import all; export where source = RTS_STATIC; }};
}}
"""


def start_bird(node: Node) -> None:
    """Start BIRD on a gateway and advertise one address."""
    script = "mkdir -p /run/bird /run/ovenbird; cat > /run/bird/own.conf; bird -c /run/bird/own.conf"
    node.run(["sh", "-c", script], timeout_s=20, stdin=GATEWAY).checked()


def route(node: Node, to: str) -> str:
    """Return the interface through which a node's kernel routes an address, or ""."""
    words = node.run(["ip", "route", "get", to], timeout_s=10).stdout.split()
    return words[words.index("dev") + 1] if "dev" in words else ""


def test_routes_are_learned_by_bgp_and_withdrawn_when_the_remote_link_goes_down(lab: Lab) -> None:
    outside, gateway = lab.outside, lab.node("g-2")
    assert gateway.run(["ping", "-c1", "-W5", "10.98.2.1"], timeout_s=10).ok
    assert lab.node("g1").run(["ping", "-c1", "-W5", "10.98.1.1"], timeout_s=10).ok
    assert route(outside, ADVERTISED) == ""
    start_bird(gateway)
    eventually_sync(lambda: route(outside, ADVERTISED) == "r-g-2", within_s=20)
    eventually_sync(lambda: route(gateway, "198.51.100.1") == "eth2", within_s=20)

    fault = LinkDown(lab=lab, node="g-2", interface="eth2")
    fault.inject()
    fault.verify_injected()
    eventually_sync(lambda: route(outside, ADVERTISED) == "", within_s=20)
    carrier = outside.path("/sys/class/net/r-g-2/carrier").read_text(encoding="ascii").strip()
    assert carrier == "1", "only BFD could detect the failure"
    fault.heal()
    eventually_sync(lambda: route(outside, ADVERTISED) == "r-g-2", within_s=30)


def test_upstream_bird_can_be_killed_and_lab_up_restarts_it(lab: Lab) -> None:
    fault = Kill(lab=lab, node="outside", daemon="bird")
    fault.inject()
    fault.verify_injected()
    assert "bird" not in lab.outside.pids()
    lab.up()
    assert lab.outside.daemon("bird").command == "bird"
    answer = lab.outside.run(["birdc", "show", "protocols"], timeout_s=10).checked().stdout
    assert {"g1", "g-2"} <= {line.split()[0] for line in answer.splitlines() if line}
