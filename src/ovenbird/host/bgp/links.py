"""Makes the host's kernel the routers' next hop on routed physical networks.

The provider bridge's internal port gets the network's `gateway` address as a /32, so that it only answers ARP and
creates no connected route. All traffic from OVN is sent to that port, whichever MAC address the routers have learned,
and is routed by a dedicated table (`ovenbird.plan.bgp.routes`). Workloads must not reach the host's own services
through it.
"""

import json
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from ovenbird.host.bgp.route_table import change_routes, read_routes
from ovenbird.host.openflow.connection import change_flows
from ovenbird.model.cluster import provider_bridge
from ovenbird.model.layout import Layout
from ovenbird.plan.bgp.routes import RULES_FROM, RoutedNetwork, changes, rules
from ovenbird.plan.chassis.switch import routed_mac
from ovenbird.process.command import CommandFailed, run

SETTINGS = Path("/proc/sys/net/ipv4")
NFT_TABLE = "ovenbird-routed"
COOKIE = "0x6f766972"
FLOWS_S = 2.0
_RULES = range(RULES_FROM, RULES_FROM + 100)


async def ensure_addresses(gateways: Mapping[str, Collection[str]]) -> None:
    """Set the bridges up with exactly these addresses, given by physical network. Raises `OvenbirdError`."""
    lines: list[str] = []
    for physnet, wanted in gateways.items():
        bridge = provider_bridge(physnet)
        there = await _json("-4", "addr", "show", "dev", bridge)
        has = {(each["local"], each["prefixlen"]) for link in there for each in link.get("addr_info", ())}
        want = {(address, 32) for address in wanted}
        lines += [f"addr del {address}/{length} dev {bridge}" for address, length in sorted(has - want)]
        lines += [f"addr replace {address}/{length} dev {bridge}" for address, length in sorted(want - has)]
        if any("UP" not in link.get("flags", ()) for link in there):
            lines.append(f"link set {bridge} up")
    if lines:
        await run("ip", "-batch", "-", stdin="\n".join(lines) + "\n")


async def ensure_rules(physnets: Collection[str], networks: Collection[RoutedNetwork]) -> None:
    """Reconcile the policy routing rules in our priority range, leaving correct ones untouched.

    Raises `OvenbirdError`.
    """
    shown = await run("ip", "-4", "rule", "show")
    there = []
    for line in shown.splitlines():
        number, _, rule = line.partition(":")
        if number.isdigit() and int(number) in _RULES:
            there.append((int(number), " ".join(rule.replace("[detached]", "").split()).removeprefix("from all ")))
    # Rules may share a preference, so any that exceed the range use its last number.
    wanted = [(min(number, _RULES[-1]), rule) for number, rule in enumerate(rules(physnets, networks), RULES_FROM)]
    lines = [f"rule add pref {number} {rule}" for number, rule in wanted if (number, rule) not in there]
    lines += [f"rule del pref {number} {rule}" for number, rule in there if (number, rule) not in wanted]
    if lines:
        await run("ip", "-4", "-batch", "-", stdin="\n".join(lines) + "\n")


async def ensure_sysctls(physnets: Collection[str], neighbors: Iterable[str]) -> None:
    """Enable forwarding between the bridges and the interfaces to these BGP neighbors. Raises `OvenbirdError`.

    `rp_filter` is disabled on them because routing is asymmetric. The kernel uses the maximum of `all` and the
    interface's value, so `all` is cleared and its value is copied to the other interfaces.
    """
    interfaces = {interface for address in neighbors for interface in await _interfaces_to(address)}
    bridges = {provider_bridge(physnet) for physnet in physnets}
    strictest = _value("conf/all/rp_filter")
    if strictest > 0:
        for directory in (SETTINGS / "conf").iterdir():
            if directory.name != "all" and _value(f"conf/{directory.name}/rp_filter") < strictest:
                _set(f"conf/{directory.name}/rp_filter", strictest)
        _set("conf/all/rp_filter", 0)
    _set("conf/all/send_redirects", 0)
    for name in interfaces | bridges:
        _set(f"conf/{name}/rp_filter", 0)
        _set(f"conf/{name}/forwarding", 1)
        _set(f"conf/{name}/send_redirects", 0)
    for name in bridges:
        # A router sends ARP requests for addresses in its network that other gateways serve.
        _set(f"conf/{name}/proxy_arp", 1)
        _set(f"neigh/{name}/proxy_delay", 0)
        # A route can precede the flows that answer ARP. The kernel asks more often than by default, for the same 3 s.
        _set(f"neigh/{name}/retrans_time_ms", 200)
        _set(f"neigh/{name}/mcast_solicit", 15)
        _set(f"neigh/{name}/ucast_solicit", 15)


async def ensure_flows(layout: Layout, physnets: Collection[str]) -> None:
    """Send IP traffic from OVN to the bridge's internal port, whatever its destination MAC. Raises `OvenbirdError`."""
    for physnet in physnets:
        lines = (
            f"add cookie={COOKIE},priority=101,ip,in_port=LOCAL,actions=NORMAL",
            f"add cookie={COOKIE},priority=100,ip,actions=mod_dl_dst:{routed_mac(physnet)},LOCAL",
        )
        await change_flows(layout, provider_bridge(physnet), lines, timeout_s=FLOWS_S)


async def clear() -> None:
    """Remove the routes, rules and filter from a host that no longer routes. Raises `OvenbirdError`, `OSError`."""
    await change_routes(changes((), await read_routes()))
    await ensure_rules((), ())
    with suppress(CommandFailed):  # the table never existed
        await run("nft", "delete", "table", "ip", NFT_TABLE)


async def _interfaces_to(address: str) -> list[str]:
    try:
        found = await _json("-4", "route", "get", address)
    except CommandFailed:  # no route yet; the interface may appear later
        return []
    return [str(each["dev"]) for each in found if "dev" in each]


async def _json(*argv: str) -> list[dict[str, Any]]:
    shown = await run("ip", "-json", *argv)
    return list(json.loads(shown)) if shown.strip() else []


def _value(name: str) -> int:
    try:
        return int((SETTINGS / name).read_text(encoding="ascii"))
    except OSError, ValueError:
        return 0


def _set(name: str, value: int) -> None:
    """Write a sysctl if its value differs. It is no error if the interface has just disappeared."""
    if _value(name) != value:
        with suppress(FileNotFoundError):
            (SETTINGS / name).write_text(f"{value}\n", encoding="ascii")
