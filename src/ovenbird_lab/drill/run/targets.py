"""Resolves a target name to nodes, using the current cluster status. Pure.

These targets resolve to one node: `nb-leader`, `sb-leader`, `ovenbird-leader`, `northd-active`, `controller-leader`,
`gateway-active`, `gateway-standby`, `carrier-of:PORT` (the active gateway of that gateway port), `one-central`
(preferably one without a leader role), `central-left` (one without a fault), `one-compute` (the last one) and
`outside` (the upstream host).

These resolve to several: `centrals`, `minority-centrals`, `majority-centrals`, `two-others` (not central), `gateways`,
`computes`, `zone` (that of the active gateway) and `everything`.

A target that cannot be resolved, for example because there is no leader or no status, is refused. A drill must never
inject a fault on an arbitrary node instead.
"""

from collections.abc import Collection, Mapping, Sequence
from random import Random
from typing import Any

from ovenbird.model.cluster import Host, Role
from ovenbird.model.errors import Refused
from ovenbird_lab.lab.topology import OUTSIDE

IT = "it"
ACTIVE_GATEWAY_OF = "carrier-of:"
CENTRAL_LEFT = "central-left"
TARGET_SUFFIX = "_target"
"""Parameters with this suffix are targets too: `peers_target="gateway-standby"` sets `peers` to the resolved nodes."""
SINGLE = (
    "nb-leader",
    "sb-leader",
    "ovenbird-leader",
    "northd-active",
    "controller-leader",
    "gateway-active",
    "gateway-standby",
    "one-central",
    CENTRAL_LEFT,
    "one-compute",
    OUTSIDE,
)
ZONE = "zone"
SEVERAL = (
    ZONE,
    "centrals",
    "minority-centrals",
    "majority-centrals",
    "two-others",
    "gateways",
    "computes",
    "everything",
)


def resolve(
    target: str,
    hosts: Sequence[Host],
    status: Mapping[str, Any],
    *,
    active_gateway: str,
    random: Random,
    it: str = "",
    broken: Collection[str] = (),
) -> tuple[str, ...]:
    """Return the nodes of a target. Raises `Refused` if there are none.

    `broken` lists the nodes with an active fault.
    """
    if target == CENTRAL_LEFT:
        names = tuple(name for name in _hosts_with_role(hosts, Role.CENTRAL) if name not in broken)[:1]
    elif target == ZONE:
        zones = {host.zone for host in hosts if host.name == active_gateway and host.zone}
        names = tuple(host.name for host in hosts if host.zone in zones)
    elif target in SEVERAL:
        names = _several(target, hosts, status)
    else:
        names = (_single(target, hosts, status, active_gateway, it),)
    found = tuple(name for name in names if name)
    if not found:
        raise Refused(
            f"no node currently matches the target {target}",
            code="no_target",
            subject=target,
            hint="`ovenbird status` shows the current leaders",
        )
    return tuple(random.sample(found, len(found)))


def _single(target: str, hosts: Sequence[Host], status: Mapping[str, Any], active_gateway: str, it: str) -> str:
    leaders = _leaders(status)
    if target in (IT, OUTSIDE):
        return it if target == IT else OUTSIDE
    if target == "gateway-active":
        return active_gateway
    if target.startswith(ACTIVE_GATEWAY_OF):
        routers = status.get("routers") or ()
        return next(
            (str(one["active"] or "") for one in routers if one["name"] == target.removeprefix(ACTIVE_GATEWAY_OF)), ""
        )
    if target == "gateway-standby":
        return next((name for name in _hosts_with_role(hosts, Role.GATEWAY) if name != active_gateway), "")
    if target == "one-central":
        centrals = _hosts_with_role(hosts, Role.CENTRAL)
        return next((name for name in centrals if name not in leaders.values()), centrals[-1] if centrals else "")
    if target == "one-compute":
        return next(reversed(_hosts_with_role(hosts, Role.COMPUTE)), "")
    return leaders.get(target, "")


def _several(target: str, hosts: Sequence[Host], status: Mapping[str, Any]) -> tuple[str, ...]:
    if target == "everything":
        return tuple(host.name for host in hosts)
    if target == "minority-centrals":
        centrals = _hosts_with_role(hosts, Role.CENTRAL)
        leader = _leaders(status).get("nb-leader", "")
        # Include the leader, because losing that minority has the largest impact.
        ordered = sorted(centrals, key=lambda name: name != leader)
        return tuple(ordered[: (len(centrals) - 1) // 2])
    if target == "majority-centrals":
        # The survivor must have every acknowledged write, which is guaranteed only for the leader.
        centrals = _hosts_with_role(hosts, Role.CENTRAL)
        left = _leaders(status).get("ovenbird-leader", "")
        return tuple(name for name in centrals if name != left)[: len(centrals) // 2 + 1] if left else ()
    if target == "two-others":
        return tuple(host.name for host in hosts if Role.CENTRAL not in host.roles)[-2:]
    return _hosts_with_role(
        hosts, {"centrals": Role.CENTRAL, "gateways": Role.GATEWAY, "computes": Role.COMPUTE}[target]
    )


def _leaders(status: Mapping[str, Any]) -> dict[str, str]:
    databases = status.get("databases") or {}
    found = {f"{name}-leader": view.get("leader") for name, view in databases.items()}
    found["northd-active"] = (status.get("northd") or {}).get("active")
    found["controller-leader"] = (status.get("controller") or {}).get("leader")
    return {key: str(value) for key, value in found.items() if value}


def _hosts_with_role(hosts: Sequence[Host], role: Role) -> tuple[str, ...]:
    return tuple(host.name for host in hosts if role in host.roles)
