"""Declares which findings explain which, so that the status shows a cause before its symptoms. Pure."""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass

from ovenbird.plan.gateways.requirements import BRIDGE, FLOWS, OVN_CONTROLLER, OVS_VSWITCHD, UPLINK
from ovenbird.plan.status.reason import Reason
from ovenbird.plan.status.rule import Rule


@dataclass(frozen=True, slots=True)
class Explains:
    """The consequences of a cause, as prefixes of rule names."""

    on_its_host: tuple[str, ...] = ()
    anywhere: tuple[str, ...] = ()


_IMPACT = (
    Rule.ROUTER_MOVED,
    Rule.ROUTER_LAST_GATEWAY,
    Rule.ROUTER_NO_GATEWAY,
    Rule.ROUTER_NOT_FORWARDING,
    "load_balancer.",
    Rule.FOREIGN_ROUTER_BAD_GATEWAY,
)
_NO_BFD = ("bfd.", Rule.GATEWAY_APART, Rule.GATEWAY_ON_COPY, Rule.GATEWAY_HELD_DOWN, *_IMPACT)
_NO_TUNNELS = (
    Rule.CHASSIS_DEAD,
    Rule.TUNNEL_DOWN,
    Rule.TUNNEL_UNKNOWN,
    Rule.WORKLOAD_HOST_DOWN,
    Rule.GATEWAY_LOSS,
    *_NO_BFD,
)
_NO_IP = (Rule.GATEWAY_NO_FORWARDING, Rule.GATEWAY_NOT_LEARNT, *_IMPACT)
_NO_UPLINK = (Rule.GATEWAY_BAD, Rule.GATEWAY_UNKNOWN, Rule.GATEWAY_YIELDED, Rule.ADDRESS_UNCHECKED, *_NO_IP)
_NO_SERVICE = (
    *_NO_TUNNELS,
    *_NO_UPLINK,
    Rule.CHASSIS_LAGGING,
    Rule.CHASSIS_DISCONNECTED,
    Rule.HOST_UNKNOWN,
    Rule.HOST_NO_FLOWS,
)
_NO_SWITCH = (*_NO_SERVICE, Rule.CHASSIS_DAEMON_DEAD, Rule.CHASSIS_UNREGISTERED, "agent.task_", Rule.HOST_UPLINK)
_NO_MEMBER = ("northd.", "controller.", Rule.GATEWAY_NEEDS_CENTRAL, "agent.task_")

NEEDS_DATABASES = (
    Rule.BFD_UNKNOWN,
    Rule.CHASSIS_AGENT_UNKNOWN,
    Rule.CHASSIS_UNKNOWN,
    Rule.CONTROLLER_UNKNOWN,
    Rule.NORTHD_UNKNOWN,
    Rule.NORTHD_UNKNOWN_ACTIVE,
    Rule.ROUTER_UNKNOWN,
    Rule.WORKLOAD_UNKNOWN,
)
"""The rules for what is unknown whenever a database cannot be read, or has only just returned."""

CAUSES = {
    Rule.HOST_SHUTTING_DOWN: Explains(("database.member_", "database.copy_", "agent.", *_NO_MEMBER, *_NO_SWITCH)),
    Rule.DATABASE_DISK_STALLED: Explains(
        (
            Rule.DATABASE_MEMBER_UNKNOWN,
            Rule.DATABASE_MEMBER_MISSING,
            "database.copy_",
            "agent.",
            Rule.HOST_UNKNOWN,
            "northd.",
        ),
        ("controller.", Rule.CHASSIS_UNKNOWN, Rule.CHASSIS_AGENT_UNKNOWN, Rule.ROUTER_UNKNOWN, Rule.WORKLOAD_UNKNOWN),
    ),
    Rule.AGENT_WITHHOLDS: Explains(
        (Rule.AGENT_WITHHOLDS, Rule.DATABASE_MEMBER_MISSING, Rule.DATABASE_DISK, *_NO_MEMBER, *_NO_SWITCH)
    ),
    Rule.HOST_OVERLOADED: Explains(anywhere=(Rule.DATABASE_MEMBER_UNKNOWN, Rule.NORTHD_HANGS, Rule.NORTHD_UNKNOWN)),
    # Agents appear unresponsive while the Ovenbird database rejects writes, or while full-size packets are dropped.
    Rule.DATABASE_INCONSISTENT: Explains(),
    Rule.DATABASE_DIVERGED: Explains(),
    Rule.DATABASE_OUTDATED: Explains(),
    Rule.TUNNEL_NIC_MTU: Explains(),
    Rule.TUNNEL_MTU: Explains(),
    Rule.TUNNEL_NO_KEYS: Explains((Rule.HOST_IPSEC, Rule.HOST_TUNNEL_NETWORK, "agent.task_", *_NO_TUNNELS)),
    Rule.CHASSIS_UNDECLARED: Explains((Rule.CHASSIS_UNREGISTERED, "workload.", *_NO_SERVICE)),
    Rule.CHASSIS_DAEMON_DEAD: Explains(_NO_SWITCH),
    Rule.HOST_NO_FLOWS: Explains((*_NO_TUNNELS, *_NO_UPLINK)),
    Rule.HOST_FEATURE_OFF: Explains((Rule.ADDRESS_UNCHECKED,)),
    Rule.HOST_CONNTRACK_FULL: Explains(_NO_TUNNELS),
    Rule.HOST_TUNNEL_NETWORK: Explains((Rule.HOST_IPSEC, *_NO_TUNNELS)),
    Rule.HOST_UPLINK: Explains((Rule.HOST_NO_UPSTREAM, Rule.HOST_VLAN_MISSING, Rule.ADDRESS_UNCHECKED)),
    Rule.GATEWAY_BAD: Explains(_NO_UPLINK),
    Rule.GATEWAY_LOSS: Explains(_NO_BFD),
    Rule.GATEWAY_NO_FORWARDING: Explains(_NO_IP),
    Rule.CHASSIS_DEAD: Explains(_NO_TUNNELS),
    Rule.GATEWAY_APART: Explains(_NO_BFD),
    Rule.GATEWAY_HELD_DOWN: Explains(_IMPACT),
}
"""By rule, deepest first. A reason that an earlier cause explains is no cause itself."""
_CHECKS = (OVS_VSWITCHD, UPLINK, BRIDGE, FLOWS, OVN_CONTROLLER)
"""Each of a gateway's health checks explains the later ones, and all of them explain a silent next hop."""
_DESPITE_SILENCE = ("database.", "tunnel.", Rule.AGENT_WITHHOLDS, Rule.HOST_SHUTTING_DOWN)


def causes_first(checks: Iterable[str]) -> list[str]:
    """Sort the names of a gateway's failed checks."""
    return sorted(checks, key=lambda name: _CHECKS.index(name) if name in _CHECKS else len(_CHECKS))


def explain(reasons: Sequence[Reason], silent: Collection[str]) -> tuple[dict[Reason, list[Reason]], list[Reason]]:
    """Return each cause with its symptoms, and the other reasons. The last report of a `silent` host is outdated."""
    found, left = dict[Reason, list[Reason]](), dict.fromkeys(reasons)
    for rule, explains in CAUSES.items():
        for cause in [one for one in left if one.rule == rule]:
            if cause not in left or (cause.subject in silent and not rule.startswith(_DESPITE_SILENCE)):
                continue
            del left[cause]
            hosts = {cause.subject, *cause.hosts}
            found[cause] = [
                one
                for one in left
                if one.rule.startswith(explains.anywhere)
                or (one.rule.startswith(explains.on_its_host) and any(map(one.involves, hosts)))
            ]
            for symptom in found[cause]:
                del left[symptom]
    return found, list(left)
