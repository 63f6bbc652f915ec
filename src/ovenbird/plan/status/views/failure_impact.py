"""Predicts the impact if hosts failed now. Pure."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum

from ovenbird.model.problems import first_few
from ovenbird.plan.status.assessment import gateway_liveness, standbys
from ovenbird.plan.status.observation import DatabaseView, MemberState, RouterView, Snapshot
from ovenbird.plan.status.reason import TRAFFIC_CONTINUES
from ovenbird.plan.workloads.inventory import WorkloadInventory


class Impact(Enum):
    """The impact on one service. The values appear in the API."""

    STOPS = "stops"
    LOSES_REDUNDANCY = "weaker"
    """The service continues, but the next failure could stop it."""
    CONTINUES = "goes on"


@dataclass(frozen=True, slots=True)
class Consequence:
    """One consequence of the failure."""

    fate: Impact
    text: str


def consequences(snapshot: Snapshot, *hosts: str) -> tuple[Consequence, ...]:
    """Return the consequences of the failure of hosts at the same time, worst first."""
    found = [
        *database_consequences(snapshot.databases, hosts),
        *_routers(snapshot, hosts),
        *_running(snapshot.running, hosts),
    ]
    if not found:
        found.append(
            Consequence(
                Impact.CONTINUES, f"everything: no service depends on {'these hosts' if hosts[1:] else 'this host'}"
            )
        )
    return tuple(sorted(found, key=lambda each: list(Impact).index(each.fate)))


def _running(running: WorkloadInventory, hosts: Collection[str]) -> Iterator[Consequence]:
    if workloads := [each.port for host in hosts for each in running.on(host)]:
        yield Consequence(
            Impact.STOPS,
            f"{_count(workloads, 'workload')} on {'them' if len(hosts) > 1 else 'it'}: {first_few(workloads)}",
        )
    if routers := [name for host in hosts for name in running.unmanaged_routers_on(host)]:
        what = f"{_count(routers, 'foreign router')}: {first_few(routers)}"
        yield Consequence(
            Impact.STOPS,
            f"{what}; unless the system that created them has configured a standby for OVN to fail over to",
        )
    if ports := [name for host in hosts for name in running.external_ports_needing(host)]:
        what = f"{_count(ports, 'external port')}: {first_few(ports)}"
        yield Consequence(Impact.STOPS, f"{what}; unless their HA chassis group has two other members that are up")
    if running.unreadable:
        yield Consequence(
            Impact.STOPS, f"possibly guests and foreign routers: SB cannot be read ({running.unreadable})"
        )


def database_consequences(views: Sequence[DatabaseView], hosts: Collection[str]) -> Iterator[Consequence]:
    """Yield the consequences for the databases of which a host is a member."""
    by_fate: dict[Consequence, list[str]] = {}
    for view in views:
        if any(one.host in hosts for one in view.members):
            by_fate.setdefault(_database(view, hosts), []).append(view.name)
    for each, names in by_fate.items():
        yield Consequence(each.fate, f"{', '.join(names)}: {each.text}")


def _database(view: DatabaseView, hosts: Collection[str]) -> Consequence:
    others = [one.host for one in view.members_in(MemberState.LEADER, MemberState.FOLLOWER) if one.host not in hosts]
    if view.is_active_backup:
        return _active_backup_database(view, hosts, others)
    if not any(one.host not in hosts for one in view.voters):
        return Consequence(Impact.STOPS, "no other host has the desired state; see `ovenbird backup list` on this host")
    left = f"{len(others)} of {len(view.voters)} members remain"
    if len(others) < view.quorum:
        back = "they return" if len(hosts) > 1 else "it returns"
        return Consequence(
            Impact.STOPS,
            f"{left}, too few for quorum: changes are blocked until {back}; {TRAFFIC_CONTINUES}",
        )
    if len(others) == view.quorum:
        return Consequence(Impact.LOSES_REDUNDANCY, f"{left}, the minimum for quorum; no acknowledged change is lost")
    return Consequence(Impact.CONTINUES, f"{left}; no acknowledged change is lost")


def _active_backup_database(view: DatabaseView, hosts: Collection[str], others: Sequence[str]) -> Consequence:
    is_active = any(one.host in hosts for one in view.members_in(MemberState.LEADER))
    if not others:
        return Consequence(Impact.STOPS, "no standby is in sync: changes are blocked until this host returns")
    if 2 * len(others) < len(view.members):
        return Consequence(Impact.STOPS, f"{len(others)} of {len(view.members)} hosts remain, too few for quorum")
    late_s = max((one.behind_s or 0 for one in view.members if one.host in others), default=0)
    lost = f"losing the changes of the last {max(1, late_s)} s"
    then = f"{' or '.join(others)} takes over, possibly {lost}" if is_active else "the active host is not affected"
    return Consequence(Impact.LOSES_REDUNDANCY if len(others) == 1 else Impact.CONTINUES, then)


def _routers(snapshot: Snapshot, hosts: Collection[str]) -> Iterator[Consequence]:
    if snapshot.routers is None:
        yield Consequence(Impact.STOPS, f"possibly routers: their active gateways are unknown ({snapshot.routers_why})")
        return
    live = gateway_liveness(snapshot)
    moves: dict[str, list[str]] = {}
    alone: list[str] = []
    for router in snapshot.all_routers:
        left = [name for name in standbys(router, live) if name not in hosts]
        if router.active in hosts:
            moves.setdefault(left[0] if left else "", []).append(router.name)
        if _loses_last_standby(router, hosts, left, live):
            alone.append(router.name)
    for gateway, names in moves.items():
        what = f"{_count(names, 'router')}: {first_few(names)}"
        if gateway:
            yield Consequence(Impact.CONTINUES, f"{what}; {gateway} takes over")
        else:
            yield Consequence(Impact.STOPS, f"{what}; no other gateway is up, so north-south traffic stops")
    if alone:
        yield Consequence(
            Impact.LOSES_REDUNDANCY, f"{_count(alone, 'router')} left without a standby: {first_few(alone)}"
        )


def _loses_last_standby(
    router: RouterView, hosts: Collection[str], left: Sequence[str], live: Mapping[str, bool | None]
) -> bool:
    """Whether the host's failure would leave a router with an active gateway but no standby."""
    if router.active in hosts:
        return len(left) == 1
    return not left and any(host in hosts for host in standbys(router, live))


def _count(names: Sequence[str], what: str) -> str:
    return f"{len(names)} {what}{'' if len(names) == 1 else 's'}"
