"""The rules of the SecurityGroup kind.

Rules only allow traffic; traffic that no rule of a port's groups allows is dropped. Admission checks references to
other groups, and `ovenbird.plan.northbound.security_groups` compiles the rules into ACLs.
"""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Annotated, Any, Final, Literal, Self

from pydantic import (
    BaseModel,
    ConfigDict,
    Field,
    GetCoreSchemaHandler,
    GetJsonSchemaHandler,
    PlainValidator,
    WithJsonSchema,
    model_validator,
)
from pydantic_core import CoreSchema, core_schema

from ovenbird.model.input.address_fields import L4Ports, Peers
from ovenbird.model.names import Name
from ovenbird.model.objects.spec import Spec

PROTOCOL_NUMBERS: Mapping[str, int] = {
    "icmpv4": 1,
    "igmp": 2,
    "ipip": 4,
    "tcp": 6,
    "udp": 17,
    "gre": 47,
    "esp": 50,
    "ah": 51,
    "icmpv6": 58,
    "ospf": 89,
    "pim": 103,
    "vrrp": 112,
    "l2tp": 115,
    "sctp": 132,
}
"""From the IANA registry of protocol numbers. The names are stored, so a number must not get a name later."""
WITH_PORTS = ("tcp", "udp", "sctp")
WITH_TYPES = ("icmp", "icmpv4", "icmpv6")

_NAMES = ("any", "icmp", *PROTOCOL_NUMBERS)
_ALIASES = {"all": "any", "icmp4": "icmpv4", "icmp6": "icmpv6", "ipv6-icmp": "icmpv6"}
_BY_NUMBER = {number: name for name, number in PROTOCOL_NUMBERS.items()}
_EXTENSION_HEADERS = (43, 44, 60)
"""Open vSwitch skips these IPv6 headers and matches the protocol that follows them."""


def protocol_number(protocol: str) -> int:
    """Return the number of a normalized protocol other than "any" and "icmp"."""
    return PROTOCOL_NUMBERS.get(protocol) or int(protocol)


def _checked_protocol(given: Any) -> str:
    """Return the protocol's lowercase name, or its number as text if it has no name."""
    text = str(given).lower() if type(given) in (str, int) else ""
    if (name := _ALIASES.get(text, text)) in _NAMES:
        return name
    if not re.fullmatch("-?[0-9]{1,9}", text):
        what = repr(given) if text else "the value"
        raise ValueError(f"{what} is not an IP protocol; write a number from 1 to 255, or one of {', '.join(_NAMES)}")
    number = int(text)
    if not 1 <= number <= 255:
        raise ValueError(f"protocol numbers must be between 1 and 255, not {number}; for all protocols, write any")
    if number in _EXTENSION_HEADERS:
        raise ValueError(f"{number} is an IPv6 extension header; name the protocol that follows it")
    return _BY_NUMBER.get(number, str(number))


def _in_any_case(word: str) -> str:
    return "".join(f"[{each}{each.upper()}]" if each.isalpha() else each for each in word)


IpProtocol = Annotated[
    str,
    PlainValidator(_checked_protocol),
    WithJsonSchema(
        {
            "anyOf": [
                {"enum": list(_NAMES)},
                {"type": "integer", "minimum": 1, "maximum": 255},
                {"type": "string", "pattern": f"^([0-9]{{1,3}}|{'|'.join(map(_in_any_case, (*_NAMES, *_ALIASES)))})$"},
            ]
        }
    ),
]

IcmpType = Literal["echo-request", "echo-reply", "destination-unreachable", "time-exceeded", "parameter-problem"]
ICMP_TYPES: Mapping[IcmpType, tuple[int, int]] = {
    "echo-request": (8, 128),
    "echo-reply": (0, 129),
    "destination-unreachable": (3, 1),
    "time-exceeded": (11, 3),
    "parameter-problem": (12, 4),
}
"""The type numbers in ICMP and ICMPv6 (RFC 792, RFC 4443)."""

NONE: Final = "none"
"""Says on purpose that a list has no items. Lowercase only, because templates print a missing value as "None"."""


@dataclass(frozen=True, slots=True)
class _OrNone:
    """Lets a list field take the word `none`. A union would add the names of its members to the paths of errors."""

    listed: Any
    """The type of the list."""
    means: tuple[()] | Literal["none"] = ()

    def __get_pydantic_core_schema__(self, _: Any, handler: GetCoreSchemaHandler) -> CoreSchema:
        def read(given: Any, as_list: Callable[[Any], Any]) -> Any:
            if given == NONE:
                return self.means
            if given and isinstance(given, str):
                raise ValueError(
                    f"{given!r} is not a list of rules; to allow nothing, write none, in lowercase; "
                    "to allow everything, write [{protocol: any}]"
                )
            return as_list(given)

        def write(value: Any, as_list: Callable[[Any], Any]) -> Any:
            return value if value == NONE else as_list(value)

        listed = handler.generate_schema(self.listed)
        written = core_schema.wrap_serializer_function_ser_schema(write, schema=listed)
        return core_schema.no_info_wrap_validator_function(read, listed, serialization=written)

    def __get_pydantic_json_schema__(self, schema: CoreSchema, handler: GetJsonSchemaHandler) -> dict[str, Any]:
        return {"anyOf": [handler(schema), {"const": NONE}]}


GroupNames = Annotated[tuple[Name, ...], _OrNone(tuple[Name, ...])]
"""The security groups of a port or a network."""


class Rule(Spec):
    """The fields that inbound and outbound rules have in common."""

    # `in` and `from` are Python keywords, so these fields use aliases.
    model_config = ConfigDict(serialize_by_alias=True)

    protocol: IpProtocol = "any"
    """IP protocol to allow, by name or number. "icmp" includes ICMPv6."""
    ports: tuple[L4Ports, ...] = ()
    """TCP, UDP or SCTP destination ports, each a number or "first-last". If empty, all ports are allowed."""
    types: tuple[IcmpType, ...] = ()
    """ICMP message types. If empty, all are allowed. Replies and errors for allowed traffic always pass."""
    peers: tuple[Peers, ...] = ()
    groups: tuple[Name, ...] = ()
    log: bool = False
    """Whether packets that this rule allows are logged, in the ovn-controller log of the port's host."""

    @model_validator(mode="after")
    def _fits_its_protocol(self) -> Self:
        if (self.ports or self.types) and "protocol" not in self.model_fields_set:
            field, example = ("ports", "tcp, ports: [22]") if self.ports else ("types", "icmp, types: [echo-request]")
            raise ValueError(f"{field} requires protocol in the same rule, as in {{protocol: {example}}}")
        if self.ports and self.protocol not in WITH_PORTS:
            raise ValueError(f'ports applies only to protocol "tcp", "udp" or "sctp", not "{self.protocol}"')
        if self.types and self.protocol not in WITH_TYPES:
            raise ValueError(f'types applies only to protocol "icmp", not "{self.protocol}"')
        return self


class InRule(Rule):
    """An ingress rule, which allows traffic to the group's ports."""

    peers: tuple[Peers, ...] = Field((), alias="from")
    """Allowed source networks, in CIDR notation. If `from_groups` is also empty, any source is allowed."""
    groups: tuple[Name, ...] = Field((), alias="from_groups")
    """SecurityGroups whose ports are allowed as sources, in addition to `from`."""


class OutRule(Rule):
    """An egress rule, which allows traffic from the group's ports."""

    peers: tuple[Peers, ...] = Field((), alias="to")
    """Allowed destination networks, in CIDR notation. If `to_groups` is also empty, any destination is allowed."""
    groups: tuple[Name, ...] = Field((), alias="to_groups")
    """SecurityGroups whose ports are allowed as destinations, in addition to `to`."""


class GroupRules(BaseModel):
    """The rules of a security group."""

    model_config = ConfigDict(serialize_by_alias=True)

    inward: Annotated[tuple[InRule, ...], _OrNone(tuple[InRule, ...])] = Field((), alias="in")
    """Ingress rules, or "none". Replies to allowed connections also pass; all other inbound traffic is dropped."""
    out: Annotated[tuple[OutRule, ...] | Literal["none"], _OrNone(tuple[OutRule, ...], means=NONE)] = ()
    """Egress rules, or "none" to allow only DHCP and replies. If omitted, all outbound traffic is allowed."""

    log_dropped: bool = False
    """Whether packets that no rule allows are logged, in the ovn-controller log of the port's host."""

    @property
    def outward(self) -> tuple[OutRule, ...]:
        """The egress rules. If there are none, `restricts_outward` says what that means."""
        return () if isinstance(self.out, str) else self.out

    @property
    def restricts_outward(self) -> bool:
        """Whether outbound traffic that no rule allows is dropped."""
        return bool(self.out)

    @property
    def logs(self) -> bool:
        """Whether the group logs any packets."""
        return self.log_dropped or any(rule.log for rule in (*self.inward, *self.outward))

    @property
    def referenced_groups(self) -> tuple[str, ...]:
        """The groups that the rules refer to, without duplicates."""
        return tuple(dict.fromkeys(name for rule in (*self.inward, *self.outward) for name in rule.groups))
