"""`ovenbird cert list|renew|rotate-ca|encrypt`."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import click

from ovenbird.cli.databases.conversion import run_conversion
from ovenbird.cli.shell.completion import complete_kind
from ovenbird.cli.shell.groups import example_list
from ovenbird.cli.shell.operations import run_operation
from ovenbird.cli.shell.options import WORD
from ovenbird.cli.shell.output import emit, output_option, say, table
from ovenbird.cli.shell.servers import Servers
from ovenbird.model.errors import UserError
lazy from ovenbird.pki.external_ca import read_ca_files


def ca_options(function: Any) -> Any:
    """Add --ca-cert and --ca-key to a command."""
    kind = click.Path(path_type=Path, dir_okay=False)
    for option in (
        click.option("--ca-key", type=kind, help="Private key for --ca-cert, in PEM format and unencrypted."),
        click.option(
            "--ca-cert", type=kind, help="Certificate of your own CA, in PEM format.  [default: generate a new CA]"
        ),
    ):
        function = option(function)
    return function


def read_ca_options(ca_cert: Path | None, ca_key: Path | None) -> dict[str, str]:
    """Return the certificate and key as a request body; empty if neither was given. Raises UserError."""
    if ca_cert is None and ca_key is None:
        return {}
    if ca_cert is None or ca_key is None:
        raise UserError("an external CA needs both a certificate and its key", hint="give both --ca-cert and --ca-key")

    certificate, key = read_ca_files(ca_cert, ca_key)
    return {"certificate": certificate, "key": key}


RENEW_TIMEOUT_S = 70.0


@click.group()
def cert() -> None:
    """Manage host certificates, the CA and TLS."""


@cert.command("list", epilog="Example: ovenbird cert list -o json")
@output_option
@click.pass_obj
def list_(servers: Servers, output: str) -> None:
    """List each host's certificate, its issuer and its expiry.

    Hosts renew their certificates automatically when a third of the lifetime remains. The CA KEY column shows which
    hosts hold the CA's private key and can issue certificates to other hosts. A CA rotation in progress is shown
    below the table.
    """
    response = servers.client().get("/v1/certificates")
    emit(response, output, lambda: as_text(response))


@cert.command(epilog=example_list("ovenbird cert renew h2", "ovenbird cert renew"))
@click.argument("host", type=WORD, default="", shell_complete=complete_kind("Host"))
@output_option
@click.pass_obj
def renew(servers: Servers, host: str, output: str) -> None:
    """Renew the key and certificate of HOST, or of every host.

    The daemons load them without a restart, so neither traffic nor changes are interrupted.
    """
    answer = servers.client().post("/v1/certificates/renew", {"host": host}, timeout_s=RENEW_TIMEOUT_S)
    emit(answer, output, lambda: as_text(answer))


@cert.command("rotate-ca", epilog="Example: ovenbird cert rotate-ca")
@ca_options
@output_option
@click.pass_obj
def rotate(servers: Servers, ca_cert: Path | None, ca_key: Path | None, output: str) -> None:
    """Replace the cluster's certificate authority (CA).

    Use this when the CA key may be compromised, for example because a removed central host may still have it. The
    rotation has three steps: all hosts trust both CAs, all hosts get new certificates, and the old CA is removed.
    Neither traffic nor changes are interrupted.

    After the first step, the rotation waits until each client has new files; see `ovenbird docs clients`.

    All hosts must be online. Unused join tokens become invalid. The rotation continues if the command is interrupted;
    `ovenbird operation abort ID` rolls it back until all hosts trust both CAs.
    """
    own = read_ca_options(ca_cert, ca_key)
    path = f"/v1/certificates/{'own-authority' if own else 'rotate-authority'}"
    client = servers.client()
    result = run_operation(client, path, own)
    answer = client.get("/v1/certificates") | result
    emit(answer, output, lambda: as_text(answer))
    say("Prometheus cannot scrape until you replace its copy of the CA certificate with /etc/ovenbird/tls/ca.pem")
    if users := answer.get("people"):
        say(
            f"{', '.join(users)}: users who did not connect during the rotation need a new login token from "
            "`ovenbird access add NAME`"
        )


@cert.command(epilog="Example: ovenbird cert encrypt")
@click.option("--dry-run", is_flag=True, help="Run the preflight checks without changing anything.")
@output_option
@click.pass_obj
def encrypt(servers: Servers, dry_run: bool, output: str) -> None:
    """Enable TLS on a cluster that uses plain TCP.

    This applies to clusters that are configured by a cluster file. Hosts switch one at a time, and neither traffic nor
    changes are interrupted. Every host gets a certificate, which it then renews automatically. The hosts become Host
    objects, and the cluster file is no longer used.

    The migration continues if the command is interrupted, and cannot be rolled back.
    """
    done = run_conversion(servers.client(), "/v1/encryption", {"dry_run": dry_run})
    emit(done, output, lambda: "")


def as_text(response: Mapping[str, Any]) -> str:
    """Return the certificates as a table."""
    if not response["encrypted"]:
        return f"cluster {response['cluster']} does not use TLS and has no certificates"
    rows = [
        [
            one["host"],
            one["issuer"],
            "unknown" if one["days_left"] is None else one["days_left"] if one["days_left"] >= 0 else "EXPIRED",
            "yes" if one["signs"] else "",
            one["trouble"]
            if one.get("current", True)
            else "unknown: its agent is not reporting; see `ovenbird status`",
        ]
        for one in response["certificates"]
    ]
    text = table(["host", "issued by", "days left", "ca key", "problem"], rows)
    if not (rotation := response.get("rotation")):
        return text
    running = f"a CA rotation is in progress (operation {rotation['operation']})" if rotation["operation"] else ""
    return f"{text}\n\n{': '.join(filter(None, (running, rotation['detail'])))}"
