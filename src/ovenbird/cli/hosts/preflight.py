"""The preflight checks of `init`, `join` and `host witness`: which findings are blockers and which are warnings."""

import asyncio
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

from ovenbird.cli.shell.output import say
from ovenbird.host.ipsec.checks import system_problems
from ovenbird.install import programs
from ovenbird.install.firewall import check_host, check_witness
from ovenbird.install.host_network import is_userspace, move_problems
from ovenbird.install.join import check_joinable, first_cluster, uses_tunnel_network
from ovenbird.install.system_setup import installs_packages, is_tested, os_release
from ovenbird.install.this_host import ThisHost, detect_host
from ovenbird.model.cluster import Cluster, Host, IpsecStage, Role
from ovenbird.model.errors import Problem, Unavailable, UserError, preflight_error
from ovenbird.model.layout import Layout
from ovenbird.model.reports.connectivity import Peer
from ovenbird.pacemaker.status import own_addresses
from ovenbird.pki.join_client import JoinClient
from ovenbird.pki.tokens import Token
from ovenbird.plan.capabilities import untested_releases
from ovenbird.plan.firewall.findings import FirewallProblem, Severity
from ovenbird.plan.ipsec.stages import USERSPACE, USERSPACE_HINT
from ovenbird.plan.pacemaker.site import site_on
from ovenbird.process.system.endpoint import endpoint_problem

_USUAL_CENTRALS = 3


class Preflight:
    """The checks of one command. Each warning is shown once."""

    def __init__(self, *, ignore_firewall: bool) -> None:
        self._ignored = {Severity.WARNING, *([Severity.BLOCKER] if ignore_firewall else [])}
        self._shown: set[str] = set()

    def warn_about_system(self) -> None:
        """Warn if this system is untested, or lacks optional programs that will not be installed."""
        if not is_tested(release := os_release()):
            name = release.get("PRETTY_NAME", "this system")
            self._warn(f"{name} is untested: Ovenbird is tested on Debian 12 and 13 only")
        versions = (
            programs.version_in(programs.output_of(name, "--version")) for name in ("ovn-controller", "ovs-vswitchd")
        )
        for text in untested_releases(*versions):
            self._warn(text)
        for program in () if installs_packages() else programs.HOST:
            if program.only_for and not programs.is_installed(program.name):
                self._warn(f"{program.name} is not installed: {program.only_for} will not work")

    def first_host(
        self,
        name: str,
        found: ThisHost,
        roles: Sequence[Role],
        layout: Layout,
        coming: Collection[str],
        backups: Mapping[str, Any],
    ) -> Cluster:
        """Return the new cluster, as `first_cluster` does. Raises UserError with all problems."""
        host = found.with_roles(roles)
        with self._new_host(found, host, Cluster(name=name, hosts=(host,), **backups)):
            cluster = first_cluster(name, found, roles, layout, coming, backups)
            if cluster.is_active_backup:
                _check_virtual_ip(cluster)
        return cluster

    def joining_host(
        self, client: JoinClient, found: ThisHost, roles: Sequence[str], layout: Layout, coming: Collection[str] = ()
    ) -> None:
        """Raise UserError with every problem that would prevent this host from joining."""
        try:
            greeting = client.verify_cluster()
        except Unavailable:
            findings = check_host(*expected_cluster(client.token, {}, found, roles), is_new=True)
            if any(finding.is_outgoing for finding in findings):  # the likely cause
                self._enforce(findings)
            raise
        if greeting.get("has_tunnel_network") and "tunnel_address" not in found.fields:
            found = _with_kept_tunnel_address(found, client.kept_tunnel_address(found.address))
        host, cluster = expected_cluster(client.token, greeting, found, roles)
        problems = []
        if uses_tunnel_network(found, greeting) and host.is_chassis:
            peers = client.peers()
            cluster = _with_peers(cluster, peers)
            if not host.has_tunnel_network:
                self._warn(f"other hosts have a tunnel network; without --tunnel-address, tunnels use {host.address}")
            pinged = [] if Severity.BLOCKER in self._ignored else peers
            if problem := asyncio.run(endpoint_problem(host.endpoint, int(greeting["underlay_mtu"]), pinged)):
                problems.append(problem)
        with self._new_host(found, host, cluster, *problems):
            check_joinable(client, found, layout, coming)

    def member(self, name: str, cluster: Cluster) -> None:
        """Check a host that is already in the cluster; all findings are warnings."""
        host = cluster.host(name)
        for finding in check_host(host, cluster, is_new=False) if host else ():
            self._warn_about(finding)

    def witness(self, addresses: Sequence[str], centrals: Sequence[str]) -> None:
        """Raise UserError if the central hosts could not reach a witness on this machine."""
        self._enforce(check_witness(addresses, centrals))

    @contextmanager
    def _new_host(self, found: ThisHost, host: Host, cluster: Cluster, *known: Problem) -> Iterator[None]:
        """Raise the problems found in the `with` block together with those of the system and its firewall."""
        self.warn_about_system()  # OVN may have been installed meanwhile
        problems = list(known)
        try:
            yield
        except UserError as error:
            if not error.problems:
                raise
            problems += error.problems
        if cluster.is_active_backup and host.is_central and not installs_packages():
            problems += programs.problems_with(programs.PACEMAKER)
        if host.is_chassis:
            problems += move_problems(found.interface, host, cluster.datapath)
        if host.is_chassis and cluster.ipsec is not IpsecStage.OFF:
            problems += asyncio.run(system_problems())
            if is_userspace(cluster.datapath):
                problems.append(Problem(message=USERSPACE, hint=USERSPACE_HINT))
        self._enforce(check_host(host, cluster, is_new=True), problems)

    def _enforce(self, findings: Sequence[FirewallProblem], others: Iterable[Problem] = ()) -> None:
        refused = [finding for finding in findings if finding.severity not in self._ignored]
        for finding in findings:
            if finding not in refused:
                self._warn_about(finding)
        if problems := [*others, *(Problem(message=finding.message, hint=finding.hint) for finding in refused)]:
            error = preflight_error(problems)
            if commands := [command for finding in refused for command in finding.commands]:
                can_ignore = all(finding.severity is Severity.BLOCKER for finding in refused)
                otherwise = " (or add --ignore-firewall)" if can_ignore else ""
                error.hint = "\n".join([f"run these commands, then try again{otherwise}:", *commands])
            elif any(finding.severity is Severity.BLOCKER for finding in refused):
                error.hint = "pass --ignore-firewall to proceed despite blocked ports"
            raise error

    def _warn_about(self, finding: FirewallProblem) -> None:
        line = Problem(message=finding.message, hint=finding.hint).render()
        self._warn("\n      ".join([f"{line}; to fix this, run:" if finding.commands else line, *finding.commands]))

    def _warn(self, text: str) -> None:
        if text not in self._shown:
            self._shown.add(text)
            say(f"warning: {text}")


def expected_cluster(
    token: Token, greeting: Mapping[str, Any], found: ThisHost, roles: Sequence[str]
) -> tuple[Host, Cluster]:
    """Predict this host and the cluster from the limited information that is available before the join."""
    needs_central = greeting.get("needs_central", len(token.doors) < _USUAL_CENTRALS)  # nobody may have answered
    usual = [Role.COMPUTE, *([Role.CENTRAL] if needs_central else [])]
    host = found.with_roles([Role(role) for role in roles or token.scope.roles] or usual)
    centrals = tuple(Host(name=address, address=address, roles=frozenset(Role)) for address in token.doors)
    settings = {key: greeting[key] for key in ("databases", "datapath") if key in greeting}
    settings["ipsec"] = IpsecStage(greeting.get("ipsec", "off"))
    return host, Cluster(name=token.cluster, hosts=centrals, **settings)


def _with_kept_tunnel_address(host: ThisHost, address: str) -> ThisHost:
    """Return a host that joins again as it will be declared. Raises UserError if it lacks that address."""
    if not address:
        return host
    detected, problems = detect_host(host.name, host.address, {}, tunnel_address=address)
    if detected is None:
        hint = f"{host.name} is declared with this tunnel address: configure it first, or give --tunnel-address"
        raise preflight_error([replace(problem, hint=hint) for problem in problems])
    return replace(host, interface=detected.interface, mtu=detected.mtu, fields={**host.fields, **detected.fields})


def _with_peers(cluster: Cluster, peers: Iterable[Peer]) -> Cluster:
    centrals = (replace(host, roles=frozenset({Role.CENTRAL})) for host in cluster.hosts)
    roles = frozenset({Role.COMPUTE})
    chassis = (Host(name=one.name, address=one.address, tunnel_address=one.endpoint, roles=roles) for one in peers)
    return replace(cluster, hosts=(*centrals, *chassis))


def _check_virtual_ip(cluster: Cluster) -> None:
    try:
        site_on(cluster, asyncio.run(own_addresses()))
    except UserError as error:
        raise preflight_error([Problem(message=error.message, hint=error.hint)]) from None
