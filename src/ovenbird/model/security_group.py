"""What a security group lets through: its rules, as people write them.

Nothing is refused by a rule: what no rule of a port's groups allows is dropped. Which groups exist is for admission,
and what OVN makes of the rules is in `ovenbird.plan.northbound.security_group`.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Literal, Self

from pydantic import BaseModel, ConfigDict, Field, model_validator

from ovenbird.model.address_fields import L4Ports, Peers
from ovenbird.model.names import Name
from ovenbird.model.spec import Spec

IcmpType = Literal["echo-request", "echo-reply", "destination-unreachable", "time-exceeded", "parameter-problem"]
ICMP_TYPES: Mapping[IcmpType, tuple[int, int]] = {
    "echo-request": (8, 128),
    "echo-reply": (0, 129),
    "destination-unreachable": (3, 1),
    "time-exceeded": (11, 3),
    "parameter-problem": (12, 4),
}
"""Their numbers in ICMP and in ICMPv6 (RFC 792, RFC 4443)."""


class Rule(Spec):
    """What one rule allows, whoever is on the other side."""

    # `in` and `from` are words of Python, so these fields have other names here.
    model_config = ConfigDict(serialize_by_alias=True)

    protocol: Literal["any", "tcp", "udp", "icmp"] = "any"
    """Protocol; "icmp" is that of IPv4 and of IPv6."""
    ports: tuple[L4Ports, ...] = ()
    """TCP or UDP ports that connections are made to, each one port or "first-last"; empty: all."""
    types: tuple[IcmpType, ...] = ()
    """Sorts of ICMP messages; empty: all. Answers, and errors about what is allowed, pass anyway."""
    peers: tuple[Peers, ...] = ()
    groups: tuple[Name, ...] = ()
    log: bool = False
    """Whether the host of the port writes down what the rule lets pass, in the log of ovn-controller."""

    @model_validator(mode="after")
    def _fits_its_protocol(self) -> Self:
        if self.ports and self.protocol not in ("tcp", "udp"):
            raise ValueError(f'ports has no meaning with protocol "{self.protocol}": only "tcp" and "udp" have ports')
        if self.types and self.protocol != "icmp":
            raise ValueError(f'types has no meaning with protocol "{self.protocol}": only "icmp" has types')
        return self


class InRule(Rule):
    """What may reach a port."""

    peers: tuple[Peers, ...] = Field((), alias="from")
    """Networks and addresses that may; with `from_groups` also empty: everybody."""
    groups: tuple[Name, ...] = Field((), alias="from_groups")
    """SecurityGroups whose ports may, beside `from`."""


class OutRule(Rule):
    """What a port may reach."""

    peers: tuple[Peers, ...] = Field((), alias="to")
    """Networks and addresses that are reached; with `to_groups` also empty: everybody."""
    groups: tuple[Name, ...] = Field((), alias="to_groups")
    """SecurityGroups whose ports are reached, beside `to`."""


class GroupRules(BaseModel):
    """The rules of a security group."""

    model_config = ConfigDict(serialize_by_alias=True)

    inward: tuple[InRule, ...] = Field((), alias="in")
    """What the group's ports receive beside answers; nothing else reaches them."""
    outward: tuple[OutRule, ...] = Field((), alias="out")
    """What the group's ports may send beside answers; empty: everything."""

    log_dropped: bool = False
    """Whether the host of the port writes down what no rule lets pass."""

    @property
    def logs(self) -> bool:
        """Whether anything of the group is written down."""
        return self.log_dropped or any(rule.log for rule in (*self.inward, *self.outward))

    @property
    def referenced_groups(self) -> tuple[str, ...]:
        """The groups that rules name, each once."""
        return tuple(dict.fromkeys(name for rule in (*self.inward, *self.outward) for name in rule.groups))
