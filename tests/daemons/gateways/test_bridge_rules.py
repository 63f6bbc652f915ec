"""The rules of a provider bridge last as long as the decision that wants them, and expire without the agent."""

import asyncio
import signal
import time
from dataclasses import replace
from types import SimpleNamespace

import pytest
from tests.daemons.chassis.adoption_support import switch  # noqa: F401
from tests.waiting import eventually

from ovenbird.host.chassis.forwarding import Forwarding
from ovenbird.host.gateways.announcing.bridge_rules import SUPPRESS_S, BridgeRules
from ovenbird.model.cluster import Host, Role
from ovenbird.plan.gateway_host.announcing.schedule import Announcement
from ovenbird.plan.gateway_host.forwarding.decision import Decision, Rules

pytestmark = pytest.mark.daemons

GATEWAY = Host(name="g1", address="10.0.0.1", roles=frozenset({Role.GATEWAY}))
MOVED = Announcement(localnet="public", physnet="ext", vlan=0, mac="0a:00:00:00:00:01", address="172.16.0.100")
MANY = [replace(MOVED, mac=f"0a:00:00:00:{at // 256:02x}:{at % 256:02x}") for at in range(500)]


def chassis_that_suppresses(*addresses):
    forwarding, settled = Forwarding(), asyncio.Event()
    forwarding.decision = Decision(rules=Rules(suppressed=frozenset(addresses)))
    settled.set()
    return SimpleNamespace(
        forwarding=forwarding,
        settled=settled,
        bonds=SimpleNamespace(members=lambda _physnet: ["eth1"]),
        ports=SimpleNamespace(
            number=lambda _name: 1, patch_number=lambda _localnet: 2, mac=lambda _name: "02:00:00:00:00:01"
        ),
    )


async def test_arp_stays_suppressed_while_ovn_controller_keeps_the_flows_of_a_moved_router(switch):  # noqa: F811
    bridge = GATEWAY.bridge(MOVED.physnet)
    switch.configure([("add-br", bridge)])

    def drops_arp():
        return f"arp,in_port=2,dl_src={MOVED.mac} actions=drop" in switch.flows(bridge)

    agent = asyncio.create_task(BridgeRules(GATEWAY, chassis_that_suppresses(MOVED), switch.layout).run())
    try:
        await eventually(drops_arp, within_s=5)
        until_s = time.monotonic() + SUPPRESS_S + 2  # Open vSwitch removes an expired flow within a second
        await eventually(lambda: not drops_arp() or time.monotonic() > until_s, within_s=10, every_s=0.2)
        assert drops_arp()
    finally:
        agent.cancel()
    await eventually(lambda: not drops_arp(), within_s=SUPPRESS_S, every_s=0.2)


@pytest.mark.parametrize("protocols", ["[]", "OpenFlow10,OpenFlow13"])
async def test_rules_of_many_routers_take_effect_together(switch, protocols, caplog):  # noqa: F811
    bridge = GATEWAY.bridge(MOVED.physnet)
    switch.configure([("add-br", bridge), ("set", "Bridge", bridge, f"protocols={protocols}")])
    applying = asyncio.create_task(BridgeRules(GATEWAY, chassis_that_suppresses(*MANY), switch.layout).apply())
    counts = set()
    while not applying.done():
        counts.add((await asyncio.to_thread(switch.flows, bridge)).count("dl_src=0a"))
    assert not [record.error for record in caplog.records if hasattr(record, "error")]
    assert counts | {switch.flows(bridge).count("dl_src=0a")} | {0} == {0, 1000}


async def test_rules_of_many_routers_are_installed_on_a_slow_switch(switch):  # noqa: F811
    bridge = GATEWAY.bridge(MOVED.physnet)
    switch.configure([("add-br", bridge)])
    switch.vswitchd.send_signal(signal.SIGSTOP)
    resuming = asyncio.get_running_loop().call_later(0.8, switch.vswitchd.send_signal, signal.SIGCONT)
    try:
        await BridgeRules(GATEWAY, chassis_that_suppresses(*MANY), switch.layout).apply()
    finally:
        resuming.cancel()
        switch.vswitchd.send_signal(signal.SIGCONT)
    assert switch.flows(bridge).count("dl_src=0a") == 1000
