"""Declares which findings explain which, so that the status shows a cause before its symptoms. Pure."""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass

from ovenbird.plan.gateways.requirements import BRIDGE, FLOWS, OVN_CONTROLLER, OVS_VSWITCHD, UPLINK
from ovenbird.plan.status.reason import Reason


@dataclass(frozen=True, slots=True)
class Explains:
    """The consequences of a cause, as prefixes of rule names."""

    on_its_host: tuple[str, ...] = ()
    anywhere: tuple[str, ...] = ()


_IMPACT = ("router.moved", "router.last_gateway", "router.no_gateway", "load_balancer.", "foreign_router.bad_gateway")
_NO_BFD = ("bfd.", "gateway.apart", "gateway.on_copy", "gateway.held_down", *_IMPACT)
_NO_TUNNELS = ("chassis.dead", "tunnel.down", "tunnel.unknown", "workload.host_down", "gateway.loss", *_NO_BFD)
_NO_IP = ("gateway.no_forwarding", "gateway.not_learnt", *_IMPACT)
_NO_UPLINK = ("gateway.bad", "gateway.unknown", "gateway.yielded", "address.unchecked", *_NO_IP)
_NO_SERVICE = (*_NO_TUNNELS, *_NO_UPLINK, "chassis.lagging", "chassis.disconnected", "host.unknown", "host.no_flows")
_NO_SWITCH = (*_NO_SERVICE, "chassis.daemon_dead", "chassis.unregistered", "agent.task_", "host.uplink")
_NO_MEMBER = ("northd.", "controller.", "gateway.needs_central", "agent.task_")

NEEDS_DATABASES = (
    "bfd.unknown",
    "chassis.agent_unknown",
    "chassis.unknown",
    "controller.unknown",
    "northd.unknown",
    "northd.unknown_active",
    "router.unknown",
    "workload.unknown",
)
"""The rules for what is unknown whenever a database cannot be read, or has only just returned."""

CAUSES = {
    "host.shutting_down": Explains(("database.member_", "database.copy_", "agent.", *_NO_MEMBER, *_NO_SWITCH)),
    "database.disk_stalled": Explains(
        ("database.member_unknown", "database.member_missing", "database.copy_", "agent.", "host.unknown", "northd."),
        ("controller.", "chassis.unknown", "chassis.agent_unknown", "router.unknown", "workload.unknown"),
    ),
    "agent.withholds": Explains(
        ("agent.withholds", "database.member_missing", "database.disk", *_NO_MEMBER, *_NO_SWITCH)
    ),
    "host.overloaded": Explains(anywhere=("database.member_unknown", "northd.hangs", "northd.unknown")),
    # Agents appear unresponsive while the Ovenbird database rejects writes, or while full-size packets are dropped.
    "database.inconsistent": Explains(),
    "database.diverged": Explains(),
    "database.outdated": Explains(),
    "tunnel.nic_mtu": Explains(),
    "tunnel.mtu": Explains(),
    "tunnel.no_keys": Explains(("host.ipsec", "host.tunnel_network", "agent.task_", *_NO_TUNNELS)),
    "chassis.undeclared": Explains(("chassis.unregistered", "workload.", *_NO_SERVICE)),
    "chassis.daemon_dead": Explains(_NO_SWITCH),
    "host.no_flows": Explains((*_NO_TUNNELS, *_NO_UPLINK)),
    "host.feature_off": Explains(("address.unchecked",)),
    "host.conntrack_full": Explains(_NO_TUNNELS),
    "host.tunnel_network": Explains(("host.ipsec", *_NO_TUNNELS)),
    "host.uplink": Explains(("host.no_upstream", "host.vlan_missing", "address.unchecked")),
    "gateway.bad": Explains(_NO_UPLINK),
    "gateway.loss": Explains(_NO_BFD),
    "gateway.no_forwarding": Explains(_NO_IP),
    "chassis.dead": Explains(_NO_TUNNELS),
    "gateway.apart": Explains(_NO_BFD),
    "gateway.held_down": Explains(_IMPACT),
}
"""By rule, deepest first. A reason that an earlier cause explains is no cause itself."""
_CHECKS = (OVS_VSWITCHD, UPLINK, BRIDGE, FLOWS, OVN_CONTROLLER)
"""Each of a gateway's health checks explains the later ones, and all of them explain a silent next hop."""
_DESPITE_SILENCE = ("database.", "tunnel.", "agent.withholds", "host.shutting_down")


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
