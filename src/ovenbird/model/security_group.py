"""The rules of the SecurityGroup kind.

Rules only allow traffic; traffic that no rule of a port's groups allows is dropped. Admission checks references to
other groups, and `ovenbird.plan.northbound.security_group` compiles the rules into ACLs.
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
"""The type numbers in ICMP and ICMPv6 (RFC 792, RFC 4443)."""


class Rule(Spec):
    """The fields that inbound and outbound rules have in common."""

    # `in` and `from` are Python keywords, so these fields use aliases.
    model_config = ConfigDict(serialize_by_alias=True)

    protocol: Literal["any", "tcp", "udp", "icmp"] = "any"
    """Protocol to allow. "icmp" includes ICMPv6."""
    ports: tuple[L4Ports, ...] = ()
    """TCP or UDP destination ports, each a number or "first-last". If empty, all ports are allowed."""
    types: tuple[IcmpType, ...] = ()
    """ICMP message types. If empty, all are allowed. Replies and errors for allowed traffic always pass."""
    peers: tuple[Peers, ...] = ()
    groups: tuple[Name, ...] = ()
    log: bool = False
    """Whether packets that this rule allows are logged, in the ovn-controller log of the port's host."""

    @model_validator(mode="after")
    def _fits_its_protocol(self) -> Self:
        if self.ports and self.protocol not in ("tcp", "udp"):
            raise ValueError(f'ports applies only to protocol "tcp" or "udp", not "{self.protocol}"')
        if self.types and self.protocol != "icmp":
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

    inward: tuple[InRule, ...] = Field((), alias="in")
    """Ingress rules. Replies to allowed connections also pass; all other inbound traffic is dropped."""
    outward: tuple[OutRule, ...] = Field((), alias="out")
    """Egress rules. Replies to allowed connections also pass. If empty, all outbound traffic is allowed."""

    log_dropped: bool = False
    """Whether packets that no rule allows are logged, in the ovn-controller log of the port's host."""

    @property
    def logs(self) -> bool:
        """Whether the group logs any packets."""
        return self.log_dropped or any(rule.log for rule in (*self.inward, *self.outward))

    @property
    def referenced_groups(self) -> tuple[str, ...]:
        """The groups that the rules refer to, without duplicates."""
        return tuple(dict.fromkeys(name for rule in (*self.inward, *self.outward) for name in rule.groups))
