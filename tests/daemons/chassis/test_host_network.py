"""Moving a host's addresses to an Open vSwitch bridge: the move, its rollback, and later changes."""

import asyncio
import json
import re
import select
import shutil
import socket
import sys
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager, suppress
from pathlib import Path

import pytest
from tests.daemons.one_nic import ADDRESS, MAC, OneNic, answers, ip_state, link_state, one_nic, sh
from tests.waiting import eventually, stays_true

from ovenbird.host.host_network import host_addresses, link_services, rollback
from ovenbird.host.host_network.host_addresses import HostAddresses
from ovenbird.host.switch.underlay import find_interface, was_moved
from ovenbird.install.host_network import move_problems
from ovenbird.model.cluster import Host
from ovenbird.model.errors import Down
from ovenbird.model.reports.facts import State
from ovenbird.process.daemons import unit
from ovenbird.process.system.abandoned_moves import all_abandoned_moves
from ovenbird.process.system.links import read_sysctls

pytestmark = pytest.mark.daemons
GATEWAY = "10.0.0.1"
PLAIN = f"ip address add {ADDRESS}/24 dev eth0; ip route add default via {GATEWAY}"
ONLINK = f"ip address add {ADDRESS}/32 dev eth0; ip route add default via {GATEWAY} dev eth0 onlink proto static"
CONFIGURATIONS = {
    "/32 with onlink": ONLINK,
    "/32 with a link route, and peers": f"""
        ip address add {ADDRESS}/32 dev eth0; ip route add {GATEWAY} dev eth0; ip route add default via {GATEWAY}
        ip address add 10.5.0.2 peer 10.5.0.1/32 dev eth0; ip route add 10.6.0.0/16 via 10.5.0.1
        ip address add fd00::2/128 dev eth0 nodad; ip route add fd00::1 dev eth0; ip route add default via fd00::1
        ip address add fd05::2 peer fd05::1/128 dev eth0 nodad""",
    "secondaries, labels, flags, MTU and sysctls": f"""
        ip link set eth0 mtu 1400
        sysctl -q net.ipv4.conf.eth0.rp_filter=2 net.ipv4.conf.eth0.proxy_arp=1 net.ipv6.conf.eth0.accept_ra=0
        ip address add {ADDRESS}/24 brd + dev eth0 metric 50; ip address add 10.0.0.3/24 dev eth0 label eth0:web
        ip address add 10.5.0.2/24 dev eth0 noprefixroute; ip route add 10.5.0.0/24 dev eth0 proto kernel metric 100
        ip address add fd00::2/64 dev eth0 nodad preferred_lft 0; ip address add fd05::2/64 dev eth0 nodad metric 7
        ip neighbour add 10.0.0.9 lladdr 02:00:00:00:00:09 dev eth0; ip neighbour add proxy 10.0.0.77 dev eth0
        ip neighbour add fd00::9 lladdr 02:00:00:00:00:09 dev eth0 router; ip neighbour add proxy fd00::77 dev eth0""",
    "tables, rules and attributes": f"""{PLAIN} mtu lock 1300 initcwnd 20 rto_min 30ms congctl cubic features ecn
        ip address add fd00::2/64 dev eth0 nodad
        ip route add default via {GATEWAY} table 100 src {ADDRESS} metric 9 proto 42
        ip route add 10.6.0.0/16 tos 0x10 via inet6 fe80::1 dev eth0; ip route add local 10.7.0.0/24 dev eth0
        ip route add default via fe80::1 dev eth0 table 100 src fd00::2 pref high expires 900
        ip rule add from {ADDRESS} table 100; ip rule add iif eth0 fwmark 1/3 table 100
        ip rule add not oif eth0 to 10.8.0.0/16 table 101; ip -6 rule add oif eth0 ipproto tcp dport 22 table 100""",
    "multipath and nexthop objects": f"""{PLAIN}
        ip address add 10.0.1.2/24 dev eth1; ip route append default via 10.0.1.1
        ip route add 10.5.0.0/16 via 10.0.1.1 src {ADDRESS}
        ip route add 10.6.0.0/16 nexthop via {GATEWAY} weight 2 nexthop via 10.0.0.9 nexthop via 10.0.1.1
        ip route add fd06::/64 nexthop via fe80::1 dev eth1 nexthop via fe80::1 dev eth0 weight 3
        ip nexthop add id 1 via {GATEWAY} dev eth0; ip nexthop add id 2 via 10.0.1.1 dev eth1
        ip nexthop add id 3 group 1/2,5; ip nexthop add id 4 via fe80::1 dev eth0
        ip route add 10.7.0.0/16 nhid 1; ip route add 10.8.0.0/16 nhid 3; ip route add fd07::/64 nhid 4""",
}


@pytest.fixture
def host() -> Iterator[OneNic]:
    with (
        tempfile.TemporaryDirectory(prefix="nic") as root,
        one_nic(Path(root)) as made,
    ):  # a short path, for the sockets
        yield made


@asynccontextmanager
async def running(addresses: HostAddresses) -> AsyncIterator[HostAddresses]:
    """Run the agent's address task, wait until all moves are confirmed or rolled back, and keep it running."""
    await addresses.place_own(lambda: None)
    task = asyncio.create_task(addresses.run(lambda: None))
    try:
        await eventually(lambda: task.done() or State.UNKNOWN not in states(addresses), within_s=30)
        yield addresses
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task


def states(addresses: HostAddresses) -> list[State]:
    return [finding.state for finding in addresses.report().values()]


def on(link: str) -> list[str]:
    return [one["local"] for each in json.loads(sh(f"ip -4 -j address show dev {link}")) for one in each["addr_info"]]


async def configure(script: str) -> None:
    """Run it, and wait for the routes of its IPv6 addresses, which the kernel adds later even without DAD."""

    def has_local_routes() -> bool:
        links = json.loads(sh("ip -6 -j address show scope global"))
        addresses = {address["local"] for link in links for address in link["addr_info"] if address}
        return addresses <= {route["dst"] for route in json.loads(sh("ip -6 -j route show table local"))}

    sh(script)
    await eventually(has_local_routes, within_s=10)


@pytest.mark.parametrize("name", CONFIGURATIONS)
async def test_everything_moves_and_the_watchdog_restores_it_without_the_agent(host: OneNic, name: str) -> None:
    await configure(CONFIGURATIONS[name])
    before, link, sysctls = ip_state(), link_state(), read_sysctls("eth0")
    first = sh("ip route show default").partition("\n")[0]
    await (await host.agent(ext="eth0")).place_own(lambda: None)  # the agent then dies
    assert all_abandoned_moves(host.layout) == []
    assert ip_state("br-ext") == before
    assert not on("eth0")
    assert sh("ip route show default").partition("\n")[0] == first.replace("eth0", "br-ext")
    assert read_sysctls("br-ext") == sysctls
    assert answers(GATEWAY)

    sh(f"cd {rollback.moves_dir(host.layout)}/eth0; sh ./watchdog.sh $PWD/*.pending 0")
    assert (ip_state(), link_state()) == (before, link)
    assert host.vsctl("list-ports br-ext") == ""
    assert answers(GATEWAY)
    assert [(each.file.name, each.bridge) for each in all_abandoned_moves(host.layout)] == [
        ("uplink-given-up.json", "br-ext")
    ]


async def test_error_rolls_back_immediately_and_the_move_is_not_retried(
    host: OneNic, monkeypatch: pytest.MonkeyPatch
) -> None:
    await configure(f"{ONLINK}; ip address add fd00::2/64 dev eth0 valid_lft 900 preferred_lft 800 nodad")
    before, link = ip_state(), link_state()

    async def fail(*_: object) -> None:
        raise Down("no resolver")

    monkeypatch.setattr(link_services, "after_move", fail)
    for _ in range(2):
        async with running(await host.agent(ext="eth0")) as addresses:
            assert states(addresses) == [State.BAD]
            assert (addresses.host.uplinks, addresses.host.underlay_interface, addresses.ports) == ({}, "", [])
        assert (ip_state(), link_state()) == (before, link)
        assert {each.bridge for each in all_abandoned_moves(host.layout)} == {"br-ext", "br-phy"}
        monkeypatch.undo()


@pytest.mark.long
@pytest.mark.parametrize("gateway_answers", ["ping", "ARP"])
async def test_a_restarted_agent_does_not_confirm_a_move_that_cut_the_host_off(
    host: OneNic, gateway_answers: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    sh(f"{ONLINK}; ovs-ofctl del-flows unix:{host.layout.ovs_run}/br-ext.mgmt")
    host.far(f"sysctl -q net.ipv4.icmp_echo_ignore_all={int(gateway_answers == 'ARP')}")
    before = ip_state()
    monkeypatch.setattr(rollback, "CONFIRM_TIMEOUT_S", 3)
    await (await host.agent(ext="eth0")).place_own(lambda: None)
    monkeypatch.undo()
    async with running(await host.agent(ext="eth0")) as addresses:
        await eventually(lambda: addresses.ports == ["eth0"], within_s=30)
        assert [each.bridge for each in all_abandoned_moves(host.layout)] == ["br-ext"]
        assert ip_state("br-phy") == before, "tunnels work without the uplink"


@pytest.mark.long
@pytest.mark.parametrize(("timeouts", "bridge"), [(1, "br-ext"), (2, "br-phy")])
async def test_a_move_that_has_worked_gets_a_second_attempt_after_a_boot(
    host: OneNic, timeouts: int, bridge: str
) -> None:
    sh(PLAIN)
    before, folder = ip_state(), rollback.moves_dir(host.layout) / "eth0"
    async with running(await host.agent(ext="eth0")):
        pass
    sh(f"sh {folder}/rollback.sh; rm -r {folder}")  # what a boot leaves
    addresses = await host.agent(ext="eth0")
    for _ in range(timeouts):
        await addresses.place_own(lambda: None)
        sh(f"cd {folder}; sh ./watchdog.sh $PWD/*.pending 0")
    async with running(addresses):
        await eventually(lambda: addresses.ports == ["eth0"], within_s=30)
    assert ip_state(bridge) == before
    assert len(all_abandoned_moves(host.layout)) == timeouts - 1


@pytest.mark.long
async def test_an_agent_that_stopped_before_it_recorded_its_first_move_completes_it(host: OneNic) -> None:
    sh(PLAIN)
    await (await host.agent()).place_own(lambda: None)
    for record in (host.layout.state_dir / "underlay.json", host.layout.state_dir / "moved-eth0.json"):
        record.unlink()
    async with running(await host.agent()) as addresses:
        assert (addresses.ports, on("br-phy"), on("eth0")) == (["eth0"], [ADDRESS], [])


@pytest.mark.long
async def test_configuration_added_later_by_the_network_manager_is_moved_too(host: OneNic) -> None:
    sh(f"{PLAIN}; ip route add 10.5.0.0/16 via {GATEWAY}")
    sh("ip address add 10.0.0.3/24 dev eth0 valid_lft 99 preferred_lft 90")
    async with running(await host.agent(ext="eth0")) as addresses:
        assert "dynamic" not in sh("ip address show dev br-ext"), "a lease would expire there"
        sh(f"ip address add {ADDRESS}/24 dev eth0; ip route append default via 10.0.0.9 dev eth0")
        sh(f"ip route add 10.6.0.0/16 via {GATEWAY} dev eth0 table 7; ip rule add iif eth0 table 7")
        await eventually(lambda: "eth0" not in sh("ip -4 -o address; ip -4 route show table all; ip rule"), within_s=10)
        assert sh("ip route show default").split() == ["default", "via", "10.0.0.9", "dev", "br-ext"]
        moved = ip_state()
        assert sum("10.5.0.0/16" in line or "10.6.0.0/16" in line or "iif br-ext" in line for line in moved) == 3

    host.vsctl("del-br br-ext")
    host.vsctl(f"add-br br-ext -- set Bridge br-ext datapath_type=netdev other_config:hwaddr={MAC}")
    await addresses.place_own(lambda: None)
    assert ip_state() == moved, "a recreated bridge gets the whole configuration"


@pytest.mark.long
async def test_no_traffic_stays_blocked_after_the_address_was_on_the_interface_again(host: OneNic) -> None:
    """A network manager puts it there when the carrier returns. Each IP protocol has a datapath flow of its own."""
    protocols = range(150, 200)

    def send(address: str, *numbers: int) -> None:
        script = f"for each in {numbers}: socket(AF_INET, SOCK_RAW, each).sendto(bytes(8), ({address!r}, 0))"
        host.far(f'{sys.executable} -Sc "from socket import *\n{script}"')

    def dropping_flows() -> int:
        return len(re.findall(r"in_port\(eth0\).*ipv4.*actions:drop", host.appctl("dpctl/dump-flows --names")))

    def all_arrive() -> bool:
        send(ADDRESS, *protocols)
        return answers(GATEWAY) and len(select.select(receivers, [], [], 0)[0]) == len(receivers)

    sh(PLAIN)
    async with running(await host.agent()) as addresses:
        host.vsctl("set Open_vSwitch . other_config:max-idle=600000")  # as if the peers kept sending
        tunnel = f"type=geneve options:remote_ip={GATEWAY} bfd:enable=true"
        host.vsctl(f"add-port br-ext tunnel -- set Interface tunnel {tunnel}")
    host.far(f"ip neighbour replace {ADDRESS} lladdr {MAC} dev far0")
    host.far("ip neighbour replace 10.0.0.9 lladdr 02:00:00:00:00:09 dev far0")
    host.appctl("revalidator/purge")
    send("10.0.0.9", 149)  # the widest mask comes first in lookups
    send(ADDRESS, *protocols)
    sh(f"ip address add {ADDRESS}/24 dev eth0")
    await eventually(lambda: dropping_flows() >= len(protocols), within_s=10)
    send(ADDRESS, 149)  # its flow overlaps the others
    with ExitStack() as stack:
        async with running(addresses):
            receivers = [stack.enter_context(socket.socket(type=socket.SOCK_RAW, proto=each)) for each in protocols]
            await eventually(all_arrive, within_s=5)


@pytest.mark.long
@pytest.mark.parametrize("processed_by", ["kernel", "network manager"])
async def test_router_advertisements_renew_address_and_route_on_the_bridge(host: OneNic, processed_by: str) -> None:
    slaac = "fd09::ff:fe00:2"

    def lifetimes_s(link: str) -> tuple[int, int]:
        (shown,) = json.loads(sh(f"ip -6 -j address show dev {link}"))
        routes = json.loads(sh(f"ip -6 -j route show default dev {link}"))
        address = [one["valid_life_time"] for one in shown["addr_info"] if one["local"] == slaac]
        return max(address, default=0), max((one["expires"] for one in routes), default=0)

    def is_renewed(link: str, lifetime_s: int) -> bool:
        host.advertise(lifetime_s)
        return all(lifetime_s - 50 < left_s <= lifetime_s for left_s in lifetimes_s(link))

    sh(f"sysctl -q net.ipv6.conf.eth0.accept_dad=0; {PLAIN}")
    if processed_by == "kernel":
        await eventually(lambda: is_renewed("eth0", 100), within_s=10)
    else:
        sh(f"""sysctl -q net.ipv6.conf.eth0.accept_ra=0; ip route add fd09::/64 dev eth0 proto ra expires 100
            ip address add {slaac}/64 dev eth0 valid_lft 100 preferred_lft 100 noprefixroute
            ip route add default via fe80::1 dev eth0 proto ra expires 100""")
    await (await host.agent(ext="eth0")).place_own(lambda: None)
    assert all(lifetimes_s("br-ext")), "there is no gap until the next advertisement"
    await eventually(lambda: is_renewed("br-ext", 900), within_s=10)
    sh(f"sh {rollback.moves_dir(host.layout)}/eth0/rollback.sh")
    assert all(lifetimes_s("eth0"))
    if processed_by == "kernel":
        await eventually(lambda: is_renewed("eth0", 1800), within_s=10)


@pytest.mark.long
async def test_an_uplink_with_only_a_slaac_address_is_moved_if_a_connection_uses_that(host: OneNic) -> None:
    sh(f"{PLAIN}; ip address add fd09::2/64 dev eth1 valid_lft 100 preferred_lft 100 nodad")
    assert (await host.agent(ext="eth1")).ports == ["eth1"]
    with socket.create_server(("fd09::2", 22), family=socket.AF_INET6), socket.create_connection(("fd09::2", 22)):
        assert "br-ext" in (await host.agent(ext="eth1")).bridges


@pytest.mark.long
async def test_a_route_that_the_bridge_rejects_stays_on_the_interface(host: OneNic) -> None:
    sh(f"""{PLAIN}; ip route add 10.5.0.1 dev eth0; ip route add 10.6.0.0/16 via 10.5.0.1; ip route del 10.5.0.1""")
    before = ip_state()
    async with running(await host.agent()):
        (given_up,) = all_abandoned_moves(host.layout)
    assert "10.6.0.0/16" in given_up.reason
    assert ip_state() == before


@pytest.mark.long
async def test_an_uplink_with_other_addresses_keeps_them_and_gets_them_back(host: OneNic) -> None:
    sh(f"{ONLINK}; ip address add 10.0.1.2/24 dev eth1")
    before = ip_state()
    async with running(await host.agent("10.0.1.2", ext="eth0")):
        assert (on("br-ext"), on("br-phy")) == ([ADDRESS], ["10.0.1.2"])
        assert answers(GATEWAY)
    async with running(await host.agent("10.0.1.2")):
        assert sorted(line.replace("br-phy", "eth1") for line in ip_state()) == before
        assert (on("eth0"), host.vsctl("list-ports br-ext")) == ([ADDRESS], "")
        assert answers(GATEWAY)


@pytest.mark.long
async def test_boot_waits_for_the_network_manager_from_when_the_cluster_address_exists(host: OneNic, monkeypatch):
    monkeypatch.setattr(host_addresses, "COMPLETE_S", 3.0)
    monkeypatch.setattr(unit, "is_network_starting", lambda: asyncio.sleep(0, True))
    sh(PLAIN)
    agent, asked = await host.agent(ext="eth0"), asyncio.Event()
    sh(f"ip address del {ADDRESS}/24 dev eth0; ip address add fd09::2/64 dev eth0 nodad")
    placing = asyncio.create_task(agent.place_own(asked.set))
    await asyncio.wait_for(asked.wait(), 10)
    sh(PLAIN)
    await asyncio.to_thread(stays_true, lambda: on("eth0") == [ADDRESS], for_s=1.5)
    await asyncio.wait_for(placing, 10)
    assert on("br-ext") == [ADDRESS]


@pytest.mark.long
async def test_boot_waits_for_the_previous_routes_of_the_interface(host: OneNic) -> None:
    sh(PLAIN)
    before = ip_state()
    async with running(await host.agent(ext="eth0")):
        pass
    sh(f"sh {rollback.moves_dir(host.layout)}/eth0/rollback.sh; ip address flush dev eth0 scope global")
    shutil.rmtree(rollback.moves_dir(host.layout))
    asked = asyncio.Event()
    placing = asyncio.create_task((await host.agent(ext="eth0")).place_own(asked.set))
    for step in PLAIN.split(";"):
        for _ in range(2):
            asked.clear()
            await asyncio.wait_for(asked.wait(), 10)
        assert host.vsctl("list-ports br-ext") == ""
        sh(step)
    await asyncio.wait_for(placing, 10)
    assert ip_state("br-ext") == before


@pytest.mark.long
async def test_new_address_replaces_the_old_one(host: OneNic) -> None:
    remembered = host.layout.state_dir / "underlay.json"
    sh(f"ip address add {ADDRESS}/24 dev eth0")
    async with running(await host.agent()):
        assert (on("eth0"), on("br-phy"), was_moved(ADDRESS, remembered)) == ([], [ADDRESS], True)
    sh(f"ip address add {ADDRESS}/24 dev eth0")
    assert await find_interface(ADDRESS, remembered) == "eth0", "the network manager added it back"
    sh("ip -4 address flush dev eth0; ip address add 169.254.7.7/16 dev eth0")
    assert was_moved(ADDRESS, remembered)
    sh("ip -4 address flush dev eth0; ip address add 10.0.0.3/24 dev eth0")
    assert not was_moved(ADDRESS, remembered)
    async with running(await host.agent("10.0.0.3")):
        assert (on("eth0"), on("br-phy"), was_moved("10.0.0.3", remembered)) == ([], ["10.0.0.3"], True)
    assert json.loads(remembered.read_text())["addresses"] == ["10.0.0.3/24"]


async def test_unmovable_configuration_is_refused_before_any_change(host: OneNic) -> None:
    sh(f"""{PLAIN}; ip route add 10.6.0.0/16 encap ip id 1 dst 10.0.0.9 dev eth0
        ip link add vx0 up type vxlan id 4 dev eth0 dstport 4789
        nft 'table inet guard {{ chain input {{ iifname "eth0" tcp dport 22 accept; }}; }}'""")
    before, link = ip_state(), link_state()
    declared = Host(name="h1", address="", roles=frozenset(), uplinks={"ext": "eth0"})
    problems = await asyncio.to_thread(move_problems, "eth0", declared, "netdev")
    assert [word in each.message for word, each in zip(("vx0", "encap", "dport 22"), problems, strict=True)] == [
        True
    ] * 3
    async with running(await host.agent(ext="eth0")) as addresses:
        assert states(addresses) == [State.BAD]
    assert (ip_state(), link_state()) == (before, link)
