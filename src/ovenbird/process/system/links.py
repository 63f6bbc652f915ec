"""Reads the kernel's links and IP configuration. Changes nothing."""

from __future__ import annotations

import asyncio
import json
from contextlib import suppress
from pathlib import Path
from typing import Any

from ovenbird.model.errors import Down, Problem
from ovenbird.plan.chassis.links import KernelState, addresses_of, config_of, configured_addresses, move_obstacles
from ovenbird.process.command import CommandFailed, run
from ovenbird.process.system.dhcp_lease import lease_problems

SYSCTL = Path("/proc/sys/net")
_NOT_COPIED = {"addr_gen_mode", "stable_secret", "mc_forwarding", "base_reachable_time", "retrans_time", "unres_qlen"}
"""Settings that are read-only, deprecated aliases, or apply only to addresses that are copied anyway."""
_QUERIES = ("route show table all", "rule show", "neighbour show nud permanent", "neighbour show proxy")
_TRIES = 5


async def read_links() -> dict[str, dict[str, Any]]:
    """Return the links by name, with their addresses."""
    return {link["ifname"]: link for link in json.loads(await run("ip", "-json", "-details", "address", "show"))}


async def read_state() -> KernelState:
    """Return the IP configuration. It is reread if addresses change meanwhile, so that the routes match them."""
    links = await read_links()
    for _ in range(_TRIES):
        answers = await asyncio.gather(*(_query(family, query) for query in _QUERIES for family in (4, 6)))
        routes, rules, permanent, proxies = ({4: answers[i], 6: answers[i + 1]} for i in range(0, len(answers), 2))
        nexthops = {}
        with suppress(CommandFailed):  # Linux before 5.3
            if await _query(0, "nexthop show"):
                nexthops = {family: await _query(family, "nexthop show") for family in (4, 6)}
                nexthops[0] = await _query(0, "nexthop show groups")
        before, links = links, await read_links()
        if _addresses(before) == _addresses(links):
            break
    neighbours = {family: permanent[family] + proxies[family] for family in (4, 6)}
    return KernelState(links=links, routes=routes, rules=rules, neighbours=neighbours, nexthops=nexthops)


def _addresses(links: dict[str, dict[str, Any]]) -> set[tuple[str, str]]:
    return {(name, one["local"]) for name, link in links.items() for one in link.get("addr_info", ())}


async def _query(family: int, query: str) -> str:
    if family == 6 and not (SYSCTL / "ipv6").exists():
        return ""
    return await run("ip", "-oneline", "-details", *([f"-{family}"] if family else []), *query.split())


async def has_addresses(state: KernelState, link: str) -> bool:
    """Return whether a link's addresses are in use: they were configured, or a TCP connection uses one."""
    config = config_of(state, link)
    if configured_addresses(config):
        return True
    sources = [f"src [{one.partition('/')[0]}]" for one in addresses_of(config)]
    return bool(sources and await run("ss", "--no-header", "--tcp", "--numeric", " or ".join(sources)))


def read_sysctls(link: str) -> dict[str, str]:
    """Return a link's settings by path below `SYSCTL`, with `{}` in place of the link's name."""
    found = {}
    for folder in ("ipv4/conf", "ipv4/neigh", "ipv6/conf", "ipv6/neigh"):
        for file in sorted((SYSCTL / folder / link).glob("*")):
            with suppress(OSError):
                if file.name not in _NOT_COPIED:
                    found[f"{folder}/{{}}/{file.name}"] = file.read_text(encoding="ascii").strip()
    return found


async def find_obstacles(state: KernelState, interface: str, bridge: str, *, in_userspace: bool) -> list[Problem]:
    """Return the problems that prevent moving an interface's configuration to a bridge."""
    ruleset = ""
    with suppress(Down):  # nft is not installed yet
        ruleset = await run("nft", "--stateless", "--terse", "list", "ruleset")
    obstacles = move_obstacles(state, ruleset, interface, bridge, in_userspace=in_userspace)
    return [*obstacles, *await lease_problems(interface)]
