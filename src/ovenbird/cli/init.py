"""`ovenbird init` and `ovenbird join`."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from ovenbird.cli.ca_options import ca_options, read_ca_options
from ovenbird.cli.output import emit, output_option, say
from ovenbird.cli.words import WORD
from ovenbird.model.errors import Problem, UserError

if TYPE_CHECKING:
    from ovenbird.cli.preflight import Preflight
    from ovenbird.install.system_setup import MissingSetup
    from ovenbird.install.this_host import ThisHost
    from ovenbird.model.cluster import Cluster, Role
    from ovenbird.pki.ca import CertificateAuthority
    from ovenbird.pki.token import Token

UP_S = 90.0
"""Databases, controller and switch of a slow host are up by then."""


def _uplinks(_ctx: click.Context, _param: click.Parameter, values: tuple[str, ...]) -> dict[str, str]:
    found = {}
    for value in values:
        physnet, equals, interface = value.partition("=")
        if not (physnet and equals and interface):
            raise click.BadParameter(f'"{value}" is not of the form NETWORK=INTERFACE, such as ext=eth1')
        found[physnet] = interface
    return found


def parse_roles(_ctx: click.Context, _param: click.Parameter, value: str) -> tuple[str, ...]:
    """Return the roles in an option's value."""
    words = tuple(word.strip() for word in value.split(",") if word.strip())
    if unknown := set(words) - {"central", "gateway", "compute"}:
        raise click.BadParameter(f"unknown: {', '.join(sorted(unknown))}; roles are central, gateway, compute")
    return words


ignore_firewall_option = click.option(
    "--ignore-firewall", is_flag=True, help="Only warn about ports that ufw or firewalld blocks."
)


def host_options(function: Any) -> Any:
    """Give a verb the options that say what a host cannot find out."""
    for option in (
        click.option("--dry-run", is_flag=True, help="Check everything, change nothing."),
        ignore_firewall_option,
        click.option(
            "-y", "--yes", is_flag=True, help="Install packages and units without asking, where there is no .deb."
        ),
        click.option("--name", type=WORD, default="", help="Name of this host.  [default: its hostname]"),
        click.option("--address", type=WORD, default="", help="Its address for the other hosts.  [default: found out]"),
        click.option(
            "--roles", callback=parse_roles, default="", metavar="ROLE,...", help="central, gateway, compute."
        ),
        click.option(
            "--uplink", "uplinks", multiple=True, callback=_uplinks, metavar="NET=IF",
            help="Interface that leads to a physical network, such as ext=eth1; repeat for more.",
        ),
    ):  # fmt: skip
        function = option(function)
    return function


@click.command(epilog="Example: ovenbird init --uplink ext=eth1")
@click.option(
    "--cluster", "cluster_name", type=WORD, default="ovenbird", show_default=True, help="Name of the cluster."
)
@click.option(
    "--databases",
    type=click.Choice(["raft", "active-backup"]),
    default="raft",
    show_default=True,
    help="active-backup is for two hosts, or where Pacemaker runs; --address is then the one that all databases share.",
)
@click.option(
    "--host-address",
    type=WORD,
    default="",
    help="With active-backup: this host's own address for the other hosts.  [default: found out]",
)
@click.option(
    "--load-balancer", is_flag=True, help="With active-backup: --address is that of a load balancer of yours."
)
@click.option(
    "--accept-risk",
    type=click.Choice(["two-actives"]),
    help="Keep databases on two hosts though both may become active.",
)
@click.option(
    "--print",
    "prints",
    is_flag=True,
    help="With active-backup: print what pcs or crm would need to set the same up by hand, and change nothing.",
)
@ca_options
@host_options
@output_option
def init(
    cluster_name: str,
    databases: str,
    host_address: str,
    load_balancer: bool,
    accept_risk: str | None,
    prints: bool,
    ca_cert: Path | None,
    ca_key: Path | None,
    uplinks: dict[str, str],
    roles: tuple[str, ...],
    address: str,
    name: str,
    yes: bool,
    ignore_firewall: bool,
    dry_run: bool,
    output: str,
) -> None:
    """Make this host the first of a new cluster.

    Databases, gateway and workloads may all be on it; `ovenbird host add` invites more hosts. Everything that is in
    the way is told before anything is changed, and the command may be repeated.
    """
    from ovenbird.install.bootstrap import create_cluster, known_cluster
    from ovenbird.install.system_setup import missing_setup
    from ovenbird.model.cluster import Role
    from ovenbird.model.layout import Layout
    from ovenbird.pacemaker.shared import new_shared, read_shared, write_shared

    layout, own_ca = Layout(), _external_ca(ca_cert, ca_key)
    preflight = _preflight(ignore_firewall=ignore_firewall or prints)
    cluster, lack = known_cluster(layout), missing_setup()
    is_new = cluster is None
    backups = {
        "databases": databases, "address": address, "load_balancer": load_balancer, "accepted_risk": accept_risk or ""
    }  # fmt: skip
    if cluster is None:
        host = _detect_host(name, *_own_address(databases, address, host_address), uplinks)
        wanted = roles or ("central", *(["gateway"] if uplinks else []), "compute")
        if Role.CENTRAL.value not in wanted:
            raise UserError("the first host keeps the databases", hint="give it the role central, too")
        asked = (_valid_cluster_name(cluster_name), host, [Role(role) for role in wanted], layout)
        settings = backups if databases != "raft" else {}
        cluster = preflight.first_host(*asked, lack.packages, settings)
        if prints:
            return _print_resources(cluster)
        own = host.name
        _prepare_system(lack, yes=yes, dry_run=dry_run)
        if not dry_run:
            # Debian's tools see more by now.
            create_cluster(preflight.first_host(*asked, (), settings) if lack else cluster, layout, own_ca)
            if cluster.is_active_backup and read_shared() is None:
                write_shared(new_shared())
    else:
        own = layout.node_file.read_text("utf-8").strip()
        if own_ca is not None:
            hint = "`ovenbird cert rotate-ca --ca-cert FILE --ca-key FILE` replaces it"
            raise UserError(f"cluster {cluster.name} has its authority already", code="has_authority", hint=hint)
        say(f"{own} is in cluster {cluster.name} already")
        preflight.member(own, cluster)
        _prepare_system(lack, yes=yes, dry_run=dry_run)
    _finish(cluster, own, changed=is_new or bool(lack), dry_run=dry_run, output=output)
    if not dry_run and len(cluster.hosts) == 1:
        say("next: `ovenbird host add NAME` prints what to type on another host")


@click.command(epilog="Example: ovenbird join TOKEN --uplink ext=eth1")
@click.argument("token")
@host_options
@click.option(
    "--replace-ca", is_flag=True, help="For a host of this cluster that missed a CA rotation: trust the token's CA."
)
@output_option
def join(
    token: str,
    uplinks: dict[str, str],
    roles: tuple[str, ...],
    address: str,
    name: str,
    yes: bool,
    ignore_firewall: bool,
    dry_run: bool,
    replace_ca: bool,
    output: str,
) -> None:
    """Make this host part of a cluster.

    TOKEN is what `ovenbird host add` has printed on a host of that cluster. The first three hosts keep the databases,
    unless the token or --roles says otherwise. All problems are reported before anything is changed, and the command
    may be repeated. A host of the cluster whose certificate has expired gets a new one, and keeps all that it has.
    """
    from ovenbird.install.bootstrap import join_cluster, known_cluster
    from ovenbird.install.system_setup import missing_setup
    from ovenbird.model.cluster import Role
    from ovenbird.model.errors import Refused
    from ovenbird.model.layout import Layout
    from ovenbird.pki.join_client import JoinClient
    from ovenbird.pki.renewal import is_certified, renew_with_token

    layout, invited = Layout(), _host_token(token, roles)
    preflight = _preflight(ignore_firewall=ignore_firewall)
    cluster, lack = known_cluster(layout), missing_setup()
    is_new = cluster is None
    if cluster is not None and cluster.name != invited.cluster:
        raise Refused(
            f"this host is in cluster {cluster.name}, and the token is of {invited.cluster}",
            code="another_cluster",
            hint="a host leaves its cluster by `ovenbird host remove` there",
        )
    if cluster is None:
        host = _check_token_host(invited.host, _detect_host(name, address, "--address", uplinks))
        door = JoinClient(invited)
        preflight.joining_host(door, host, roles, layout, lack.packages)
        _prepare_system(lack, yes=yes, dry_run=dry_run)
        if dry_run:
            say(f"{host.name} can join {invited.cluster}; nothing was changed")
            told = {"cluster": invited.cluster, "host": host.name, "address": host.address}
            emit({**told, "changed": True, "dry_run": True}, output, str)
            return
        if lack:
            preflight.joining_host(door, host, roles, layout)  # Debian's tools see more
        cluster = join_cluster(door, host, [Role(role) for role in roles], layout, _store_corosync_secrets)
    else:
        door = JoinClient(invited)
        preflight.member(invited.host, cluster)
        is_new = not is_certified(layout, door, replace_ca=replace_ca)
        _prepare_system(lack, yes=yes, dry_run=dry_run)
        if not is_new:
            say(f"{invited.host} is in cluster {cluster.name} already")
        elif dry_run:
            say(f"{invited.host} would get a new certificate of cluster {cluster.name}")
        else:
            cluster = renew_with_token(door, layout)
            say(f"{invited.host} has a new certificate of cluster {cluster.name}")
    _finish(cluster, invited.host, changed=is_new or bool(lack), dry_run=dry_run, output=output)


def _host_token(text: str, roles: Sequence[str]) -> Token:
    """Read a token, and refuse what the cluster would refuse only after packages have been installed."""
    from ovenbird.pki.token import Purpose, read_token

    token = read_token(text)
    token.scope.check(token.host, Purpose.HOST, roles)
    return token


def _preflight(*, ignore_firewall: bool) -> Preflight:
    from ovenbird.cli.preflight import Preflight
    from ovenbird.process.pidfd import require_pidfd

    require_pidfd()
    preflight = Preflight(ignore_firewall=ignore_firewall)
    preflight.warn_about_system()
    return preflight


def _print_resources(cluster: Cluster) -> None:
    from ovenbird.pacemaker.status import own_addresses
    from ovenbird.plan.pacemaker.commands import crm, pcs
    from ovenbird.plan.pacemaker.site import site_on

    if not cluster.is_active_backup:
        raise UserError("only active-backup databases run under Pacemaker", hint="--databases active-backup")
    site = site_on(cluster, asyncio.run(own_addresses()))
    click.echo("\n".join(["# either", *pcs(site, alone=True), "# or", *crm(site, alone=True)]))


def _store_corosync_secrets(told: Mapping[str, str]) -> None:
    from ovenbird.pacemaker.shared import SharedSecrets, write_shared

    write_shared(SharedSecrets.from_json(told))


def _external_ca(ca_cert: Path | None, ca_key: Path | None) -> CertificateAuthority | None:
    from ovenbird.pki.external_ca import external_ca

    given = read_ca_options(ca_cert, ca_key)
    return external_ca(**given) if given else None


def _own_address(databases: str, address: str, host_address: str) -> tuple[str, str]:
    """Return the first host's address, if it was given, and the option that gives it."""
    if databases != "raft":
        return host_address, "--host-address"
    if address and host_address not in ("", address):
        raise UserError("with Raft, --address and --host-address are the same address", hint="give only one")
    return host_address or address, "--address"


def _detect_host(name: str, address: str, option: str, uplinks: dict[str, str]) -> ThisHost:
    from ovenbird.install.this_host import detect_host
    from ovenbird.model.preflight import preflight_error

    host, problems = detect_host(name, address, uplinks, option)
    if host is None:
        raise preflight_error(problems)
    return host


def _check_token_host(name: str, host: ThisHost) -> ThisHost:
    if host.name != name:
        raise UserError(
            f"the token is for {name}, and this host is {host.name}",
            code="another_host",
            hint=f"`ovenbird host add {host.name}` prints one for it; or --name {name}",
        )
    return host


def _valid_cluster_name(cluster_name: str) -> str:
    import re

    from ovenbird.model.explain import name_hint
    from ovenbird.model.names import NAME_PATTERN

    if not re.fullmatch(NAME_PATTERN, cluster_name):
        raise UserError(f"{cluster_name!r} cannot be a cluster's name", hint=name_hint(cluster_name))
    return cluster_name


def _prepare_system(lack: MissingSetup, *, yes: bool, dry_run: bool) -> None:
    """Do the system's part where the Debian package has not done it, once somebody agrees."""
    from ovenbird.install.system_setup import apply_setup

    if not lack:
        return
    steps = lack.steps()
    if not (yes or dry_run or sys.stdin.isatty()):
        raise UserError(
            "this host needs changes that the Debian package would have made; nothing was changed",
            code="not_agreed",
            hint="--yes agrees to them",
            problems=[Problem(message=step) for step in steps],
        )
    say("\n".join([f"this host {'would get' if dry_run else 'gets'}, as the Debian package would do it:", *steps]))
    if dry_run:
        return
    if not yes:
        click.confirm("Go on?", abort=True, err=True)
    apply_setup(lack)


def _finish(cluster: Cluster, own: str, *, changed: bool, dry_run: bool, output: str) -> None:
    """Start the agent, wait for it, and tell what this host is now."""
    from ovenbird.install.service import await_up, start

    host = cluster.host(own)
    roles: Sequence[Role] = sorted(host.roles, key=lambda role: role.value) if host is not None else ()
    told = {
        "cluster": cluster.name,
        "host": own,
        "address": host.address if host is not None else "",
        "roles": [role.value for role in roles],
        "uplinks": dict(host.uplinks) if host is not None else {},
        "changed": changed,
        "dry_run": dry_run,
    }
    if not dry_run and host is not None:
        if start(anew=changed):
            asyncio.run(await_up(cluster, host, timeout_s=UP_S))
        else:
            say("this host has no systemd: keep `ovenbird agent` running yourself")
    verb = "would be" if dry_run else "is"
    emit(told, output, lambda: f"{own} {verb} in cluster {cluster.name}: {', '.join(role.value for role in roles)}")
