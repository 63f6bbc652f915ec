"""The steps that convert a cluster's databases between Raft and active-backup without affecting traffic. Pure.

First, all central hosts but one lose the central role, as if an operator had removed it. The remaining host needs no
consensus, and converts its files to the other service model. Finally, the others get the role back and replicate the
databases. Each step follows from the observed state, so a conversion can be interrupted or reversed without loss.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace

from ovenbird.model.cluster import Cluster, Host, Role
from ovenbird.model.errors import Problem, Refused
from ovenbird.plan.operations.progress import Failed, Finished, Waiting
from ovenbird.plan.pacemaker.site import site_of, site_problems

TO_RESTORE = "to_restore"
"""Key in the operation's result, which outlives a forced abort: the hosts that are owed the role central."""
RAFT = "raft"


def with_model(cluster: Cluster, databases: str, address: str = "", accepted_risk: str = "") -> Cluster:
    """Return the configuration for a service model, without the settings that only the other model has."""
    return replace(
        cluster, databases=databases, address=address, load_balancer=False, witness="", accepted_risk=accepted_risk
    )


def with_central_role(cluster: Cluster, names: Collection[str], *, is_central: bool = True) -> Cluster:
    """Return the configuration in which these hosts have the role central, or do not have it."""

    def changed(host: Host) -> Host:
        roles = host.roles | {Role.CENTRAL} if is_central else host.roles - {Role.CENTRAL}
        return replace(host, roles=roles) if host.name in names else host

    return replace(cluster, hosts=tuple(map(changed, cluster.hosts)))


def without_central_role(cluster: Cluster, names: Iterable[str]) -> tuple[str, ...]:
    """Return those of the named hosts that are still in the cluster and are not central."""
    return tuple(name for name in names if (host := cluster.host(name)) and not host.is_central)


@dataclass(frozen=True, slots=True, kw_only=True)
class Conversion:
    """A requested conversion."""

    to: str
    """As in `Cluster.databases`."""
    at: str
    """The host that keeps the databases throughout."""
    hosts: tuple[str, ...]
    """The hosts that must have the databases at the end."""
    address: str = ""
    accepted_risk: str = ""
    had: Mapping[str, int] = field(default_factory=dict)
    """Row counts from before the conversion."""

    def target(self, cluster: Cluster) -> Cluster:
        """Return the configuration after the conversion."""
        converted = with_model(cluster, self.to, self.address, self.accepted_risk)
        return with_central_role(cluster if cluster.databases == self.to else converted, self.hosts)


def conversion_problems(cluster: Cluster, change: Conversion) -> Iterator[Problem]:
    """Yield the reasons why a conversion cannot start with this configuration."""
    target = change.target(cluster)
    for host in target.centrals:
        if host.name != change.at and host.roles == {Role.CENTRAL}:
            hint = "add the role compute: the conversion removes the role central from it for about a minute"
            yield Problem(message="central is its only role", kind="Host", name=host.name, hint=hint)
    yield from _safety_problems(target)
    if not target.is_active_backup and len(target.centrals) == 2:
        hint = "give another host the role central, or add one with `ovenbird join TOKEN --roles central,compute`"
        message = "a Raft cluster of two hosts tolerates no failure: add a third central host first"
        yield Problem(message=message, hint=hint)


def _safety_problems(target: Cluster) -> Iterator[Problem]:
    """Yield the reasons why a configuration is unsafe. A witness can only be added after the conversion."""
    for problem in site_problems(site_of(target)) if target.is_active_backup else ():
        hint = "use --accept-risk split-brain, then add a witness with `ovenbird host add NAME --witness`"
        yield replace(problem, hint=hint) if len(target.centrals) == 2 else problem


@dataclass(frozen=True, slots=True)
class RemoveCentralRole:
    """Remove the central role from these hosts."""

    hosts: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Convert:
    """Declare the new service model, which makes the remaining central host convert its files."""


@dataclass(frozen=True, slots=True)
class RestoreCentralRole:
    """Give the central role back to these hosts."""

    hosts: tuple[str, ...]


Change = RemoveCentralRole | Convert | RestoreCentralRole


def next_step(cluster: Cluster, change: Conversion, unsettled: str) -> Change | Waiting | Finished | Failed:
    """Return the next step. `unsettled` says why the databases do not match the configuration, or is "".

    If the removal of a host has made the conversion impossible, it is rolled back and fails.
    """
    if unsettled:
        return Waiting(f"waiting for the databases: {unsettled}")
    if cluster.databases == change.to:
        return _restore(cluster, change)
    if (obstacle := _obstacle(cluster, change)) is not None:
        step = _restore(cluster, replace(change, to=cluster.databases))
        return _failed(f"the databases stay {cluster.databases}", obstacle) if isinstance(step, Finished) else step
    others = tuple(host.name for host in cluster.centrals if host.name != change.at)
    if not others:
        return Convert()
    # Raft members leave one at a time: two leaving members could transfer leadership to each other forever.
    # Active-backup standbys all leave at once: a pair of hosts would need a witness.
    return RemoveCentralRole(others if cluster.is_active_backup else others[-1:])


def _obstacle(cluster: Cluster, change: Conversion) -> Problem | None:
    keeper = cluster.host(change.at)
    if keeper is None or not keeper.is_central:
        message = f"{change.at}, which was to convert them, is no longer a central host"
        return Problem(message=message, hint="run the command again on another central host")
    return next(_safety_problems(change.target(cluster)), None)


def _restore(cluster: Cluster, change: Conversion) -> RestoreCentralRole | Finished | Failed:
    away, target = without_central_role(cluster, change.hosts), change.target(cluster)
    if not away:
        return Finished(f"the databases are {change.to} on {', '.join(host.name for host in cluster.centrals)}")
    if target.is_active_backup and (problem := next(site_problems(site_of(target)), None)) is not None:
        return _failed(f"the databases are {change.to}, but {', '.join(away)} cannot become central again", problem)
    return RestoreCentralRole(away)


def _failed(outcome: str, problem: Problem) -> Failed:
    return Failed(Refused(f"{outcome}: {problem.message}", code="host_removed", hint=problem.hint).to_json())
