"""Evaluates netfilter chains for the first packet of a connection.

The rules in the kernel are evaluated, not the firewall's configuration: services, zones, rich rules, application
profiles and hand-written rules all end up there. A match that is not understood may or may not apply, and a packet
counts as blocked only if it is blocked either way.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import Enum
from fnmatch import fnmatchcase
from ipaddress import IPv4Address, IPv6Address, ip_network

Address = IPv4Address | IPv6Address
Value = range | str
"""Addresses (see `number`) or ports; or a name, which may end with `*`."""
INPUT, OUTPUT = "INPUT", "OUTPUT"
_IPV6_OFFSET = 1 << 32
_EPHEMERAL_PORT = 49152


class Action(Enum):
    """What a rule does with a packet that matches."""

    ACCEPT = "accept"
    DROP = "drop"
    RETURN = "return"
    JUMP = "jump"
    GOTO = "goto"


@dataclass(frozen=True, slots=True)
class Match:
    """One condition of a rule."""

    field: str
    """A key of `Packet.fields`; any other is not understood."""
    values: tuple[Value, ...] = ()
    is_negated: bool = False

    def applies(self, fields: Mapping[str, int | str]) -> bool | None:
        """Whether a packet matches; None if that is not known."""
        if (value := fields.get(self.field)) is None:
            return None
        if isinstance(value, int):
            return any(value in one for one in self.values if isinstance(one, range)) != self.is_negated
        return any(fnmatchcase(value, one) for one in self.values if isinstance(one, str)) != self.is_negated


@dataclass(frozen=True, slots=True)
class Rule:
    """A rule with a verdict."""

    matches: tuple[Match, ...]
    action: Action
    target: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Packet:
    """The first packet of a connection to or from this host."""

    chain: str
    """`INPUT` or `OUTPUT`."""
    interface: str
    local: Address
    remote: Address
    protocol: str
    port: int

    @property
    def fields(self) -> dict[str, int | str]:
        """The values that rules can match."""
        source, destination = (self.remote, self.local) if self.chain == INPUT else (self.local, self.remote)
        return {
            "interface": self.interface,
            "family": f"ipv{self.local.version}",
            "saddr": number(source),
            "daddr": number(destination),
            "protocol": self.protocol,
            "sport": _EPHEMERAL_PORT,
            "dport": self.port,
            "state": "new",
            "status": "",
            "daddr_type": "local" if self.chain == INPUT else "unicast",
        }


@dataclass(frozen=True, slots=True)
class FilterResult:
    """What happens to a packet."""

    is_blocked: bool
    chains: tuple[str, ...]
    """The chains that it entered, in order."""
    dropped_in: str


@dataclass(frozen=True, slots=True)
class Ruleset:
    """One firewall's chains, of both address families."""

    chains: Mapping[str, tuple[Rule, ...]]

    def verdict(self, packet: Packet) -> FilterResult:
        """Follow a packet through the chains."""
        entered: list[str] = []
        outcomes = self._outcomes(packet.chain, packet.fields, entered)
        is_blocked = all(action is Action.DROP for action, _ in outcomes)
        return FilterResult(is_blocked, tuple(entered), outcomes[-1][1] if is_blocked else "")

    def values(self, field: str) -> Iterator[Value]:
        """Yield every value that any rule compares a field with."""
        for rules in self.chains.values():
            yield from (one for rule in rules for match in rule.matches if match.field == field for one in match.values)

    def _outcomes(self, chain: str, fields: Mapping[str, int | str], entered: list[str]) -> list[tuple[Action, str]]:
        """Return the packet's possible outcomes in a chain: accepted, dropped or returned, and by which chain."""
        entered.append(chain)
        outcomes: list[tuple[Action, str]] = []
        for rule in self.chains.get(chain, ()):
            applies = [match.applies(fields) for match in rule.matches]
            if False in applies:
                continue
            found = self._outcomes(rule.target, fields, entered) if rule.target else [(rule.action, chain)]
            final = [end for end in found if rule.action is not Action.JUMP or end[0] is not Action.RETURN]
            outcomes += final
            if None not in applies and final == found:
                return outcomes
        return [*outcomes, (Action.RETURN, chain)]


def number(address: Address) -> int:
    """Return an address as a number, with IPv6 above all of IPv4."""
    return int(address) + (_IPV6_OFFSET if address.version == 6 else 0)


def address_of(value: int) -> Address:
    """Return the address of a `number`."""
    return IPv4Address(value) if value < _IPV6_OFFSET else IPv6Address(value - _IPV6_OFFSET)


def addresses(prefix: str) -> range:
    """Return the numbers of an address or a prefix. Raises ValueError."""
    network = ip_network(prefix, strict=False)
    return range(number(network.network_address), number(network.broadcast_address) + 1)
