"""Whether a host still reaches others through a link once its addresses have moved there. Changes nothing."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterable, Sequence

from ovenbird.model.errors import OvenbirdError
from ovenbird.process.command import run

PING_TIMEOUT_S = 0.5
MAX_PEERS = 8
"""Of each kind of witness, so many are asked: one answer is enough."""
BY_PING, BY_NEIGHBOUR = "ping", "ARP or neighbour discovery"

Responders = dict[str, list[str]]
"""How they answered, per IP version -> addresses. Of each entry, one must answer the same way after the move."""


async def find_responders(link: str, gateways: Sequence[str], hosts: Sequence[str]) -> Responders:
    """Return who answers through a link now: its gateways and the cluster's hosts or, failing that, its neighbours.

    Many gateways of rented servers ignore ping, but every gateway answers ARP.
    """
    asked = list(dict.fromkeys([*gateways[:MAX_PEERS], *hosts[:MAX_PEERS]]))
    pinged = await _ping_all(link, asked)
    reachable = await _reachable(link)
    resolved = [one for one in reachable if one in asked]
    if not (pinged or resolved):
        resolved = reachable[:MAX_PEERS]  # such as the operator's own machine
    found = {}
    for version in (4, 6):
        for how, answered in ((BY_PING, pinged), (BY_NEIGHBOUR, resolved)):
            if addresses := [one for one in answered if (":" in one) == (version == 6)]:
                found[f"IPv{version} {how}"] = addresses
                break
    return found


async def unresponsive(link: str, witnesses: Responders) -> Responders:
    """Return the entries of which nobody answers through a link."""
    pinged = await _ping_all(link, (one for addresses in witnesses.values() for one in addresses))
    resolved = await _reachable(link)
    return {
        how: addresses
        for how, addresses in witnesses.items()
        if set(addresses).isdisjoint(pinged if how.endswith(BY_PING) else (*pinged, *resolved))
    }


async def _ping_all(link: str, addresses: Iterable[str]) -> list[str]:
    async def answers(address: str) -> bool:
        try:  # bound to the link: an answer through another one proves nothing
            await run(
                "ping", "-nq", "-c", "1", "-W", str(PING_TIMEOUT_S), "-I", link, address, timeout_s=PING_TIMEOUT_S + 3
            )
        except OvenbirdError:
            return False
        return True

    asked = tuple(addresses)
    return [one for one, yes in zip(asked, await asyncio.gather(*map(answers, asked)), strict=True) if yes]


async def _reachable(link: str) -> list[str]:
    """Return the neighbours that have answered lately; a packet to a stale one starts `delay`, then a probe."""
    shown = await run("ip", "-json", "neighbour", "show", "dev", link, "nud", "reachable", "nud", "delay")
    return [one["dst"] for one in json.loads(shown)]
