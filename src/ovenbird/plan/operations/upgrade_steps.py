"""In which order hosts get newer packages, why, what each costs, and what is in its way. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum

from ovenbird.model.cluster import Host
from ovenbird.model.facts import MEMBER, HostFacts
from ovenbird.model.problems import first_few
from ovenbird.model.upgrading import Upgrading
from ovenbird.model.versions import as_numbers, is_older
from ovenbird.plan.operations.ovn_releases import OVN, OVS, can_roll, release_of, rolling_targets

OVENBIRD = "ovenbird"
PACKAGES = (OVENBIRD, OVN, OVS)


@dataclass(frozen=True, slots=True, kw_only=True)
class HostUpgradeState:
    """A host, and what depends on it."""

    host: Host
    facts: HostFacts = field(default_factory=HostFacts)
    boot_id: str = ""
    is_reporting: bool = True
    is_active_controller: bool = False
    """Whether its controller is the acting one."""
    active_routers: tuple[str, ...] = ()
    """Routers."""
    workloads: tuple[str, ...] = ()
    foreign_routers: tuple[str, ...] = ()
    """Routers that others created and whose gateway ports are on it."""
    is_listed: bool = True
    """Whether the last two are known to be complete."""

    @property
    def leads(self) -> tuple[str, ...]:
        """Databases that others must lead before it restarts."""
        return tuple(name for name, member in self.facts.databases.items() if member.is_leader)


class Stage(Enum):
    """How far the upgrade of a host is."""

    READY = "ready"
    """It carries and leads nothing, and waits for its packages."""
    HALF = "half"
    """Some packages are upgraded, some are not."""
    REBOOT = "reboot"
    """They are there; the daemons of before still run."""
    AWAY = "away"
    """Its agent is not heard: packages are being replaced, or it reboots."""
    RETURNING = "returning"
    """It has booted, and does not do all its work yet."""
    DONE = "done"


def newest_versions(hosts: Iterable[HostUpgradeState]) -> dict[str, str]:
    """Return the newest version of each package that any host runs."""
    told = [one.facts.versions for one in hosts]
    return {name: max((one.get(name, "") for one in told), key=as_numbers, default="") for name in PACKAGES}


def is_behind(one: HostUpgradeState, versions: Mapping[str, str]) -> bool:
    """Whether a host runs something older than another one."""
    return any(is_older(one.facts.versions.get(name, ""), version) for name, version in versions.items())


def upgrade_order(hosts: Iterable[HostUpgradeState]) -> tuple[HostUpgradeState, ...]:
    """Return the hosts in the order in which they are to get newer packages.

    Those with databases come last: ovn-northd waits for all others. Who leads or forwards is late, so that this moves
    as seldom as can be.
    """
    return tuple(
        sorted(
            hosts,
            key=lambda one: (
                one.host.is_central,
                bool(one.leads) + one.is_active_controller,
                bool(one.active_routers),
                one.host.name,
            ),
        )
    )


def order_reason(one: HostUpgradeState) -> str:
    """Return why a host has its place in the order."""
    if not one.host.is_central:
        return "it has no databases" + (f", and carries {first_few(one.active_routers)}" if one.active_routers else "")
    does = [f"leads {first_few(one.leads)}"] if one.leads else []
    does += ["has the acting controller"] if one.is_active_controller else []
    does += [f"carries {first_few(one.active_routers)}"] if one.active_routers else []
    return f"it has databases, and {', '.join(does) if does else 'leads and carries nothing'}"


def upgrade_impact(one: HostUpgradeState) -> Iterator[str]:
    """Yield what is felt while a host is upgraded."""
    if one.active_routers:
        yield f"{first_few(one.active_routers)}: other gateways take over, as with `ovenbird gateway drain`"
    if one.leads or one.is_active_controller:
        yield "other hosts take the lead: changes wait for a moment"
    yield from reboot_impact(one)


def reboot_impact(one: HostUpgradeState) -> Iterator[str]:
    """Yield what Ovenbird cannot move off a host before it reboots."""
    if one.workloads:
        yield f"{first_few(one.workloads)}: out of reach while the host reboots"
    if one.foreign_routers:
        yield f"{first_few(one.foreign_routers)}: others' routers are not drained, and lose traffic when it reboots"
    if not one.is_listed:
        yield "perhaps guests, and others' routers: SB cannot be read"


def upgrade_blockers(
    one: HostUpgradeState, hosts: Sequence[HostUpgradeState], under_way: Upgrading | None
) -> Iterator[str]:
    """Yield why a host cannot be upgraded now, as far as other hosts are the reason."""
    if under_way is not None and not under_way.ended_s and under_way.host != one.host.name:
        yield f"{under_way.host} is being upgraded"
    yield from (f"the agent of {other.host.name} is silent" for other in hosts if not other.is_reporting)
    versions = newest_versions(hosts)
    first = [other.host.name for other in hosts if not other.host.is_central and is_behind(other, versions)]
    if one.host.is_central and first:
        why = "hosts without databases come before those with some"
        yield f"{first_few(first)} must have the newer packages first: {why}"


def ovn_path(hosts: Sequence[HostUpgradeState]) -> str:
    """Return which OVN releases the hosts may get; "" if the present one is not known."""
    old = _northd_release(hosts)
    return f"from {old} to {rolling_targets(old)}" if old else ""


def unsupported_upgrade(one: HostUpgradeState, hosts: Sequence[HostUpgradeState]) -> Iterator[str]:
    """Yield why a host should not follow others to their OVN. The target is unknown until a first host runs it."""
    old, new = _northd_release(hosts), release_of(newest_versions(hosts)[OVN])
    ahead = [each.host.name for each in hosts if _release(each) == new]
    if is_older(old, new) and not can_roll(old, new) and one.host.name not in ahead:
        yield (
            f"a rolling upgrade from OVN {old} to {new} is neither supported by OVN nor tried, and may drop traffic: "
            f"first bring all hosts, also {first_few(ahead)}, to {rolling_targets(old)}, or accept the risk with "
            "--force (`ovenbird docs upgrade#ovn-releases`)"
        )


def _northd_release(hosts: Sequence[HostUpgradeState]) -> str:
    """Return the release of the ovn-northd that runs until the databases are converted."""
    releases = (_release(one) for one in hosts if one.host.is_central)
    return min(filter(None, releases), key=as_numbers, default="")


def _release(one: HostUpgradeState) -> str:
    return release_of(one.facts.versions.get(OVN, ""))


def rollback_note() -> str:
    """Return until when a host can go back to the older OVN."""
    return "until the last host runs the newer OVN, by `ovenbird host replace`; then the databases follow for good"


def stage_of(under_way: Upgrading, one: HostUpgradeState) -> Stage:
    """Return how far the upgrade of a host is."""
    if under_way.ended_s:
        return Stage.DONE
    if not one.is_reporting or one.facts.leaving:
        return Stage.AWAY
    if one.facts.packages.half_upgraded:
        return Stage.HALF
    if one.facts.packages.outdated:
        return Stage.REBOOT
    return Stage.READY if one.boot_id == under_way.boot_id else Stage.RETURNING


def is_operational(facts: HostFacts) -> bool:
    """Whether a host that has booted does all its work again."""
    return (
        bool(facts.running)
        and all(one.alive for one in facts.daemons.values())
        and facts.is_connected is not False
        and not facts.held
        and not facts.leaving
        and facts.packages.are_settled
        and all(member.status in ("", MEMBER) for member in facts.databases.values())
    )
