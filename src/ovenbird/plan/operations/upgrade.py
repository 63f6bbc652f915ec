"""Plans a rolling upgrade: the order of the hosts, the impact on each, and the preflight checks. Pure.

OVN supports rolling upgrades from an LTS release to any release up to the next LTS, and from any other release to the
next LTS (Documentation/intro/install/ovn-upgrades.rst). Within that span the newer ovn-controller understands what the
older ovn-northd writes. 23.03 to 25.03 is outside that span, and relies on tests/hosts/test_upgrade.py.

In that test the older ovn-controller dropped traffic under the newer ovn-northd, and the older ovsdb-server crashed
when the newer one converted a database. So the older ovn-northd keeps running until every host has the newer OVN. Then
NB and SB are converted, and the newer ovn-northd starts.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum

from ovenbird.model.cluster import Cluster, Host
from ovenbird.model.problems import first_few
from ovenbird.model.records.upgrade import Upgrading
from ovenbird.model.reports.facts import MEMBER, HostFacts
from ovenbird.model.versions import as_numbers, is_older, release_of

OVN, OVS = "ovn", "ovs"
"""Packages as agents name them in `HostFacts.versions`."""
TESTED_UPGRADES = {"23.03": "25.03"}
"""Rolling upgrades that OVN does not support, but that passed Ovenbird's upgrade test."""
STARTING_S = 60.0
"""How long NB and SB wait for a central host that is starting. No ovn-northd runs until they are converted."""


def next_lts(release: str) -> str:
    """Return the first LTS release after a release. They appear in March of even years, since 22.03."""
    year, month = as_numbers(release)
    year += year % 2 or (2 if month >= 3 else 0)
    return f"{max(year, 22)}.03"


def _is_lts(release: str) -> bool:
    year, month = as_numbers(release)
    return year >= 22 and year % 2 == 0 and month == 3


def can_roll(old: str, new: str) -> bool:
    """Whether a rolling upgrade from one release to a later one is supported by OVN, or was tested."""
    return new in (next_lts(old), TESTED_UPGRADES.get(old)) or (_is_lts(old) and is_older(new, next_lts(old)))


def rolling_targets(release: str) -> str:
    """Describe the releases for which `can_roll` holds."""
    supported = f"{'any release up to ' if _is_lts(release) else ''}{next_lts(release)} (supported by OVN)"
    return (
        f"{supported} or {TESTED_UPGRADES[release]} (tested with Ovenbird only)"
        if release in TESTED_UPGRADES
        else supported
    )


def schema_upgrade_blockers(
    cluster: Cluster, active_host: str, versions: Mapping[str, Mapping[str, str]]
) -> Iterator[str]:
    """Yield the reasons why the schemas cannot be upgraded to the OVN version of the active controller's host.

    `versions` has the running daemons' versions for each host with a recent report. A host that is down blocks the
    upgrade only if it is central.
    """
    newest = versions.get(active_host, {})
    for host in cluster.hosts:
        running = versions.get(host.name, {})
        if host.name not in versions:
            if host.is_central:
                yield f"{host.name} is down"
        elif is_older(running.get(OVN, ""), newest.get(OVN, "")):
            yield f"{host.name} runs OVN {running[OVN]}"
        elif host.is_central and is_older(running.get(OVS, ""), newest.get(OVS, "")):
            yield f"the databases on {host.name} run Open vSwitch {running[OVS]}"


OVENBIRD = "ovenbird"
PACKAGES = (OVENBIRD, OVN, OVS)


@dataclass(frozen=True, slots=True, kw_only=True)
class HostUpgradeState:
    """A host, and the services that depend on it."""

    host: Host
    facts: HostFacts = field(default_factory=HostFacts)
    boot_id: str = ""
    is_reporting: bool = True
    is_active_controller: bool = False
    """Whether it has the active controller."""
    active_routers: tuple[str, ...] = ()
    """Routers for which it is the active gateway."""
    workloads: tuple[str, ...] = ()
    foreign_routers: tuple[str, ...] = ()
    """Foreign routers whose gateway ports are active on it."""
    external_ports: tuple[str, ...] = ()
    """Those that depend on it even after a drain."""
    paired_routers: tuple[str, ...] = ()
    """Routers whose other gateway has no BFD peer but this host."""
    is_listed: bool = True
    """Whether `workloads` and `foreign_routers` are known to be complete."""

    @property
    def leads(self) -> tuple[str, ...]:
        """The databases whose leadership must be transferred before it restarts."""
        return tuple(name for name, member in self.facts.databases.items() if member.is_leader)


class Stage(Enum):
    """The progress of one host's upgrade."""

    READY = "ready"
    """It is drained, leads no database, and is waiting for its packages."""
    HALF = "half"
    """Some packages are upgraded, some are not."""
    REBOOT = "reboot"
    """The packages are installed, but the old daemons are still running."""
    AWAY = "away"
    """Its agent is not reporting: packages are being replaced, or it is rebooting."""
    RETURNING = "returning"
    """It has booted, but is not fully operational yet."""
    DONE = "done"


def newest_versions(hosts: Iterable[HostUpgradeState]) -> dict[str, str]:
    """Return the newest version of each package that any host runs."""
    versions = [one.facts.versions for one in hosts]
    return {name: max((one.get(name, "") for one in versions), key=as_numbers, default="") for name in PACKAGES}


def coming_release(hosts: Sequence[HostUpgradeState]) -> str:
    """Return the release of OVN that an upgrade leads to. A single host has no other to tell by."""
    newest = release_of(newest_versions(hosts)[OVN])
    return next_lts(newest) if newest and len(hosts) == 1 else newest


def is_behind(one: HostUpgradeState, versions: Mapping[str, str]) -> bool:
    """Whether a host runs an older version of any package than `versions`."""
    return any(is_older(one.facts.versions.get(name, ""), version) for name, version in versions.items())


def upgrade_order(hosts: Iterable[HostUpgradeState]) -> tuple[HostUpgradeState, ...]:
    """Return the hosts in upgrade order.

    Central hosts come last, because ovn-northd must wait for all other hosts. Leaders and active gateways come late, so
    that their roles move as rarely as possible.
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
    """Explain a host's position in the upgrade order."""
    if not one.host.is_central:
        return "it has no databases" + (
            f", and is the active gateway for {first_few(one.active_routers)}" if one.active_routers else ""
        )
    does = [f"is the leader of {first_few(one.leads)}"] if one.leads else []
    does += ["has the active controller"] if one.is_active_controller else []
    does += [f"is the active gateway for {first_few(one.active_routers)}"] if one.active_routers else []
    return f"it has databases, and {', '.join(does) if does else 'is neither a leader nor an active gateway'}"


def upgrade_impact(one: HostUpgradeState) -> Iterator[str]:
    """Yield the impact of upgrading a host."""
    if one.active_routers:
        yield f"{first_few(one.active_routers)}: other gateways take over, as with `ovenbird gateway drain`"
    if one.leads or one.is_active_controller:
        yield "leadership moves to other hosts: changes are blocked briefly"
    yield from reboot_impact(one)


def reboot_impact(one: HostUpgradeState) -> Iterator[str]:
    """Yield the impact on services that Ovenbird cannot move off a host before it reboots."""
    if one.workloads:
        yield f"{first_few(one.workloads)}: unreachable while the host reboots"
    if one.foreign_routers:
        yield (f"{first_few(one.foreign_routers)}: foreign routers are not drained, and lose traffic during the reboot")
    if one.external_ports:
        yield f"{first_few(one.external_ports)}: external ports that depend on it lose traffic during the reboot"
    if one.paired_routers:
        yield f"{first_few(one.paired_routers)}: interrupted, as this host is the only BFD peer of the other gateway"
    if not one.is_listed:
        yield "possibly guests and foreign routers: SB cannot be read"


def upgrade_blockers(one: HostUpgradeState, hosts: Sequence[HostUpgradeState]) -> Iterator[str]:
    """Yield the conditions on other hosts that block a host's upgrade."""
    yield from (f"the agent on {other.host.name} is not reporting" for other in hosts if not other.is_reporting)
    versions = newest_versions(hosts)
    first = [other.host.name for other in hosts if not other.host.is_central and is_behind(other, versions)]
    if one.host.is_central and first:
        why = "central hosts are upgraded last"
        yield f"{first_few(first)} must be upgraded first: {why}"


def ovn_path(hosts: Sequence[HostUpgradeState]) -> str:
    """Describe the OVN releases that the hosts may be upgraded to; "" if the current release is unknown."""
    old = _northd_release(hosts)
    return f"from {old} to {rolling_targets(old)}" if old else ""


def unsupported_upgrade(one: HostUpgradeState, hosts: Sequence[HostUpgradeState]) -> Iterator[str]:
    """Yield a blocker if other hosts run an unsupported target release. It is unknown until one host runs it."""
    old, new = _northd_release(hosts), release_of(newest_versions(hosts)[OVN])
    ahead = [each.host.name for each in hosts if _release(each) == new]
    if is_older(old, new) and not can_roll(old, new) and one.host.name not in ahead:
        yield (
            f"a rolling upgrade from OVN {old} to {new} is neither supported by OVN nor tested, and may drop "
            f"traffic: first bring all hosts, including {first_few(ahead)}, to {rolling_targets(old)}, or accept "
            "the risk with --force (`ovenbird docs upgrade#supported-ovn-upgrade-paths`)"
        )


def _northd_release(hosts: Sequence[HostUpgradeState]) -> str:
    """Return the release of the ovn-northd that runs until the databases are converted."""
    releases = (_release(one) for one in hosts if one.host.is_central)
    return min(filter(None, releases), key=as_numbers, default="")


def _release(one: HostUpgradeState) -> str:
    return release_of(one.facts.versions.get(OVN, ""))


def rollback_note() -> str:
    """Describe until when a host can be rolled back to the older OVN."""
    return (
        "with `ovenbird host replace`, until the last host runs the newer OVN; then the databases are converted "
        "permanently"
    )


def stage_of(upgrading: Upgrading, one: HostUpgradeState) -> Stage:
    """Return the progress of a host's upgrade."""
    if upgrading.ended_s:
        return Stage.DONE
    if not one.is_reporting or one.facts.leaving:
        return Stage.AWAY
    if one.facts.packages.half_upgraded:
        return Stage.HALF
    if one.facts.packages.outdated:
        return Stage.REBOOT
    return Stage.READY if one.boot_id == upgrading.boot_id else Stage.RETURNING


def conversion_due_s(due_s: float, centrals: Iterable[HostFacts], now_s: float) -> float:
    """Return when NB and SB are converted, given the previous result or infinity.

    A host reports its new version before its members have rejoined, so a conversion would lack redundancy.
    """
    is_starting = any(one.running and not is_operational(one) for one in centrals)
    return min(due_s, now_s + (STARTING_S if is_starting else 0))


def is_operational(facts: HostFacts) -> bool:
    """Whether a host is fully operational again after a reboot."""
    return (
        bool(facts.running)
        and all(one.alive for one in facts.daemons.values())
        and facts.is_connected is not False
        and not facts.held
        and not facts.leaving
        and facts.packages.are_settled
        and all(member.status in ("", MEMBER) for member in facts.databases.values())
    )
