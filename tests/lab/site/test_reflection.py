"""Switch ports that send a host's own frames back to it. g1 has a plain uplink, and g2 an Open vSwitch bond."""

import json
import time
from collections.abc import Iterator

import pytest
from tests.lab.cluster.gateways.address_conflicts_support import assigned, reasons, second_gateway
from tests.lab.cluster.site import DISTRIBUTED, DUAL_PUBLIC, FLOATING, SMALL, SMALL_LAB_FILE, RunningCluster, ping
from tests.lab.guest_events import shell
from tests.lab.labs import IN_GUEST, Topology
from tests.lab.site.bonds_support import bond, change_member
from tests.lab.site.layout import move_r1
from tests.waiting import eventually_sync

from ovenbird.host.drift.reflection import REFLECTS
from ovenbird.plan.gateway_host.announcing.address_conflicts import CONFIRMATIONS, PERIOD_S, RECHECK_S
from ovenbird_lab.lab.faults import Stop, heal
from ovenbird_lab.lab.wiring import in_network_of

LAB_FILE = SMALL_LAB_FILE.replace("name: g2,", "name: g2, bond: ovs,").replace(
    "name: n2,", f"name: n2, bond: {'linux' if IN_GUEST else 'ovs'},"
)
pytestmark = [pytest.mark.lab, pytest.mark.topology(Topology.of(LAB_FILE, prepare=SMALL.prepare))]

HOSTS = {"g1", "g2", "n1", "n2"}
MODES = {"active-active": 61, "gateway-router": 62, "shared": 63}
FOREIGN, VLAN_GUEST = "172.16.0.64", "192.168.9.11"
FOREIGN_ROUTER = f"""
ovn-nbctl ls-add provider -- lsp-add provider wire -- lsp-set-type wire localnet -- lsp-set-addresses wire unknown \\
    -- lsp-set-options wire network_name=ext -- lr-add theirs -- lrp-add theirs out 52:54:00:00:00:64 {FOREIGN}/24 \\
    -- lsp-add provider in -- lsp-set-type in router -- lsp-set-addresses in router \\
    -- lsp-set-options in router-port=out nat-addresses=router -- lrp-set-gateway-chassis out g1
"""
VLAN_NETWORK = f"""
{{kind: Network, name: tagged, spec: {{cidr: 192.168.9.0/24, physnet: ext, vlan: 209, router: r1}}}}
---
{{kind: Port, name: guest, spec: {{network: tagged, address: {VLAN_GUEST}}}}}
"""
UNUSED = {
    ("n1", "guest"): "192.168.9.99",
    ("n1", "vm4"): "10.101.0.222",
    ("n2", "vm2"): "172.16.0.222",
    ("n2", "vm3"): "172.16.0.222",
}


def set_hairpin(site: RunningCluster, state: str) -> None:
    fabric = site.lab.fabric.require_init()
    for port in json.loads(in_network_of(fabric, ["bridge", "-j", "link"]).checked().stdout):
        if port["master"].startswith("outside") and port["ifname"].rpartition("-")[2] in HOSTS:
            in_network_of(fabric, ["bridge", "link", "set", "dev", port["ifname"], "hairpin", state]).checked()


def broadcast(site: RunningCluster) -> None:
    """Make a guest in a VLAN, two routers and a distributed floating IP send ARP requests."""
    for (host, name), address in UNUSED.items():
        ping(site.lab.node(host).workload(name), address, options=["-W0.1"])


def warned_hosts(site: RunningCluster) -> set[str]:
    return {host for host in HOSTS if f"{host}: the switch sends this host's own" in json.dumps(site.status())}


def await_warnings(site: RunningCluster, hosts: set[str]) -> None:
    def are_warned() -> bool:
        broadcast(site)
        assert warned_hosts(site) == hosts
        return True

    eventually_sync(are_warned, within_s=60, every_s=1)


def unanswered(site: RunningCluster, addresses: list[str]) -> list[str]:
    broadcast(site)
    calls = [(site.workload("vm2"), VLAN_GUEST), *((site.outside, address) for address in addresses)]
    return [address for caller, address in calls if not ping(caller, address, options=["-W3"])]


@pytest.fixture(scope="module")
def addresses(whole: RunningCluster) -> list[str]:
    """One external address of each kind. The upstream router never resolves them again, which would repair a bridge."""
    whole.apply(f"{DUAL_PUBLIC}---{VLAN_NETWORK}")
    addresses = [FLOATING, DISTRIBUTED, FOREIGN, assigned(whole, "Router", "tenant")["address"]]
    for mode, number in MODES.items():
        external = {"network": "public", "address": f"172.16.0.{number}", "address6": f"2001:db8::{number}"}
        spec = {"external": external, "gateways": {"mode": mode}}
        whole.apply(json.dumps({"kind": "Router", "name": f"r{number}", "spec": spec}))
        addresses += [external["address"], external["address6"]]
    shell(whole.central(), FOREIGN_ROUTER)
    assert whole.cli("port", "attach", "guest", "--node", "n1", "--wait").status == 0

    def all_answer() -> bool:
        assert unanswered(whole, addresses) == []
        return True

    eventually_sync(all_answer, within_s=60)
    for neighbor in json.loads(shell(whole.outside, "ip -j neighbor")):
        if neighbor["dst"] in addresses:
            shell(whole.outside, "ip neighbor replace {dst} dev {dev} lladdr {lladdr} nud permanent".format(**neighbor))
    return addresses


@pytest.fixture(scope="module")
def reflecting(whole: RunningCluster, addresses: list[str]) -> RunningCluster:
    set_hairpin(whole, "on")
    await_warnings(whole, HOSTS)
    return whole


@pytest.fixture
def site(reflecting: RunningCluster) -> Iterator[RunningCluster]:
    yield reflecting
    heal(reflecting.lab)


@pytest.mark.before("reflecting")
def test_frames_that_return_on_a_backup_member_are_no_reflection(whole: RunningCluster, addresses: list[str]) -> None:
    for member in ("eth4", "eth1") * 2:
        for host in ("g2", "n2"):
            change_member(whole, host, member)
            broadcast(whole)
            eventually_sync(lambda host=host, member=member: bond(whole, host)["active"] == member, within_s=20)
    assert [host for host in HOSTS if REFLECTS in whole.lab.node(host).logs()["agent"].read_text()] == []


@pytest.mark.parametrize("gateway", ["g1", "g2"])
def test_every_address_answers_and_no_second_gateway_is_blamed(
    site: RunningCluster, addresses: list[str], gateway: str
) -> None:
    move_r1(site, gateway)
    confirmed_s = time.monotonic() + PERIOD_S + CONFIRMATIONS * RECHECK_S
    while time.monotonic() < confirmed_s:
        assert unanswered(site, addresses) == []
        assert reasons(site) == []
    assert site.active("r1") == gateway


@pytest.mark.parametrize(("host", "address"), [("g2", FLOATING), ("n2", DISTRIBUTED)])
def test_bond_still_announces_its_addresses_on_the_new_member(site: RunningCluster, host: str, address: str) -> None:
    move_r1(site, "g2")
    mac = shell(site.outside, f"ip neighbor show {address}").split()[4]
    for member, port in (("eth4", "trunk"), ("eth1", f"x-{host}")):
        change_member(site, host, member)
        eventually_sync(lambda port=port: site.fdb(mac) == port, within_s=5)


def test_addresses_answer_without_the_agents(site: RunningCluster, addresses: list[str]) -> None:
    for host in HOSTS:
        Stop(lab=site.lab, node=host, daemon="agent").inject()
    for _ in range(3):
        assert unanswered(site, addresses) == []


def test_real_second_gateway_is_still_reported(site: RunningCluster) -> None:
    move_r1(site, "g2")
    with second_gateway(site, "r1"):
        blamed = eventually_sync(lambda: reasons(site), within_s=45, every_s=0.5)
    assert {reason["rule"] for reason in blamed} == {"address.duplicate_gateway"}
    eventually_sync(lambda: not reasons(site), within_s=45, every_s=0.5)


@pytest.mark.destructive
def test_bridges_learn_again_once_the_switch_is_repaired_even_after_a_reboot(site: RunningCluster) -> None:
    site.lab.power_off("n1")
    set_hairpin(site, "off")
    site.lab.up()

    def flooding_hosts() -> set[str]:
        return {host for host in HOSTS if site.vswitch(host, "Bridge", "name", where=["flood_vlans!=[]"])}

    site.settled()
    eventually_sync(lambda: not warned_hosts(site) and not flooding_hosts(), within_s=60, every_s=1)
