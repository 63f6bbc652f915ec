"""Decides what a firewall would break on a host, and which commands prevent that."""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum
from ipaddress import IPv4Address, IPv4Interface, IPv4Network, IPv6Address
from itertools import islice

from ovenbird.model.cluster import Database
from ovenbird.plan.firewall.frontends import Firewall
from ovenbird.plan.firewall.ports import ESP, SERVICES, Group, Service, port_ranges
from ovenbird.plan.firewall.ruleset import INPUT, OUTPUT, Action, Address, Packet, Ruleset, address_of, addresses

ANYWHERE = IPv4Network("0.0.0.0/0")
_SSH_PORT = 22
_SAMPLES = 4
_EXTERNAL_CLIENTS = (IPv4Address("192.0.2.1"), IPv6Address("2001:db8::1"))


class Severity(Enum):
    """How serious a finding is."""

    WARNING = "warning"
    BLOCKER = "blocker"
    """The cluster would not work; the operator may proceed anyway."""
    LOCKOUT = "lockout"
    """SSH or another running service would become unreachable."""


@dataclass(frozen=True, slots=True)
class FirewallProblem:
    """One problem that the firewall would cause."""

    severity: Severity
    message: str
    commands: tuple[str, ...] = ()
    hint: str = ""
    is_outgoing: bool = False
    bridges: tuple[str, ...] = ()
    """The bridges to which addresses will move, if that causes the problem."""

    def render(self) -> str:
        """Return the problem and its remedy in one line."""
        return f"{self.message} ({'; '.join(self.commands) or self.hint})"


@dataclass(frozen=True, slots=True)
class Move:
    """An interface whose addresses will move to a bridge."""

    interface: str
    bridge: str
    addresses: tuple[Address, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class Attachment:
    """A machine's address on one network, and the services that it uses there."""

    groups: frozenset[Group]
    address: IPv4Interface
    interface: str
    peers: Mapping[Group, tuple[IPv4Address, ...]] = field(default_factory=dict)
    """The other machines that are known so far."""
    services: tuple[Service, ...] = SERVICES
    virtual_ip: IPv4Address | None = None
    moves: tuple[Move, ...] = ()
    listening: frozenset[int] = frozenset()
    """TCP ports of the services that are running now."""

    @property
    def subnet(self) -> IPv4Network:
        """The network in which unknown peers are expected."""
        return self.address.network if self.address.network.prefixlen < 31 else ANYWHERE


def findings(firewall: Firewall, host: Attachment) -> list[FirewallProblem]:
    """Return all problems that the firewall would cause. Their commands must be run in this order."""
    bridges = {move.interface: move.bridge for move in host.moves}
    lost = {
        move.interface: ports
        for move in host.moves
        if (ports := _locked_out_ports(firewall.ruleset, move, host.listening))
    }
    commands = tuple(firewall.copy_commands(bridges, lost))
    found = [_unbound(firewall.name, bridges, lost, commands)] if lost or commands else []
    # If there is such a finding, the bridge is about to get the interface's rules.
    interface = host.interface if found else bridges.get(host.interface, host.interface)
    for chain in (INPUT, OUTPUT):
        for is_optional in (False, True):
            found += _closed(firewall, host, interface, chain, is_optional=is_optional)
    return found


def _unbound(
    name: str, bridges: Mapping[str, str], lost: Mapping[str, set[int]], commands: tuple[str, ...]
) -> FirewallProblem:
    moves = " and ".join(f"from {interface} to {bridge}" for interface, bridge in bridges.items())
    message = f"this host's addresses will move {moves}, for which {name} has different rules"
    if lost:
        message += f": that would lock out TCP {', '.join(port_ranges(set[int]().union(*lost.values())))}"
    hint = "" if commands else "give the bridge the same rules as the interface, in the same order"
    severity = Severity.LOCKOUT if lost else Severity.BLOCKER
    return FirewallProblem(severity, message, commands, hint, bridges=tuple(bridges.values()))


def _locked_out_ports(ruleset: Ruleset, move: Move, listening: Collection[int]) -> set[int]:
    """Return the ports in use that some client can reach through the interface, but not through the bridge."""
    if not any(name != "lo" for name in ruleset.values("interface")):
        return set()
    clients = {*_EXTERNAL_CLIENTS, *map(address_of, _edges(ruleset, "saddr", range(addresses("::/0").stop)))}
    packets = (
        Packet(chain=INPUT, interface=move.interface, local=local, remote=remote, protocol="tcp", port=port)
        for port in {_SSH_PORT, *listening}
        for local in move.addresses
        for remote in clients
        if remote.version == local.version
    )
    reached = (packet for packet in packets if not ruleset.verdict(packet).is_blocked)
    return {one.port for one in reached if ruleset.verdict(replace(one, interface=move.bridge)).is_blocked}


def _edges(ruleset: Ruleset, address_field: str, within: range) -> set[int]:
    """Return the first and last address of each range that the rules may allow.

    Block lists have thousands of entries, so sets are only sampled and plain drop rules are skipped.
    """
    edges: set[int] = set()
    for rule in (rule for rules in ruleset.chains.values() for rule in rules):
        if rule.action is Action.DROP and not any(match.field == "interface" for match in rule.matches):
            continue
        for match in (match for match in rule.matches if match.field == address_field):
            ranges = (one for one in match.values if isinstance(one, range))
            overlaps = (range(max(one.start, within.start), min(one.stop, within.stop)) for one in ranges)
            edges.update(edge for one in islice(filter(None, overlaps), _SAMPLES) for edge in (one[0], one[-1]))
    return edges


def _closed(
    firewall: Firewall, host: Attachment, interface: str, chain: str, *, is_optional: bool
) -> list[FirewallProblem]:
    """Return the blocked ports of one direction, with one finding for each network of peers."""
    blocked: dict[IPv4Network, list[tuple[Service, Packet]]] = defaultdict(list)
    for service in host.services:
        own, other = (service.servers, service.clients) if chain == INPUT else (service.clients, service.servers)
        if own in host.groups and service.is_optional == is_optional:
            for port in service.ports:
                ends = {"local": host.address.ip, "remote": host.address.ip}
                packet = Packet(chain=chain, interface=interface, protocol=service.protocol, port=port, **ends)
                for peers, sample in _blocked(firewall.ruleset, host, other, packet):
                    blocked[peers].append((service, sample))
    severity = Severity.WARNING if is_optional else Severity.BLOCKER
    return [_finding(firewall, severity, peers, samples) for peers, samples in blocked.items()]


def _blocked(ruleset: Ruleset, host: Attachment, group: Group, packet: Packet) -> Iterator[tuple[IPv4Network, Packet]]:
    """Yield blocked packets, each with the network to open the port for.

    Every known peer must be allowed. If none is known, one allowed address in the subnet is enough: an operator who
    allows individual addresses knows which hosts will join.
    """
    is_database = packet.chain == INPUT and any(packet.port == database.client_port for database in Database)
    subnet = ANYWHERE if group is Group.WITNESS else host.subnet
    known = host.peers.get(group, ())
    for local in (host.address.ip, *([host.virtual_ip] if is_database and host.virtual_ip else [])):
        remotes = known or _candidates(ruleset, host, subnet, "saddr" if packet.chain == INPUT else "daddr")
        packets = [replace(packet, local=local, remote=remote) for remote in remotes]
        if known:
            for one in (one for one in packets if ruleset.verdict(one).is_blocked):
                yield subnet if subnet.prefixlen and one.remote in subnet else IPv4Network(one.remote), one
        elif all(ruleset.verdict(one).is_blocked for one in packets):
            yield subnet, packets[0]


def _candidates(ruleset: Ruleset, host: Attachment, subnet: IPv4Network, address_field: str) -> list[IPv4Address]:
    """Return addresses that other hosts could have, at least one from every range, nearest first."""
    own, inside = int(host.address.ip), addresses(str(subnet))[1:-1]
    near = {own - 1, own + 1, inside[0], inside[-1], *_edges(ruleset, address_field, inside)} - {own}
    return [IPv4Address(one) for one in sorted(near, key=lambda one: (abs(one - own), -one)) if one in inside]


def _ports_text(protocol: str, ports: Collection[int]) -> str:
    return "ESP" if protocol == ESP else f"{protocol.upper()} {','.join(port_ranges(ports))}"


def _finding(
    firewall: Firewall, severity: Severity, peers: IPv4Network, samples: list[tuple[Service, Packet]]
) -> FirewallProblem:
    named: dict[tuple[str, str], list[int]] = defaultdict(list)
    alike: dict[tuple[str, str], list[Packet]] = defaultdict(list)
    for service, packet in samples:
        named[service.protocol, service.name].append(packet.port)
        alike[packet.protocol, firewall.ruleset.verdict(packet).dropped_in].append(packet)
    commands, hints = [], []
    for (_, chain), packets in alike.items():
        opening = list(firewall.open_commands(packets[0], [one.port for one in packets], peers))
        commands += opening
        hints += [] if opening else [f"a rule in chain {chain} blocks it: change that rule"]
    if commands and peers == ANYWHERE:
        hints.append(
            "the other hosts are not known yet: if untrusted machines can reach this host, allow only the cluster's "
            "addresses"
        )
    ports = ", ".join(f"{_ports_text(kind, ones)} ({name})" for (kind, name), ones in named.items())
    remote = str(peers).removesuffix("/32") if peers.prefixlen else "any address"
    is_outgoing = samples[0][1].chain == OUTPUT
    message = f"{firewall.name} blocks {ports} {'to' if is_outgoing else 'from'} {remote}"
    return FirewallProblem(
        severity, message, tuple(dict.fromkeys(commands)), "; ".join(dict.fromkeys(hints)), is_outgoing
    )
