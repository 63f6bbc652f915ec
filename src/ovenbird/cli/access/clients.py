"""`ovenbird client add|list|show|set|renew|confirm|remove`."""

import os
import tempfile
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from shlex import quote
from typing import Any

import click

from ovenbird.cli.shell.client_needs import say_needs
from ovenbird.cli.shell.groups import example_list
from ovenbird.cli.shell.options import WORD
from ovenbird.cli.shell.output import emit, output_option, say, table
from ovenbird.cli.shell.servers import Servers
from ovenbird.client.client import path_to
from ovenbird.model.errors import UserError
from ovenbird.process.atomic_file import write_atomically
from ovenbird.process.waiting import attempts
lazy from ovenbird.pki.ca import new_key, request
lazy from ovenbird.pki.key_files import write_secret

FILES = ("ca.pem", "cert.pem", "key.pem")


def configuration(client: Mapping[str, Any], directory: Path) -> str:
    """Return the settings in the syntax of the client's system."""
    ca, certificate, key = (str(directory / name) for name in FILES)
    connections: Mapping[str, str] = client["connections"]
    match client["system"]:
        case "neutron":
            lines = ["# for ml2_conf.ini", "[ovn]"]
            for database, connection in connections.items():
                settings = {"connection": connection, "private_key": key, "certificate": certificate, "ca_cert": ca}
                lines += [f"ovn_{database}_{name} = {value.replace('$', '$$')}" for name, value in settings.items()]
            return "\n".join([*lines, f"ovsdb_probe_interval = {1000 * client['probe_s']}"])
        case "incus":
            files = {"ca_cert": ca, "client_cert": certificate, "client_key": key}
            words = [f'network.ovn.{name}="$(cat {quote(file)})"' for name, file in files.items()]
            return " \\\n  ".join(
                ["incus config set", f"network.ovn.northbound_connection={connections['nb']}", *words]
            )
    keys = f"-p {quote(key)} -c {quote(certificate)} -C {quote(ca)}"
    return "\n".join(f"ovn-{database}ctl --db={remotes} {keys} show" for database, remotes in connections.items())


DAY_S = 24 * 3600
PORTS_OPEN_S, POLL_S = 30.0, 0.2
DIRECTORIES = Path("/etc/ovn/clients")


def _items(_ctx: click.Context, _param: click.Parameter, values: tuple[str, ...]) -> list[str] | None:
    return [word.strip().lower() for value in values for word in value.split(",") if word.strip()] if values else None


def _access_options[F: Callable[..., Any]](function: F) -> F:
    for option in (
        click.option(
            "--inactivity-probe", "probe_s", type=click.IntRange(1, 3600), metavar="SECONDS",
            help="Idle time after which the servers probe a connection; they close it after twice that.  [default: 60]",
        ),
        click.option(
            "--access", "databases", multiple=True, callback=_items, metavar="nb,sb",
            help="The databases that it may read and write.  [default: nb, and for Neutron also sb]",
        ),
        click.option(
            "--from", "sources", multiple=True, callback=_items, metavar="ADDRESS,...",
            help="The IPv4 addresses or prefixes that it connects from. Repeatable.",
        ),
    ):  # fmt: skip
        function = option(function)
    return function


_directory_option = click.option(
    "--directory",
    type=click.Path(file_okay=False, path_type=Path),
    help=f"Directory of the client's key and certificates.  [default: {DIRECTORIES}/NAME]",
)
_validity_option = click.option(
    "--valid-days", type=click.IntRange(1, 3653), default=730, show_default=True, help="Validity of the certificate."
)


@click.group()
def client() -> None:
    """Connect Neutron, Incus or another system to NB and SB."""


@client.command(
    epilog=example_list(
        "ovenbird client add neutron --for neutron --from 10.0.0.20,10.0.0.21",
        "ovenbird client add tools --from 10.0.5.0/28 --access nb,sb",
    )
)
@click.argument("name", type=WORD)
@click.option("--for", "system", type=click.Choice(["neutron", "incus"]), help="The system to print settings for.")
@_access_options
@_directory_option
@_validity_option
@output_option
@click.pass_obj
def add(
    servers: Servers,
    /,
    name: str,
    system: str | None,
    directory: Path | None,
    valid_days: int,
    output: str,
    **access: Any,
) -> None:
    """Give client NAME a certificate, and print its configuration.

    Writes the key and certificates to a directory; copy it to every machine of the client. Write access to NB controls
    all networks, Ovenbird's included. Run this on a central host.
    """
    if not access["sources"]:
        raise click.UsageError("Missing option '--from'.")
    body = {"name": name, "system": system or "", "databases": ["nb", "sb"] if system == "neutron" else ["nb"]}
    _certify(servers, "/v1/clients", body | _given(access), name, directory, valid_days, output)
    _await_ports(servers, name)


@client.command("list", epilog="Example: ovenbird client list -o json")
@output_option
@click.pass_obj
def list_(servers: Servers, output: str) -> None:
    """List the clients, and which need new files or a restart."""
    answer = servers.client().get("/v1/clients")
    rows = [
        [
            one["name"],
            one["system"],
            ", ".join(one["connections"]),
            ", ".join(one["sources"]),
            f"{one['probe_s']} s",
            time.strftime("%Y-%m-%d", time.localtime(one["expires_s"])),
        ]
        for one in answer["clients"]
    ]
    headers = ["client", "for", "access", "from", "probe", "certificate expires"]
    emit(answer, output, lambda: table(headers, rows) if rows else "no clients")
    say_needs(answer["clients"])


@client.command(epilog="Example: ovenbird client show neutron")
@click.argument("name", type=WORD)
@_directory_option
@output_option
@click.pass_obj
def show(servers: Servers, name: str, directory: Path | None, output: str) -> None:
    """Print the current configuration of client NAME."""
    answer = servers.client().get(path_to("clients", name))
    emit(answer, output, lambda: configuration(answer, _directory_of(name, directory)))
    say_needs([answer])


@client.command("set", epilog="Example: ovenbird client set neutron --from 10.0.0.16/28")
@click.argument("name", type=WORD)
@_access_options
@output_option
@click.pass_obj
def set_(servers: Servers, /, name: str, output: str, **access: Any) -> None:
    """Replace the addresses, access or inactivity probe of client NAME.

    Settings that are not given stay as they are. Run this on a central host.
    """
    if not _given(access):
        raise click.UsageError("Give --from, --access or --inactivity-probe.")
    answer = servers.client().post(path_to("clients", name), _given(access))
    _await_ports(servers, name)
    emit(
        answer, output, lambda: f"{name} may use {', '.join(answer['connections'])} from {', '.join(answer['sources'])}"
    )


@client.command(epilog="Example: ovenbird client renew neutron")
@click.argument("name", type=WORD)
@_directory_option
@_validity_option
@output_option
@click.pass_obj
def renew(servers: Servers, name: str, directory: Path | None, valid_days: int, output: str) -> None:
    """Write a new key and certificate for client NAME.

    The old certificate stays valid. Install the files, restart the client, and run `ovenbird client confirm`. Run this
    on a central host.
    """
    _certify(servers, path_to("clients", name, "renew"), {}, name, directory, valid_days, output)


@client.command(epilog="Example: ovenbird client confirm neutron")
@click.argument("name", type=WORD)
@output_option
@click.pass_obj
def confirm(servers: Servers, name: str, output: str) -> None:
    """Record that client NAME runs with its current configuration.

    Run this after you have restarted the client with new files or addresses, or after a recovery. The databases cannot
    tell which certificate a client uses, so a CA rotation waits for this command.
    """
    answer = servers.client().post(path_to("clients", name, "confirm"), {})
    emit(answer, output, lambda: "" if answer["needs"] else f"{name} is up to date")
    say_needs([answer])


@client.command(epilog="Example: ovenbird client remove neutron")
@click.argument("name", type=WORD)
@click.pass_obj
def remove(servers: Servers, name: str) -> None:
    """Remove client NAME, and close the ports for its addresses.

    Its rows stay in NB. Its certificate stays valid until it expires or the CA is rotated. Run this on a central host.
    """
    servers.client().delete(path_to("clients", name))
    say(f"removed client {name}; to invalidate its certificate too, run `ovenbird cert rotate-ca`")


def _await_ports(servers: Servers, name: str) -> None:
    """Wait until the client can connect. Some systems, such as Incus, reject settings that do not work at once."""
    api = servers.client()
    for _ in attempts(PORTS_OPEN_S, POLL_S):
        if not (pending := api.get(path_to("clients", name))["pending_hosts"]):
            return
    say(f"warning: the ports for clients are not open yet on {', '.join(pending)}; see `ovenbird status`")


def _given(options: Mapping[str, Any]) -> dict[str, Any]:
    return {key: value for key, value in options.items() if value is not None}


def _directory_of(name: str, directory: Path | None) -> Path:
    return directory.absolute() if directory is not None else DIRECTORIES / name


def _certify(
    servers: Servers, path: str, body: Mapping[str, Any], name: str, given: Path | None, valid_days: int, output: str
) -> None:
    """Get a certificate for a new key, write both, and print the configuration. The key never leaves this host."""
    key, directory = new_key(), _directory_of(name, given)
    _check_writable(directory)
    answer = servers.client().post(path, {**body, "request": request(key, "client"), "valid_s": valid_days * DAY_S})
    pems = (answer[name].replace("\\n", "\n") for name in ("trusted", "certificate"))  # escaped for the terminal
    try:
        _write_files(directory, dict(zip(FILES, (*pems, key), strict=True)))
    except OSError as error:
        raise _not_writable(directory, error, f"then run `ovenbird client renew {name}`") from error
    emit(answer | {"directory": str(directory)}, output, lambda: configuration(answer, directory))
    say(f"wrote {', '.join(FILES)} to {directory}; copy them to the same place on each machine of {name}")
    say_needs([answer])


def _check_writable(directory: Path) -> None:
    try:
        with tempfile.TemporaryFile(dir=next(each for each in (directory, *directory.parents) if each.exists())):
            pass
    except OSError as error:
        raise _not_writable(directory, error, "nothing was changed") from error


def _not_writable(directory: Path, error: OSError, then: str) -> UserError:
    hint = f"run the command with sudo, or choose another --directory; {then}"
    return UserError(f"cannot write to {directory}: {error.strerror}", subject=str(directory), hint=hint)


def _write_files(directory: Path, texts: Mapping[str, str]) -> None:
    """Replace the files, and keep their owner, because the client may read them in place."""
    for name, text in texts.items():
        file = directory / name
        before = file.stat() if file.exists() else None
        (write_secret if name == FILES[-1] else write_atomically)(file, text)
        if before is not None:
            with suppress(PermissionError):
                os.chown(file, before.st_uid, before.st_gid)
                file.chmod(before.st_mode & 0o770 if name == FILES[-1] else before.st_mode & 0o777)
