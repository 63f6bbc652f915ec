"""Replication through ctnetlink, with this kernel's conntrack and real connections in a network namespace.

nftables stands in for OVN's flows: it translates connections in the zone of the "active" gateway, and a failover
switches it to the zone of the "standby". As in OVN, invalid packets are dropped.
"""

import asyncio
import contextlib
import socket
import struct
import subprocess
from dataclasses import replace

import pytest
from tests.replication_pair import ACTIVE, STANDBY, TABLE, Pair, entries, fill, own_namespace, synthetic
from tests.waiting import eventually_sync

from ovenbird.host.conntrack import kernel as kernel_conntrack
from ovenbird.host.conntrack.kernel import SYSCTLS
from ovenbird.plan.conntrack.entries import ICMP, ICMP6, UDP, Ends, Entry, Phase

ADDRESSES = {
    socket.AF_INET: ("127.0.1.1", "127.0.2.1", "127.0.3.1"),
    socket.AF_INET6: ("fd01::1", "fd02::1", "fd03::1"),
}
"""The client, its external address, and the server."""
RULES = """
flush ruleset
table inet t {{
    chain zone {{ type filter hook output priority raw; ct zone set {zone}; }}
    chain check {{
        type filter hook output priority filter
        ct state invalid drop
        ct state new ct mark set 2 ct label set 100
    }}
    chain translate {{
        type nat hook postrouting priority srcnat
        ip saddr 127.0.1.1 snat to 127.0.2.1 fully-random
        ip6 saddr fd01::1 snat to fd02::1 fully-random
    }}
}}
"""


def use_zone(zone):
    subprocess.run(["nft", "-f", "-"], input=RULES.format(zone=zone), text=True, check=True)


def has_local_routes():
    """The kernel adds the local route of an IPv6 address from a work queue, even with `nodad`."""
    routes = subprocess.check_output(["ip", "-6", "route", "show", "table", "local"], text=True)
    return all(f"local {each} " in routes for each in ADDRESSES[socket.AF_INET6])


@pytest.fixture(autouse=True)
def namespace():
    with own_namespace():
        added = "".join(f"address add {each} dev lo nodad\n" for each in ADDRESSES[socket.AF_INET6])
        subprocess.run(["ip", "-batch", "-"], input=f"link set lo up\n{added}", text=True, check=True)
        eventually_sync(has_local_routes, within_s=5)
        use_zone(ACTIVE)
        (SYSCTLS / "nf_conntrack_tcp_loose").write_text("0")
        yield


@pytest.fixture
async def pair(namespace):
    made = Pair()
    running = asyncio.create_task(made.peer.run())
    with contextlib.closing(made.follower):
        yield made
    assert not running.done(), running.exception()
    running.cancel()


@pytest.fixture
def connect(namespace):
    """Returns a function that opens TCP connections through the translation, as pairs of client and server."""
    with contextlib.ExitStack() as stack:

        def opened(count, family=socket.AF_INET):
            inside, _, remote = ADDRESSES[family]
            listener, found = stack.enter_context(socket.create_server((remote, 0), family=family)), []
            for _ in range(count):
                client = stack.enter_context(socket.create_connection(listener.getsockname()[:2], 5, (inside, 0)))
                server = stack.enter_context(listener.accept()[0])
                server.settimeout(5)
                found.append((client, server))
            return found

        yield opened


def reset(end):
    end.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    end.close()


@pytest.mark.parametrize("family", ADDRESSES, ids=["ipv4", "ipv6"])
async def test_replicas_carry_data_and_resets_although_the_standby_does_not_track_in_midstream(pair, connect, family):
    before = connect(20, family)
    await pair.await_state(20, 20)
    connections = before + connect(20, family)
    await pair.await_state(40, 40)
    replicas = await entries(STANDBY)
    assert {replace(each, zone=ACTIVE) for each in replicas} == set(await entries(ACTIVE))
    assert {(each.mark, each.labels, each.reply.destination) for each in replicas} == {
        (2, 1 << 100, ADDRESSES[family][1])
    }
    use_zone(STANDBY)
    for at, ends in enumerate(connections):
        sender, receiver = ends[at % 2], ends[1 - at % 2]
        if at % 4 < 2:
            sender.sendall(b"x")
            assert receiver.recv(1) == b"x"
        reset(sender)
        with pytest.raises(ConnectionResetError):
            receiver.recv(1)


async def test_closed_connections_are_removed_and_half_open_ones_wait(pair, connect):
    await pair.round()
    (closed, _), _ = connect(2)
    await pair.await_state(2, 2)
    reset(closed)
    subprocess.run(["nft", "insert rule inet t zone tcp flags == ack drop"], check=True)
    inside, _, remote = ADDRESSES[socket.AF_INET]
    with (
        socket.create_server((remote, 0)) as listener,
        socket.create_connection(listener.getsockname(), 5, (inside, 0)) as client,
    ):
        assert sorted(each.phase.value for each in await entries(ACTIVE)) == ["closing", "established", "opening"]
        await pair.await_state(1, 1)
        assert len(await entries(STANDBY)) == 1
        use_zone(ACTIVE)
        client.sendall(b"x")
        await pair.await_state(2, 2)


async def test_work_follows_the_changes_and_not_the_table(pair, monkeypatch):
    old = await fill(synthetic(3000))
    await pair.await_state(3000, 3000)
    read, entry_of = [], kernel_conntrack.conntrack_netlink.entry_of
    monkeypatch.setattr(
        kernel_conntrack.conntrack_netlink, "entry_of", lambda message: read.append(1) or entry_of(message)
    )
    pair.sent = 0
    await TABLE.delete(old[:5])
    await fill(synthetic(10, protocol=UDP))
    await pair.await_state(3005, 3005)
    assert (pair.sent, len(read)) == (15, 5 + 10 + 10)
    assert len(await entries(STANDBY)) == 3005


async def test_lost_events_are_made_up_for(pair, monkeypatch):
    monkeypatch.setattr(kernel_conntrack, "EVENT_BUFFER_BYTES", 4096)
    old = await fill(synthetic(300))
    await pair.await_state(300, 300)
    await TABLE.delete(old)
    await fill(synthetic(200, first=300))
    await pair.await_state(200, 200)
    assert {each.original.source_port for each in await entries(STANDBY)} == set(range(301, 501))


async def test_full_standby_keeps_room_reports_the_rest_and_still_removes(pair, monkeypatch):
    most = int((SYSCTLS / "nf_conntrack_max").read_text())  # read-only in a namespace
    monkeypatch.setattr(kernel_conntrack, "REPLICA_SHARE", 500.5 / most)
    made = await fill(synthetic(300))
    state = await pair.await_state(300, 200)
    assert "raise net.netfilter.nf_conntrack_max" in state.problem
    assert await TABLE.count() == 500
    await fill(synthetic(400, zone=99))
    installed = {each.original for each in await entries(STANDBY)}
    await TABLE.delete([each for each in made if each.original in installed][:50])
    await pair.await_state(250, 150)
    await TABLE.delete(await entries(99))
    assert not (await pair.await_state(250, 250)).problem


async def test_entries_that_the_kernel_rejects_are_not_counted(pair):
    await fill([*synthetic(2), replace(synthetic(1, first=2)[0], labels=1)])
    await pair.follower.refresh(pair.active.select(["gw"]))
    create = kernel_conntrack.conntrack_netlink.create

    def broken(entry, timeout_s):
        kind, flags, body = create(entry, timeout_s)
        return kind, flags, kernel_conntrack.conntrack_netlink.key_of(entry) if entry.labels else body

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(kernel_conntrack.conntrack_netlink, "create", broken)
        assert "the kernel rejects entries" in (await pair.await_state(3, 2)).problem


async def test_standby_replaces_what_conflicts_repairs_a_flush_and_forgets_a_withdrawn_port(pair):
    wanted = await fill(synthetic(50))
    await fill(synthetic(5, STANDBY, first=100))
    await pair.await_state(50, 50)
    assert len(await entries(STANDBY)) == 50
    (new,) = synthetic(1, first=200)
    await fill([replace(new, zone=STANDBY, original=replace(new.original, source="10.0.0.2")), new])
    await pair.await_state(51, 51)
    assert {replace(each, zone=ACTIVE) for each in await entries(STANDBY)} == {*wanted, new}
    pair.active.has_port = False  # so that it keeps its set, although both zones of this one table are flushed
    await TABLE.delete(await entries(ACTIVE, STANDBY))
    await pair.round()
    assert len(await entries(STANDBY)) == 51
    pair.active.has_port = True
    await pair.round(names=())
    assert not await entries(STANDBY)


async def test_gateway_that_has_become_active_loses_no_entry(pair):
    made = await fill(synthetic(20))
    await pair.await_state(20, 20)
    pair.standby.has_port = True
    await TABLE.delete(made)
    await fill(synthetic(1, first=20))
    await pair.await_state(1, 1)
    assert len(await entries(STANDBY)) == 21


async def test_entry_with_both_sides_translated_is_recreated():
    entry = Entry(
        zone=5,
        protocol=UDP,
        original=Ends("10.0.0.1", "192.0.2.1", 1000, 53),
        reply=Ends("10.0.0.9", "10.0.0.1", 5353, 7),
    )
    assert await entries(5) == [] != await fill([entry]) == await entries(5)


async def test_entries_of_any_protocol_are_read_by_zone_marked_and_deleted():
    for family, protocols in ((socket.AF_INET, (ICMP, 47, 50)), (socket.AF_INET6, (ICMP6, 50))):
        for protocol in protocols:
            with socket.socket(family, socket.SOCK_RAW, protocol) as raw:
                raw.bind((ADDRESSES[family][0], 0))
                head = {ICMP: "0800f7fe0001", ICMP6: "800000000001", 47: "000008000000"}.get(protocol, "000000000001")
                raw.sendto(bytes.fromhex(head) + bytes(30), (ADDRESSES[family][2], 0))
    others = await fill([each for zone in range(20, 40) for each in synthetic(1, zone)])
    found = await entries(ACTIVE)
    assert sorted(each.protocol for each in found) == [ICMP, 47, 50, 50, ICMP6]
    assert {each.phase for each in found} == {Phase.ESTABLISHED}
    await TABLE.toggle_blocked(found)
    assert {(each.is_blocked, each.mark) for each in await entries(ACTIVE)} == {(True, 3)}
    await TABLE.delete(found * 2)
    assert set(await entries(ACTIVE, *range(20, 39))) == set(others[:-1])
    assert set(await entries(ACTIVE, 20, 21)) == set(others[:2])
