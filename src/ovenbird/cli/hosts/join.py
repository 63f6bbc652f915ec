"""`ovenbird init` and `ovenbird join`."""

import asyncio
import sys
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any
lazy import re

import click
from click.core import ParameterSource

from ovenbird.cli.access.certificates import ca_options, read_ca_options
from ovenbird.cli.databases.conversion import accept_risk_option
from ovenbird.cli.shell.options import WORD
from ovenbird.cli.shell.output import emit, output_option, say
from ovenbird.model.errors import Problem, UserError
lazy from ovenbird.agent.hosts.reset import refuse_stray
lazy from ovenbird.cli.databases.backup import make_first_backup
lazy from ovenbird.cli.hosts.adoption import adopter_for, check_without_cluster, detected_host, finish_adoption
lazy from ovenbird.cli.hosts.preflight import Preflight, expected_cluster
lazy from ovenbird.install.host_network import switch_notes
lazy from ovenbird.install.join import (
    check_same_cluster,
    create_cluster,
    join_cluster,
    known_cluster,
    new_cluster_settings,
)
lazy from ovenbird.install.peers import require_no_cluster
lazy from ovenbird.install.repetition import check_repetition
lazy from ovenbird.install.service import await_up, start
lazy from ovenbird.install.system_setup import MissingSetup, apply_setup, missing_setup
lazy from ovenbird.install.this_host import ThisHost
lazy from ovenbird.model.cluster import Cluster, IpsecStage, Role
lazy from ovenbird.model.input.explain import name_hint
lazy from ovenbird.model.layout import Layout
lazy from ovenbird.model.names import NAME_PATTERN
lazy from ovenbird.pacemaker.host import is_externally_managed
lazy from ovenbird.pacemaker.shared import SharedSecrets, new_shared, read_shared, write_shared
lazy from ovenbird.pacemaker.status import own_addresses
lazy from ovenbird.pki.ca import CertificateAuthority
lazy from ovenbird.pki.certificate_renewal import is_certified, renew_with_token
lazy from ovenbird.pki.external_ca import external_ca
lazy from ovenbird.pki.join_client import JoinClient
lazy from ovenbird.pki.tokens import Purpose, Token, read_token
lazy from ovenbird.plan.pacemaker.commands import crm, pcs
lazy from ovenbird.plan.pacemaker.site import site_on
lazy from ovenbird.process.daemons.pidfd import require_pidfd

UP_S = 90.0
"""Long enough for the databases, the controller and Open vSwitch to start on a slow host."""


def _uplinks(_ctx: click.Context, _param: click.Parameter, values: tuple[str, ...]) -> dict[str, str]:
    found = {}
    for value in values:
        physnet, equals, interface = value.partition("=")
        if not (physnet and equals and interface):
            raise click.BadParameter(f'"{value}" is not of the form NETWORK=INTERFACE, such as ext=eth1')
        found[physnet] = interface
    return found


def parse_roles(_ctx: click.Context, _param: click.Parameter, value: str) -> tuple[str, ...]:
    """Parse a comma-separated list of roles."""
    words = tuple(word.strip() for word in value.split(",") if word.strip())
    if unknown := set(words) - {"central", "gateway", "compute"}:
        raise click.BadParameter(
            f"unknown role: {', '.join(sorted(unknown))}; valid roles are central, gateway, compute"
        )
    return words


ignore_firewall_option = click.option(
    "--ignore-firewall", is_flag=True, help="Only warn about ports that ufw or firewalld blocks."
)


def host_options(function: Any) -> Any:
    """Add the options that `init` and `join` share."""
    for option in (
        click.option("--dry-run", is_flag=True, help="Run the preflight checks without changing anything."),
        click.option(
            "--adopt", is_flag=True,
            help="Take over the OVN that runs on this host, with its data, chassis name and bridges.",
        ),
        click.option("--chassis", type=WORD, default="", help="OVN chassis name.  [default: the name of this host]"),
        ignore_firewall_option,
        click.option(
            "-y", "--yes", is_flag=True,
            help="Install packages and systemd units without asking (not needed with the .deb).",
        ),
        click.option("--name", type=WORD, default="", help="Name of this host.  [default: its hostname]"),
        click.option(
            "--tunnel-address", type=WORD, default="",
            help="Address of this host in a separate tunnel network.  [default: its other address]",
        ),
        click.option(
            "--address", type=WORD, default="",
            help="Address at which other hosts reach this host.  [default: detected]",
        ),
        click.option(
            "--roles", callback=parse_roles, default="", metavar="ROLE,...",
            help="Roles of this host: central, gateway, compute.",
        ),
        click.option(
            "--uplink", "uplinks", multiple=True, callback=_uplinks, metavar="NET=IF",
            help="Interface or bond that connects to a physical network, such as ext=eth1. Repeatable.",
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
    help=(
        "Database model. Use active-backup for two hosts or with Pacemaker; --address is then the databases' "
        "virtual IP."
    ),
)
@click.option(
    "--host-address",
    type=WORD,
    default="",
    help="With active-backup: the address at which other hosts reach this host.  [default: detected]",
)
@click.option("--load-balancer", is_flag=True, help="With active-backup: --address belongs to your own load balancer.")
@accept_risk_option
@click.option(
    "--print",
    "prints",
    is_flag=True,
    help="With active-backup: print the equivalent pcs and crm commands without changing anything.",
)
@click.option("--ipsec", is_flag=True, help="Encrypt the tunnels between hosts; see `ovenbird docs encrypt-tunnels`.")
@click.option(
    "--peers",
    type=WORD,
    default="",
    metavar="ADDRESS,...",
    help="The other central hosts. No cluster is created if one of them is in one, or does not answer.",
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
    ipsec: bool,
    peers: str,
    ca_cert: Path | None,
    ca_key: Path | None,
    uplinks: dict[str, str],
    roles: tuple[str, ...],
    address: str,
    tunnel_address: str,
    name: str,
    yes: bool,
    ignore_firewall: bool,
    chassis: str,
    adopt: bool,
    dry_run: bool,
    output: str,
) -> None:
    """Create a new cluster with this host as its first member.

    By default the host gets the roles central and compute, and also gateway if it has an --uplink. Add more hosts with
    `ovenbird host add`. All preflight checks run before anything is changed. It is safe to run the command
    again, but it fails if its options differ from the host's settings.

    With --adopt, the cluster takes over the databases of an existing OVN, and the roles and uplinks are detected; see
    `ovenbird docs adopt`.
    """
    layout, own_ca = Layout(), _external_ca(ca_cert, ca_key)
    preflight = _preflight(ignore_firewall=ignore_firewall or prints)
    cluster, missing = known_cluster(layout), missing_setup()
    is_new, encryption = cluster is None, _ipsec_settings(cluster, adopt=adopt) if ipsec else {}
    active_backup = {
        "databases": databases, "address": address, "load_balancer": load_balancer, "accepted_risk": accept_risk or ""
    }  # fmt: skip
    if cluster is None and databases == "raft" and (load_balancer or accept_risk):
        option = "--load-balancer" if load_balancer else "--accept-risk"
        raise UserError(
            f"{option} applies only to active-backup databases", hint="add --databases active-backup, or omit it"
        )
    if cluster is None:
        asyncio.run(require_no_cluster(peers.replace(",", " ").split()))
        adopter, (own_address, option) = (
            adopter_for(layout, adopt=adopt),
            _own_address(databases, address, host_address),
        )
        host = detected_host(name, own_address, option, tunnel_address, uplinks, chassis, adopter)
        settings = (active_backup if databases != "raft" else {}) | new_cluster_settings() | encryption
        if adopter is not None:
            host, roles = adopter.first_host(host, roles, databases)
            settings = adopter.cluster_settings
        wanted = roles or ("central", *(["gateway"] if uplinks else []), "compute")
        if Role.CENTRAL.value not in wanted:
            raise UserError("the first host must be a central host", hint="add central to --roles")
        arguments = (_valid_cluster_name(cluster_name), host, [Role(role) for role in wanted], layout)
        cluster = preflight.first_host(*arguments, missing.packages, settings)
        if prints:
            return _print_resources(cluster)
        own = host.name
        _prepare_system(missing, yes=yes, dry_run=dry_run)
        if adopter is not None:
            adopter.begin(cluster, cluster.hosts[0], dry_run=dry_run)
        if not dry_run:
            # Check again: the newly installed tools can detect more.
            create_cluster(preflight.first_host(*arguments, (), settings) if missing else cluster, layout, own_ca)
            if cluster.is_active_backup and read_shared() is None:
                write_shared(new_shared())
    else:
        own = _check_member(cluster, layout, preflight, own_ca)
        _prepare_system(missing, yes=yes, dry_run=dry_run)
    is_new |= finish_adoption(layout, dry_run=dry_run)
    _finish(cluster, own, changed=is_new or bool(missing), dry_run=dry_run, output=output, back_up=True)
    if not dry_run and len(cluster.hosts) == 1:
        say("next: run `ovenbird host add NAME` to get the join command for another host")


@click.command(epilog="Example: ovenbird join TOKEN --uplink ext=eth1")
@click.argument("token", required=False)
@host_options
@click.option(
    "--replace-ca", is_flag=True, help="For a host of this cluster that missed a CA rotation: trust the token's CA."
)
@output_option
def join(
    token: str | None,
    uplinks: dict[str, str],
    roles: tuple[str, ...],
    address: str,
    tunnel_address: str,
    name: str,
    yes: bool,
    ignore_firewall: bool,
    chassis: str,
    adopt: bool,
    dry_run: bool,
    replace_ca: bool,
    output: str,
) -> None:
    """Join this host to an existing cluster.

    Get TOKEN by running `ovenbird host add` on a host of that cluster. The first three hosts become central hosts,
    unless the token or --roles specifies otherwise. All preflight checks run before anything is changed, and it is safe
    to run the command again. It fails if its options differ from the host's settings.

    On a host that is already in the cluster, the command replaces an expired certificate and keeps everything else.
    A machine that is a copy of a host, or was removed and has not left yet, needs `ovenbird host reset` first.

    With both --adopt and --dry-run, TOKEN may be omitted. That checks this host before the cluster exists.
    """
    detect = partial(detected_host, name, address, "--address", tunnel_address, uplinks, chassis)
    if token is None:
        return check_without_cluster(detect, roles, output, is_preview=adopt and dry_run)
    layout, join_token = Layout(), _host_token(token, roles)
    preflight = _preflight(ignore_firewall=ignore_firewall)
    cluster, missing = known_cluster(layout), missing_setup()
    is_new, client, greeting = cluster is None, JoinClient(join_token), dict[str, Any]()
    if cluster is None:
        adopter = adopter_for(layout, adopt=adopt)
        host = _check_token_host(join_token.host, detect(adopter, join_token.doors))
        if adopter is not None:
            greeting = client.verify_cluster()
            host, roles = adopter.joining_host(host, roles or join_token.scope.roles, greeting)
        preflight.joining_host(client, host, roles, layout, missing.packages)
        _prepare_system(missing, yes=yes, dry_run=dry_run)
        if adopter is not None:
            own, known = expected_cluster(join_token, greeting, host, roles)
            adopter.begin(replace(known, hosts=(*known.hosts, own), tls=str(layout.keys)), own, dry_run=dry_run)
        if dry_run:
            return _show_joinable(host, join_token.cluster, output)
        if missing:
            preflight.joining_host(client, host, roles, layout)  # the newly installed tools can detect more
        cluster = join_cluster(client, host, [Role(role) for role in roles], layout, _store_corosync_secrets)
    else:
        check_same_cluster(cluster, client, replace_ca=replace_ca)
        _refuse_stray(cluster, layout, join_token.doors)
        preflight.member(join_token.host, cluster)
        is_new = not is_certified(layout, client, replace_ca=replace_ca)
        _check_repetition(cluster, join_token.host, layout, join_token.scope.roles)
        _prepare_system(missing, yes=yes, dry_run=dry_run)
        cluster = _rejoin(cluster, client, layout, needs_certificate=is_new, dry_run=dry_run)
    is_new |= finish_adoption(layout, lambda: greeting or client.verify_cluster(), dry_run=dry_run)
    _finish(cluster, join_token.host, changed=is_new or bool(missing), dry_run=dry_run, output=output)


def _ipsec_settings(existing: Cluster | None, *, adopt: bool) -> dict[str, Any]:
    if adopt or (existing is not None and existing.ipsec is not IpsecStage.ON):
        hint = "omit it, and run `ovenbird ipsec enable` once all hosts have joined"
        raise UserError("--ipsec cannot encrypt the tunnels of a running network", hint=hint)
    return {"ipsec": IpsecStage.ON}


def _show_joinable(host: ThisHost, cluster: str, output: str) -> None:
    say(f"{host.name} can join {cluster}; nothing was changed")
    emit(
        {"cluster": cluster, "host": host.name, "address": host.address, "changed": True, "dry_run": True}, output, str
    )


def _check_member(cluster: Cluster, layout: Layout, preflight: Preflight, own_ca: CertificateAuthority | None) -> str:
    """Check a host on which `init` runs again, and return its name."""
    own = layout.node_file.read_text().strip()
    if own_ca is not None:
        hint = "to replace it, run `ovenbird cert rotate-ca --ca-cert FILE --ca-key FILE`"
        raise UserError(f"cluster {cluster.name} already has a CA", code="has_authority", hint=hint)
    _refuse_stray(cluster, layout)
    _check_repetition(cluster, own, layout)
    say(f"{own} is already in cluster {cluster.name}")
    preflight.member(own, cluster)
    return own


def _check_repetition(cluster: Cluster, own: str, layout: Layout, token_roles: Sequence[str] = ()) -> None:
    """Raise Refused if the options of this command, or its token, ask for anything that this member lacks."""
    context = click.get_current_context()
    source = context.get_parameter_source
    given = {name: value for name, value in context.params.items() if source(name) is not ParameterSource.DEFAULT}
    given = {"roles": token_roles, **given}
    check_repetition(cluster, own, given, is_init=context.command is init, is_adopted=layout.adoption.exists())


def _rejoin(cluster: Cluster, client: JoinClient, layout: Layout, *, needs_certificate: bool, dry_run: bool) -> Cluster:
    """Get a new certificate for a host of the cluster if it needs one, and return the current configuration."""
    if not needs_certificate:
        say(f"{client.token.host} is already in cluster {cluster.name}")
    elif dry_run:
        say(f"{client.token.host} would get a new certificate from cluster {cluster.name}")
    else:
        cluster = renew_with_token(client, layout)
        say(f"{client.token.host} has a new certificate from cluster {cluster.name}")
    return cluster


def _refuse_stray(cluster: Cluster, layout: Layout, more_addresses: Sequence[str] = ()) -> None:
    asyncio.run(refuse_stray(cluster, layout, more_addresses))


def _host_token(text: str, roles: Sequence[str]) -> Token:
    """Parse a token and check its scope now, before any packages are installed."""
    token = read_token(text)
    token.scope.check(token.host, Purpose.HOST, roles)
    return token


def _preflight(*, ignore_firewall: bool) -> Preflight:
    require_pidfd()
    preflight = Preflight(ignore_firewall=ignore_firewall)
    preflight.warn_about_system()
    return preflight


def _print_resources(cluster: Cluster) -> None:
    if not cluster.is_active_backup:
        raise UserError("only active-backup databases run under Pacemaker", hint="add --databases active-backup")
    site = site_on(cluster, asyncio.run(own_addresses()))
    click.echo("\n".join(["# either", *pcs(site, alone=True), "# or", *crm(site, alone=True)]))


def _store_corosync_secrets(secrets: Mapping[str, str]) -> None:
    if not is_externally_managed():  # such a Corosync has its own key
        write_shared(SharedSecrets.from_json(secrets))


def _external_ca(ca_cert: Path | None, ca_key: Path | None) -> CertificateAuthority | None:
    given = read_ca_options(ca_cert, ca_key)
    return external_ca(**given) if given else None


def _own_address(databases: str, address: str, host_address: str) -> tuple[str, str]:
    """Return the first host's address, if it was given, and the name of the option that sets it."""
    if databases != "raft":
        return host_address, "--host-address"
    if address and host_address not in ("", address):
        raise UserError("with Raft, --address and --host-address must be the same", hint="give only one of them")
    return host_address or address, "--address"


def _check_token_host(name: str, host: ThisHost) -> ThisHost:
    if host.name != name:
        raise UserError(
            f"the token is for {name}, but this host is {host.name}",
            code="another_host",
            hint=f"get a token with `ovenbird host add {host.name}`, or pass --name {name}",
        )
    return host


def _valid_cluster_name(cluster_name: str) -> str:
    if not re.fullmatch(NAME_PATTERN, cluster_name):
        raise UserError(f"{cluster_name!r} is not a valid cluster name", hint=name_hint(cluster_name))
    return cluster_name


def _prepare_system(missing: MissingSetup, *, yes: bool, dry_run: bool) -> None:
    """Install the packages and units that the Debian package would have installed, after confirmation."""
    if not missing:
        return
    steps = missing.steps()
    if not (yes or dry_run or sys.stdin.isatty()):
        raise UserError(
            "this host needs the system setup that the Debian package normally does; nothing was changed",
            code="not_agreed",
            hint="pass --yes to confirm these steps",
            problems=[Problem(message=step) for step in steps],
        )
    say("\n".join([f"these setup steps {'would' if dry_run else 'will'} run, as with the Debian package:", *steps]))
    if dry_run:
        return
    if not yes:
        click.confirm("Continue?", abort=True, err=True)
    apply_setup(missing)


def _finish(cluster: Cluster, own: str, *, changed: bool, dry_run: bool, output: str, back_up: bool = False) -> None:
    """Start the agent, wait for it, and print the host's cluster and roles."""
    host = cluster.host(own)
    roles: Sequence[Role] = sorted(host.roles, key=lambda role: role.value) if host is not None else ()
    result = {
        "cluster": cluster.name,
        "host": own,
        "address": host.address if host is not None else "",
        "roles": [role.value for role in roles],
        "uplinks": dict(host.uplinks) if host is not None else {},
        "changed": changed,
        "dry_run": dry_run,
    }
    if changed and host is not None and host.is_chassis:
        say("\n".join(switch_notes(host, cluster.datapath)))  # before the move, which may cut off the terminal
    if not dry_run and host is not None:
        if start(restart=changed):
            asyncio.run(await_up(cluster, host, timeout_s=UP_S))
            if back_up and host.is_central:
                make_first_backup(cluster, own, Layout())
        else:
            say("this host has no systemd: run `ovenbird agent` under your own supervisor")
    verb = "would be" if dry_run else "is"
    emit(result, output, lambda: f"{own} {verb} in cluster {cluster.name}: {', '.join(role.value for role in roles)}")
