"""Finds out whether another central host is better connected to the management network.

With a second Corosync link, a host that loses this network keeps its quorum, although no client can reach it.
"""

import asyncio
from contextlib import suppress

from ovenbird.central.active_backup.attributes import PeerAttributes
from ovenbird.central.active_backup.promotion import Promotion
from ovenbird.model.cluster import Cluster, Host
from ovenbird.model.errors import OvenbirdError
from ovenbird.plan.pacemaker.promotion import better_connected
from ovenbird.process.system.addresses import ping
from ovenbird.process.system.links import read_links

NO_CARRIER, NO_ANSWER, CONNECTED = range(3)
POLL_S, PING_S, SETTLE_ROUNDS, REPUBLISH_ROUNDS, MAX_TARGETS = 0.5, 0.2, 2, 20, 8


async def watch_management(cluster: Cluster, host: Host, promotion: Promotion) -> None:
    """Run until cancelled. When a switch fails, all hosts must have noticed before they are compared."""
    others = sorted((each for each in cluster.hosts if each != host), key=lambda each: not each.is_central)
    targets = [*(each.address for each in others[:MAX_TARGETS]), *filter(None, [cluster.witness])]
    peers, answering, before, rounds = PeerAttributes(), set[str](), None, 0
    while True:
        for asked in (sorted(answering)[:1], targets):
            if answering := await asyncio.to_thread(ping, asked, source=host.address, tries=2, wait_s=PING_S):
                break
        reach = CONNECTED if answering else NO_ANSWER if await _has_carrier(host.address) else NO_CARRIER
        offered = reach if promotion.is_started else None  # only a host that can be promoted is compared
        before, rounds, better = offered, rounds + 1 if offered == before else 0, ""
        with suppress(OvenbirdError):  # Pacemaker is not running
            if rounds % REPUBLISH_ROUNDS == 0:
                await peers.publish_reach(offered)
            if reach != CONNECTED and rounds >= SETTLE_ROUNDS:
                better = better_connected(host.name, await peers.reach(), await peers.scores())
        promotion.better_connected = better
        await asyncio.sleep(POLL_S)


async def _has_carrier(address: str) -> bool:
    links = (await read_links()).values()
    return any("LOWER_UP" in link["flags"] for link in links for one in link["addr_info"] if one["local"] == address)
