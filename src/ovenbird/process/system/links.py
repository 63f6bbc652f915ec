"""Reads the kernel's links and IP configuration. Changes nothing."""

import asyncio
import json
import re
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
_SEPARATOR, _SEPARATOR_OUTPUT = "\nlink show dev lo\n", re.compile(r"^1: lo: .*\n", re.MULTILINE)
"""A batch of ip(8) has no command that only prints text."""
_TRIES = 5


async def read_links() -> dict[str, dict[str, Any]]:
    """Return the links by name, with their addresses."""
    return {link["ifname"]: link for link in json.loads(await run("ip", "-json", "-details", "address", "show"))}


async def read_state() -> KernelState:
    """Return the IP configuration. It is reread if addresses change meanwhile, so that the routes match them."""
    links = await read_links()
    for _ in range(_TRIES):
        ipv4, ipv6, nexthops = await asyncio.gather(_query(4, *_QUERIES), _query(6, *_QUERIES), _read_nexthops())
        routes, rules, permanent, proxies = ({4: four, 6: six} for four, six in zip(ipv4, ipv6, strict=True))
        before, links = links, await read_links()
        if _addresses(before) == _addresses(links):
            break
    neighbours = {family: permanent[family] + proxies[family] for family in (4, 6)}
    return KernelState(links=links, routes=routes, rules=rules, neighbours=neighbours, nexthops=nexthops)


def _addresses(links: dict[str, dict[str, Any]]) -> set[tuple[str, str]]:
    return {(name, one["local"]) for name, link in links.items() for one in link.get("addr_info", ())}


async def _read_nexthops() -> dict[int, str]:
    with suppress(CommandFailed):  # Linux before 5.3
        everything, groups = await _query(0, "nexthop show", "nexthop show groups")
        if everything:
            return {family: (await _query(family, "nexthop show"))[0] for family in (4, 6)} | {0: groups}
    return {}


async def _query(family: int, *queries: str) -> list[str]:
    """Return the output of each query. They share a process, because a restarted switch waits for this."""
    if family == 6 and not (SYSCTL / "ipv6").exists():
        return [""] * len(queries)
    options = ("-oneline", "-details", *([f"-{family}"] if family else []))
    return _SEPARATOR_OUTPUT.split(await run("ip", *options, "-batch", "-", stdin=_SEPARATOR.join(queries) + "\n"))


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
