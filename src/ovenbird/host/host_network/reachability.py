"""Checks whether a host still reaches its peers through a link after its addresses moved there. Read-only."""

import asyncio
import json
from collections.abc import Iterable, Sequence

from ovenbird.model.errors import OvenbirdError
from ovenbird.process.command import run

PING_TIMEOUT_S = 0.5
MAX_PEERS = 8
"""The maximum number of peers of each kind to probe. One reply is enough."""
BY_PING, BY_NEIGHBOUR = "ping", "ARP or neighbour discovery"

Responders = dict[str, list[str]]
"""IP version and probe method -> addresses that responded.

After the move, one address of each entry must respond again.
"""


async def find_responders(link: str, gateways: Sequence[str], hosts: Sequence[str]) -> Responders:
    """Return the peers that respond through a link: its gateways and cluster hosts or, failing that, any neighbors.

    The gateways of hosting providers often ignore ping, but every gateway answers ARP.
    """
    targets = list(dict.fromkeys([*gateways[:MAX_PEERS], *hosts[:MAX_PEERS]]))
    pinged = await _ping_all(link, targets)
    reachable = await _reachable(link)
    resolved = [one for one in reachable if one in targets]
    if not (pinged or resolved):
        resolved = reachable[:MAX_PEERS]  # for example, the operator's own machine
    found = {}
    for version in (4, 6):
        for how, answered in ((BY_PING, pinged), (BY_NEIGHBOUR, resolved)):
            if addresses := [one for one in answered if (":" in one) == (version == 6)]:
                found[f"IPv{version} {how}"] = addresses
                break
    return found


async def unresponsive(link: str, responders: Responders) -> Responders:
    """Return the entries in which no address responds through a link."""
    pinged = await _ping_all(link, (one for addresses in responders.values() for one in addresses))
    resolved = await _reachable(link)
    return {
        how: addresses
        for how, addresses in responders.items()
        if set(addresses).isdisjoint(pinged if how.endswith(BY_PING) else (*pinged, *resolved))
    }


async def _ping_all(link: str, addresses: Iterable[str]) -> list[str]:
    async def answers(address: str) -> bool:
        try:  # bind to the link: a reply through another link proves nothing
            await run(
                "ping", "-nq", "-c", "1", "-W", str(PING_TIMEOUT_S), "-I", link, address, timeout_s=PING_TIMEOUT_S + 3
            )
        except OvenbirdError:
            return False
        return True

    targets = tuple(addresses)
    return [one for one, yes in zip(targets, await asyncio.gather(*map(answers, targets)), strict=True) if yes]


async def _reachable(link: str) -> list[str]:
    """Return the neighbors that responded recently. A packet to a stale one starts `delay`, then a probe."""
    shown = await run("ip", "-json", "neighbour", "show", "dev", link, "nud", "reachable", "nud", "delay")
    return [one["dst"] for one in json.loads(shown)]
