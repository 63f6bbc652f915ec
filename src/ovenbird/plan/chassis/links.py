"""The IP configuration of one link, whether it can move to a bridge, and the ip(8) commands that move it.

Routes, nexthop objects, rules and neighbors are kept in ip(8)'s text format, which it can also read. That preserves
every attribute, even ones unknown to this module; the JSON output omits some (`mtu lock`).
"""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from ipaddress import IPv4Address, IPv4Network, ip_address, ip_network
from typing import Any

from ovenbird.model.errors import Problem

ADDRESS, LINK_LOCAL, NEXTHOP, ROUTE, RULE, NEIGHBOUR = "address", "link-local", "nexthop", "route", "rule", "neighbour"
LINK = "%LINK%"
"""A placeholder for the link's name."""
RA_METRIC = 1024
"""The metric of routes that the kernel learns from router advertisements."""
_FOREVER = 0xFFFFFFFF
_ADDRESS_FLAGS = ("noprefixroute", "home", "mngtmpaddr", "autojoin", "nodad")
_STATUS = re.compile(
    r" (linkdown|dead|pervasive|notify|unresolved|(rt_)?(offload(_failed)?|trap)|\[\w+\]|error -?\d+)(?= |$)"
)
_EXPIRES = re.compile(r" expires (-?\d+)sec")
_PREFIX_ROUTE = re.compile(rf"unicast (\S+) dev {LINK} table \w+ proto kernel( (scope|src|metric|pref) \S+)*")

Command = tuple[str, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class Item:
    """One address, route, nexthop object, rule or neighbor."""

    kind: str
    family: int
    slot: str
    """Its identity: a newer item replaces those with the same slot."""
    words: str
    """Its arguments for ip(8)."""
    lifetime: str = field(default="", compare=False)
    """Additional arguments if it expires."""
    is_first: bool = field(default=True, compare=False)
    """Among IPv4 routes with the same slot, the kernel uses the first."""

    @property
    def key(self) -> tuple[str, int, str]:
        """The slot, unique across kinds."""
        return self.kind, self.family, self.slot

    def value(self, keyword: str) -> str:
        """Return the word after a keyword; "" if there is none."""
        return _after(self.words, keyword)


Config = tuple[Item, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class KernelState:
    """The output of ip(8), as read by `process.system.links`. The texts are keyed by address family."""

    links: Mapping[str, Mapping[str, Any]]
    routes: Mapping[int, str]
    rules: Mapping[int, str]
    neighbours: Mapping[int, str]
    nexthops: Mapping[int, str]
    """Groups have the family 0."""


def config_of(state: KernelState, link: str) -> Config:
    """Return everything that refers to a link, except what the kernel derives from its addresses."""
    if link not in state.links:
        return ()
    nexthops = tuple(_nexthops(state, link))
    ids = {item.slot for item in nexthops}
    routes = [item for family, text in state.routes.items() for item in _routes(text, family, link, ids)]
    prefix_routes = {item: ip_network(match[1]) for item in routes if (match := _PREFIX_ROUTE.fullmatch(item.words))}
    addresses = _addresses_in_order(state.links[link])
    # A link that is down has no routes, so a missing prefix route then does not mean that it was deleted.
    is_down = "UP" not in state.links[link]["flags"]
    routed = set(prefix_routes.values())
    derived = {_network(shown) for shown in addresses if not shown.get("noprefixroute")}
    derived.add(ip_network("fe80::/64"))  # NetworkManager adds this route itself. It stays, as every link has its own.
    return (
        *(_address(shown, link, has_route=is_down or _network(shown) in routed) for shown in addresses),
        *nexthops,
        *(item for item in routes if prefix_routes.get(item) not in derived),
        *_lines(RULE, state.rules, link),
        *_lines(NEIGHBOUR, state.neighbours, link),
    )


def _addresses_in_order(link: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    """Return the usable addresses, oldest first. The kernel lists the newest IPv6 one first, and prefers it."""
    usable = [shown for shown in link.get("addr_info", ()) if not shown.get("dadfailed")]
    ipv4 = [shown for shown in usable if shown["family"] == "inet"]
    ipv6 = [shown for shown in usable if shown["family"] != "inet"]
    return ipv4 + ipv6[::-1]


def _after(words: str, keyword: str) -> str:
    match = re.search(rf"(?:^| ){keyword} (\S+)", words)
    return match[1] if match else ""


def _generic(line: str, link: str) -> str:
    """Return a line of ip(8) without status flags, and with `LINK` for the link's name."""
    plain = _STATUS.sub("", " ".join(line.replace("\\", " ").split()))
    return re.sub(rf"\b(dev|iif|oif) {re.escape(link)}(?= |$)", rf"\1 {LINK}", plain)


def _network(shown: Mapping[str, Any]) -> object:
    return ip_network(f"{shown.get('address', shown['local'])}/{shown['prefixlen']}", strict=False)


def _address(shown: Mapping[str, Any], link: str, *, has_route: bool) -> Item:
    family = 4 if shown["family"] == "inet" else 6
    local, length = shown["local"], shown["prefixlen"]
    words = [f"{local} peer {shown['address']}/{length}" if "address" in shown else f"{local}/{length}", f"dev {LINK}"]
    words += [f"{key} {shown[key]}" for key in ("broadcast", "scope", "metric") if key in shown]
    if (label := shown.get("label", link)) != link:
        words.append(f"label {LINK}{label.removeprefix(link)}" if label.startswith(link) else f"label {label}")
    flags = {flag for flag in _ADDRESS_FLAGS if shown.get(flag)}
    if not has_route and (family == 6 or length < 32 or "address" in shown):
        flags.add("noprefixroute")  # the prefix route was deleted or changed
    valid = shown["valid_life_time"]
    # A temporary address is kept only for its open connections.
    preferred = 0 if shown.get("temporary") else shown["preferred_life_time"]
    lifetime = f"valid_lft {valid} preferred_lft {preferred}".replace(str(_FOREVER), "forever")
    return Item(
        kind=LINK_LOCAL if family == 6 and shown["scope"] == "link" else ADDRESS,
        family=family,
        slot=f"{local}/{length}",
        words=" ".join([*words, *sorted(flags)]),
        lifetime="" if valid == preferred == _FOREVER else lifetime,
    )


def _nexthops(state: KernelState, link: str) -> Iterator[Item]:
    """Yield the nexthop objects on a link, then the groups that contain one of them."""
    ids: set[str] = set()
    for family, text in sorted(state.nexthops.items(), reverse=True):
        for line in text.splitlines():
            words = re.sub(r" (scope|unbalanced_time) \S+", "", _generic(line, link))
            if LINK in words or ids & {member.partition(",")[0] for member in _after(words, "group").split("/")}:
                ids.add(_after(words, "id"))
                yield Item(kind=NEXTHOP, family=family, slot=_after(words, "id"), words=words)


def route_slot(words: str, family: int) -> str:
    """Return the identity of a route, given its type, destination and attributes."""
    return " ".join(
        [f"IPv{family}", words.split()[1], *(_after(words, key) for key in ("from", "tos", "table", "metric"))]
    )


def _routes(text: str, family: int, link: str, nexthop_ids: Collection[str]) -> Iterator[Item]:
    seen = set()
    # Despite -oneline, ip(8) prints the details of a route's nexthop object on a line of their own.
    for line in text.replace("\n\tnh_info ", " nh_info ").splitlines():
        words = _generic(line, link).replace(" rto_min lock ", " rto_min ")  # always locked, and ip(8) rejects the word
        expires = _EXPIRES.search(words)
        head, *hops = _EXPIRES.sub("", words).partition(" nh_info ")[0].split(" nexthop ")
        slot = route_slot(head, family)
        is_first = slot not in seen
        seen.add(slot)
        if nexthop_id := _after(head, "nhid"):  # the next hops belong to the nexthop object
            bare = re.sub(r" (via (inet6? )?\S+|dev \S+|onlink)", "", head)
            variants = [bare] if nexthop_id in nexthop_ids else []
        elif " table local proto kernel" in head:
            variants = []
        else:  # the kernel stores each next hop of an IPv6 route as a separate route
            parts = [[hop] for hop in hops] if family == 6 and hops else [hops]
            variants = [whole for part in parts if LINK in (whole := " nexthop ".join([head, *part]))]
        lifetime = f"expires {max(1, int(expires[1]))}" if expires else ""
        for variant in variants:
            yield Item(kind=ROUTE, family=family, slot=slot, words=variant, lifetime=lifetime, is_first=is_first)


def _lines(kind: str, texts: Mapping[int, str], link: str) -> Iterator[Item]:
    for family, text in texts.items():
        for line in text.splitlines():
            if LINK not in (words := _generic(line, link)):
                continue
            if kind == RULE:
                words = slot = re.sub(r"^(\d+):", r"priority \1", words)
            else:
                slot = words.split()[0]
                words = re.sub(r"^(.*) proxy", r"proxy \1", words).replace("PERMANENT", "nud permanent")
            yield Item(kind=kind, family=family, slot=slot, words=words)


def addresses_of(config: Config) -> tuple[str, ...]:
    """Return the addresses with their prefix lengths, without link-local ones."""
    return tuple(item.slot for item in config if item.kind == ADDRESS and item.value("scope") != "link")


def configured_addresses(config: Config) -> tuple[str, ...]:
    """Return the addresses, except those from router advertisements, which any link gets when it is up."""
    return addresses_of(tuple(item for item in config if not (item.lifetime and item.slot.endswith("/64"))))


def has_address(config: Config, address: str) -> bool:
    """Return whether the configuration has this address."""
    return any(prefix.partition("/")[0] == address for prefix in addresses_of(config))


def without_address(config: Config, address: str) -> Config:
    """Return the configuration without this address."""
    return tuple(item for item in config if item.kind != ADDRESS or item.slot.partition("/")[0] != address)


def uses_ra(config: Config) -> bool:
    """Return whether any item comes from an IPv6 router advertisement."""
    return any(item.value("proto") == "ra" for item in config)


def gateways_of(config: Config) -> tuple[str, ...]:
    """Return the next hops that are reached through the link."""
    gateways = []
    for item in config:
        gateways += re.findall(rf"via (?:inet6? )?(\S+) dev {LINK}", item.words)
    return tuple(dict.fromkeys(gateways))


def movable(config: Config) -> Config:
    """Return the items that must leave a link when it becomes a port. Link-local addresses are copied and stay."""
    return tuple(item for item in config if item.kind != LINK_LOCAL)


def merged(older: Config, newer: Config) -> Config:
    """Merge two configurations.

    Newer items replace older ones in place, because a subnet's first address is primary.
    """
    slots: dict[object, list[Item]] = {item.key: [] for item in (*older, *newer)}
    for item in (*missing(older, newer), *newer):
        slots[item.key].append(item)
    return tuple(item for items in slots.values() for item in items)


def missing(wanted: Config, present: Config) -> Config:
    """Return the wanted items whose slot is empty."""
    keys = {item.key for item in present}
    return tuple(item for item in wanted if item.key not in keys)


def is_slaac(item: Item, mac: str) -> bool:
    """Return whether the item is a SLAAC address derived from this MAC address (EUI-64)."""
    if item.kind != ADDRESS or item.family != 6 or not item.lifetime:
        return False
    octets = bytes.fromhex(mac.replace(":", ""))
    identifier = bytes([octets[0] ^ 2]) + octets[1:3] + b"\xff\xfe" + octets[3:]
    return ip_address(item.slot.partition("/")[0]).packed[8:] == identifier


def on_bridge(config: Config, mac: str) -> Config:
    """Adapt a configuration for a bridge with this MAC address.

    Leased addresses lose their lifetime: the network manager does not renew them there, and the host would drop off the
    network when they expire. The kernel renews SLAAC addresses, and deprecated ones are meant to expire.
    """

    def is_lease(item: Item) -> bool:
        return item.kind == ADDRESS and not is_slaac(item, mac) and not item.lifetime.endswith(" 0")

    return behind_ra(tuple(replace(item, lifetime="") if is_lease(item) else item for item in config))


def behind_ra(config: Config) -> Config:
    """Adapt a configuration for a link on which the kernel accepts router advertisements.

    A copied route from an advertisement is used until the next one arrives. It needs a different metric, because the
    kernel discards an advertised route that duplicates one that it did not create itself.
    """

    def behind(item: Item) -> Item:
        if item.kind != ROUTE or item.value("proto") != "ra" or item.value("metric") != str(RA_METRIC):
            return item
        words = item.words.replace(f" metric {RA_METRIC}", f" metric {RA_METRIC + 1}")
        return replace(item, words=words, slot=f"{item.slot.removesuffix(str(RA_METRIC))}{RA_METRIC + 1}")

    return tuple(map(behind, config))


def _order(item: Item) -> int:
    """Sort an address before the routes that use it as source, and the route to a gateway before routes via it."""
    if item.kind == ROUTE:
        return 3 if item.value("via") or item.value("nhid") else 1
    return {ADDRESS: 0, LINK_LOCAL: 0, NEXTHOP: 2}.get(item.kind, 4)


def _ip(item: Item, verb: str, link: str, *more: str) -> Command:
    head, separator, hops = item.words.partition(" nexthop ")  # ip(8) reads next hops last
    words = " ".join([head, *more, separator, hops]).split()
    words = [link + word.removeprefix(LINK) if word.startswith(LINK) else word for word in words]
    # The kernel rejects a label that is longer than an interface name may be.
    words = [word[:15] if before == "label" else word for before, word in zip(["", *words], words, strict=False)]
    family = (f"-{item.family}",) if item.family else ()
    return ("ip", *family, ADDRESS if item.kind == LINK_LOCAL else item.kind, verb, *words)


def additions(config: Iterable[Item], link: str) -> Iterator[Command]:
    """Yield the idempotent commands that add these items to a link."""
    for item in sorted(config, key=_order):
        if item.kind == ROUTE:  # `replace` could hit a route of another link
            yield _ip(item, "prepend" if item.family == 4 and item.is_first else "append", link, item.lifetime)
            continue
        if item.kind in (ADDRESS, LINK_LOCAL) and item.family == 6:
            # The address is known to be unique, and unusable during duplicate address detection.
            yield _ip(item, "replace", link, item.lifetime, "nodad")
        yield _ip(item, "add" if item.kind == RULE else "replace", link, item.lifetime)


def removals(config: Sequence[Item], link: str) -> Iterator[Command]:
    """Yield the commands that remove these items from a link after another link has received them.

    Nexthop objects and their routes exist only once, so they have already moved.
    """
    for item in sorted(reversed(movable(tuple(config))), key=_order, reverse=True):
        if item.kind != NEXTHOP and LINK in item.words:
            yield _ip(item, "delete", link)


def describe(item: Item, link: str) -> str:
    """Describe an item for use in a message."""
    return f"{item.kind} {item.words.replace(LINK, link).removeprefix('unicast ')}"


_SEE = "see `ovenbird docs host-network`"
_SKIPPED = re.compile(r"netdev |inet firewalld |ufw6?-|\w+_ZONES ")
"""Tables that see packets before Open vSwitch does, and the tables and chains that `plan.firewall` evaluates."""


def move_obstacles(
    state: KernelState, ruleset: str, interface: str, bridge: str, *, in_userspace: bool
) -> Iterator[Problem]:
    """Yield what the move would break. `ruleset` is the output of `nft --stateless list ruleset`."""
    link = state.links[interface]
    because = f"the addresses of {interface} cannot move to {bridge}"
    if link["link_type"] != "ether":
        yield Problem(message=f"{because}: it is not an Ethernet interface", hint="choose another interface")
    if (master := link.get("master", "ovs-system")) != "ovs-system":
        yield Problem(message=f"{because}: it belongs to {master}", hint=f"choose another interface; {_SEE}")
    for name, other in state.links.items():
        kind = other.get("linkinfo", {}).get("info_kind", "")
        # The kernel gives tagged frames to a VLAN interface before its own datapath sees them.
        if _depends_on(other, interface) and kind != "veth" and (in_userspace or kind != "vlan"):
            remedy = "load the kernel module openvswitch" if kind == "vlan" else f"remove {name}"
            message = f"{because}: the {kind} interface {name} on top of it would be cut off"
            yield Problem(message=message, hint=f"{remedy}, or choose another interface; {_SEE}")
    for item in config_of(state, interface):
        if item.value("encap"):
            message = f"{because}: {describe(item, interface)} has an encapsulation"
            yield Problem(message=message, hint=f"remove it, or choose another interface; {_SEE}")
    if rules := list(_rules_for_only(ruleset, interface, bridge)):
        message = f"{because}: firewall rules name {interface} and not {bridge}: {'; '.join(rules[:3])}"
        yield Problem(message=message, hint=f"add the same rules for {bridge}, also to the saved firewall; {_SEE}")


def _depends_on(link: Mapping[str, Any], interface: str) -> bool:
    lower = (link.get("link"), link.get("linkinfo", {}).get("info_data", {}).get("link"))
    return "UP" in link["flags"] and interface in lower


def _rules_for_only(ruleset: str, interface: str, bridge: str) -> Iterator[str]:
    """Yield the rules that match the interface, unless their chain does the same for the bridge or for every link."""
    name = rf'"{re.escape(interface)}"'
    tables = re.split(r"^table ", ruleset, flags=re.MULTILINE)
    chains = (chain for table in tables if not _SKIPPED.match(table) for chain in table.split("\tchain "))
    for chain in (chain for chain in chains if not _SKIPPED.match(chain)):
        rules = [re.sub(r' comment ".*"$', "", line.strip()) for line in chain.splitlines()]
        for rule in rules:
            if re.search(rf"\b[io]if(name)? (!= )?({{[^}}]*)?{name}", rule) and f'"{bridge}"' not in rule:
                same = {re.sub(name, f'"{bridge}"', rule), re.sub(rf"[io]if(name)? {name} ", "", rule)}
                if not (same - {rule}).intersection(rules):
                    yield rule


def links_towards(state: KernelState, addresses: Iterable[str]) -> set[str]:
    """Return the links that are directly connected to any of these IPv4 addresses."""
    wanted = [IPv4Address(address) for address in addresses if ":" not in address]
    networks = (
        (name, IPv4Network((shown["local"], shown["prefixlen"]), strict=False))
        for name, link in state.links.items()
        for shown in link.get("addr_info", ())
        if shown["family"] == "inet"
    )
    return {name for name, network in networks if any(address in network for address in wanted)}


def can_be_port(link: Mapping[str, Any]) -> bool:
    """Return whether a link can join a userspace bridge. A tap device is already the internal port of one."""
    return bool(link["link_type"] == "ether" and link.get("linkinfo", {}).get("info_kind") != "tun")
