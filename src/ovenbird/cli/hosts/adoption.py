"""The option --adopt of `init` and `join`."""

import asyncio
import os
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from typing import Any

import click

from ovenbird.cli.shell.output import emit, say, visible
from ovenbird.host.adoption import existing_ovn, take_over
from ovenbird.install.host_network import future_bridges, is_userspace
from ovenbird.install.join import known_cluster
from ovenbird.install.system_setup import missing_setup
from ovenbird.install.this_host import ThisHost, detect_host, host_problems
from ovenbird.model.cluster import Cluster, Host, Role
from ovenbird.model.errors import Problem, UserError, preflight_error
from ovenbird.model.layout import Layout
from ovenbird.plan.adoption.inventory import Subject, can_be_endpoint, writes
from ovenbird.plan.adoption.settings import ExistingOvn, adoption_of, cluster_settings
from ovenbird.plan.chassis.switch import Datapath
from ovenbird.process.system.addresses import is_local, source_address_to
from ovenbird.process.system.links import read_links

_MIGRATE = "see `ovenbird docs migrate` for how to move an OVN's networks into an existing cluster"


class Adopter:
    """The steps of one command."""

    def __init__(self, layout: Layout) -> None:
        self._layout = layout
        self.found: ExistingOvn = asyncio.run(existing_ovn.inspect_ovn(layout))

    @property
    def endpoint(self) -> str:
        """The tunnel endpoint; "" if there is none that could be kept."""
        address = self.found.address
        return address if can_be_endpoint(address) and is_local(address) else ""

    @property
    def management_address(self) -> str:
        """The address from which ovn-controller reaches SB, or at which this host serves it; "" if that is unknown."""
        found = (one for link in asyncio.run(read_links()).values() for one in link.get("addr_info", ()))
        # A virtual IP of the existing databases is a /32, or a secondary address that is never the source.
        own = {one["local"] for one in found if one["scope"] == "global" and one["prefixlen"] < 32}
        return next((each for each in map(source_address_to, self.found.southbound_hosts) if each in own), "")

    def first_host(self, host: ThisHost, roles: Sequence[str], databases: str) -> tuple[ThisHost, tuple[str, ...]]:
        """Return this host with the settings of the existing OVN, and its roles. Raises UserError with all problems."""
        problems = []
        if databases != "raft":
            hint = "adopt with Raft, then run `ovenbird db convert active-backup`"
            problems.append(Problem(message="--adopt creates Raft databases", hint=hint))
        if not self.found.has_databases:
            hint = "run it on a host where NB and SB are running; `ovenbird join --adopt --dry-run` checks this one"
            problems.append(Problem(message="this host does not run both NB and SB", hint=hint))
        for database in existing_ovn.OVN_DATABASES if self.found.has_databases else ():
            if why := asyncio.run(existing_ovn.why_stale(self._layout, database)):
                message = f"this host may not have the current content of {database.short.upper()}: {why}"
                problems.append(Problem(message=message, hint="repair that, or start on another database host"))
        if not problems:
            self.found = asyncio.run(existing_ovn.with_databases(self.found, self._layout))
        return self._adopted(host, roles, problems)

    @property
    def cluster_settings(self) -> dict[str, Any]:
        """The fields of the new Cluster. Call `first_host` first."""
        return cluster_settings(self.found)

    def joining_host(
        self, host: ThisHost, roles: Sequence[str], greeting: Mapping[str, Any]
    ) -> tuple[ThisHost, tuple[str, ...]]:
        """Do the same for a host that joins the cluster that sent a greeting."""
        problems = []
        if not greeting.get("adopted"):
            message = "this cluster was not created by `ovenbird init --adopt`, or its NB is unavailable"
            problems.append(Problem(message=message, hint=_MIGRATE))
        wanted = Datapath.NETDEV if is_userspace(str(greeting.get("datapath", "auto"))) else Datapath.SYSTEM
        if self.found.datapath not in ("auto", wanted.value):
            message = f"this chassis uses the datapath {self.found.datapath}, but would get {wanted.value}"
            hint = (
                f"all hosts of a cluster use one datapath: give this host's bridges the datapath_type {wanted.value}, "
                f"or set `datapath: {self.found.datapath}` in the Cluster if no chassis uses another"
            )
            problems.append(Problem(message=message, hint=hint))
        return self._adopted(host, roles, problems)

    def check_alone(self, host: ThisHost, roles: Sequence[str], coming: Collection[str]) -> None:
        """Raise UserError with all problems that need no cluster to be found. SB does not show most of them."""
        adopted = replace(host, is_adopted=True)
        self._adopted(host, roles, list(host_problems(adopted, self._layout, coming)))

    def _adopted(
        self, host: ThisHost, roles: Sequence[str], problems: list[Problem]
    ) -> tuple[ThisHost, tuple[str, ...]]:
        plan = adoption_of(self.found, host.name, roles, host.uplinks)
        tunnel = {key: value for key, value in host.fields.items() if key == "tunnel_address"}
        if can_be_endpoint(self.found.address) and not self.endpoint:
            message = f"ovn-encap-ip is {self.found.address}, but no interface of this host has that address"
            problems.append(Problem(message=message, hint="configure the address, or correct ovn-encap-ip"))
        elif self.endpoint not in ("", endpoint := host.with_roles(()).endpoint):
            message = f"the tunnel endpoint of this chassis is {self.found.address}, not {endpoint}"
            problems.append(Problem(message=message, hint="omit --tunnel-address"))
        if "chassis" in host.fields:
            problems.append(Problem(message="an adopted host keeps its chassis name", hint="omit --chassis"))
        adopted = replace(host, uplinks=plan.uplinks, fields={**plan.fields, **tunnel}, is_adopted=True)
        if self.found.is_chassis and not plan.problems:
            moves = future_bridges(host.interface, adopted.with_roles(()), self.found.datapath)
            problems += (
                Problem(
                    message=f"the agent would move the IP addresses of {name} to {bridge}, and no rollback undoes that",
                    hint=f"remove them, or put them on an Open vSwitch bridge that has {name} as a port",
                )
                for name, bridge in moves.items()
            )
        if problems or plan.problems:
            raise preflight_error([*problems, *plan.problems])
        for warning in plan.warnings:
            say(f"warning: {warning}")
        return adopted, plan.roles

    def begin(self, cluster: Cluster, host: Host, *, dry_run: bool) -> None:
        """Show what changes on this host and, unless this is a dry run, back it up."""
        will = "would" if dry_run else "will"
        lines = [f"{host.name} {will} be adopted as {', '.join(role.value for role in Role if role in host.roles)}"]
        if self.found.is_chassis:
            lines.append(f"  it keeps the chassis name {host.chassis_name}; Open vSwitch {will} keep running")
        if host.has_tunnel_network:
            lines.append(f"  databases and API use {host.address}, and tunnels {host.endpoint}")
        lines += [f"  {net}: uplink {name} in {host.bridge(net)}" for net, name in host.uplinks.items()]
        if self.found.has_databases:
            lines.append(f"  its NB and SB servers {will} stop, and their files {will} be archived")
        subject = Subject(self.found.values, cluster, host)
        lines += [f"  {visible(str(each))}" for each in writes(subject) if each.is_change]
        if host.uplinks:
            lines.append(f"  an uplink's bridge without an IP address {will} pass only ICMP to this host's IP stack")
        say("\n".join([*lines, "  all other settings are kept; see `ovenbird docs adopt#inventory`"]))
        if not dry_run:
            asyncio.run(take_over.back_up(subject, self._layout))
            say(f"saved the current state; to return to it, run {self._layout.adoption / take_over.ROLLBACK}")


def adopter_for(layout: Layout, *, adopt: bool) -> Adopter | None:
    """Return the steps of --adopt, or None without that option."""
    if adopt and os.geteuid() != 0:
        raise UserError("this command requires root", hint="run it with sudo")
    if not adopt and take_over.is_pending(layout):
        hint = f"repeat the command with --adopt, or run {layout.adoption / take_over.ROLLBACK}"
        raise UserError("an adoption of this host was interrupted", code="adoption_pending", hint=hint)
    return Adopter(layout) if adopt else None


def detected_host(
    name: str,
    address: str,
    option: str,
    tunnel_address: str,
    uplinks: Mapping[str, str],
    chassis: str,
    adopter: Adopter | None,
    centrals: Sequence[str] = (),
) -> ThisHost:
    """Return this host from the options of `init` or `join`, and from an existing OVN. Raises UserError."""
    endpoint = adopter.endpoint if adopter is not None else ""
    address = address or (adopter.management_address if adopter is not None else "") or endpoint
    host, problems = detect_host(name, address, uplinks, option, tunnel_address or endpoint, centrals)
    if host is None:
        raise preflight_error(problems)
    return replace(host, fields={**host.fields, "chassis": chassis}) if chassis not in ("", host.name) else host


def check_without_cluster(
    detect: Callable[[Adopter | None], ThisHost], roles: Sequence[str], output: str, *, is_preview: bool
) -> None:
    """Run `join` without a token, which only the preview of an adoption may do."""
    adopter = adopter_for(Layout(), adopt=True) if is_preview else None
    if adopter is None:
        raise click.UsageError("Missing argument 'TOKEN'.")
    host = detect(adopter)
    adopter.check_alone(host, roles, missing_setup().packages)
    result = {"host": host.name, "address": host.address, "changed": False, "dry_run": True}
    emit(result, output, lambda: f"the OVN on {host.name} can be adopted; nothing was changed")


def finish_adoption(layout: Layout, greet: Callable[[], Mapping[str, Any]] = dict, *, dry_run: bool) -> bool:
    """Replace the existing OVN if that is pending, also after an interruption, and return whether it was.

    `greet` returns the greeting of the cluster that this host has joined.
    """
    if dry_run or not take_over.is_pending(layout):
        return False
    is_first = layout.bootstrap_flag.exists()
    adopted_digest = greet().get("adopted")
    asyncio.run(take_over.take_over(layout, known_cluster(layout) if is_first else None))
    if is_first:
        say("changes to the existing OVN are no longer carried over; adopt every other host with `join --adopt`")
    elif adopted_digest and take_over.saved_digest(layout) not in ("", adopted_digest):
        say(
            "warning: the existing NB was changed after `init --adopt`, and this cluster lacks those changes. Repeat "
            f"them, or add the new rows with `ovenbird db import {layout.adoption / 'nb.db'}`"
        )
    return True
