"""`ovenbird cert list|renew|rotate-ca`."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import click

from ovenbird.cli.ca_options import ca_options, read_ca_options
from ovenbird.cli.completion import complete_kind
from ovenbird.cli.output import emit, output_option, say, table
from ovenbird.cli.servers import Servers
from ovenbird.cli.steps import take_steps
from ovenbird.cli.words import WORD

RENEW_TIMEOUT_S = 70.0
ROTATE_TIMEOUT_S = 300.0
"""Three steps; the API gives up long before, if nothing goes on."""


@click.group()
def cert() -> None:
    """See and renew the hosts' certificates."""


@cert.command("list", epilog="Example: ovenbird cert list -o json")
@output_option
@click.pass_obj
def list_(servers: Servers, output: str) -> None:
    """List every host's certificate: who issued it, and for how many days it still counts.

    Hosts renew theirs by themselves when a third of its life is left. "Signs" are those that have the key of the
    cluster's authority: they certify other hosts.
    """
    seen = servers.client().get("/v1/certificates")
    emit(seen, output, lambda: as_text(seen))


@cert.command(epilog="Examples: ovenbird cert renew h2 · ovenbird cert renew")
@click.argument("host", type=WORD, default="", shell_complete=complete_kind("Host"))
@output_option
@click.pass_obj
def renew(servers: Servers, host: str, output: str) -> None:
    """Give HOST, or without it every host, a new key and certificate now.

    Its daemons take them without a restart: changes and traffic go on.
    """
    answer = servers.client().post("/v1/certificates/renew", {"host": host}, timeout_s=RENEW_TIMEOUT_S)
    emit(answer, output, lambda: as_text(answer))


@cert.command("rotate-ca", epilog="Example: ovenbird cert rotate-ca")
@ca_options
@output_option
@click.pass_obj
def rotate(servers: Servers, ca_cert: Path | None, ca_key: Path | None, output: str) -> None:
    """Replace the cluster's certificate authority, as when a removed central host may still have its key.

    In steps, while changes and traffic go on: every host trusts both, every host gets a new certificate, the old
    authority counts no more. All hosts have to be on. If it is interrupted, the same command goes on from there.
    Invitations that were not used yet are void afterwards.
    """
    own = read_ca_options(ca_cert, ca_key)
    path = f"/v1/certificates/{'own-authority' if own else 'rotate-authority'}"
    answer = servers.client().post(path, own, timeout_s=ROTATE_TIMEOUT_S)
    emit(answer, output, lambda: as_text(answer))
    say("Prometheus cannot scrape until its copy of the CA certificate is replaced by /etc/ovenbird/tls/ca.pem")
    if people := answer.get("people"):
        say(
            f"{', '.join(people)}: whoever of them has not used the cluster meanwhile needs a new token for `ovenbird "
            "login`: `ovenbird access add NAME`"
        )


@cert.command(epilog="Example: ovenbird cert encrypt")
@click.option("--dry-run", is_flag=True, help="Say what is in the way, and change nothing.")
@output_option
@click.pass_obj
def encrypt(servers: Servers, dry_run: bool, output: str) -> None:
    """Have a cluster that speaks plain TCP speak TLS, host by host, while changes and traffic go on.

    For clusters that a cluster file describes. Every host gets keys, which it renews by itself from then on, and hosts
    become declared objects: the file counts no more. If it is interrupted, the same command goes on from there.
    """
    done = take_steps(servers.client(), "/v1/encryption", {"dry_run": dry_run})
    emit(done, output, lambda: "")


def as_text(seen: Mapping[str, Any]) -> str:
    """Return the certificates for people."""
    if not seen["encrypted"]:
        return f"the databases of {seen['cluster']} speak plain TCP: there are no certificates"
    rows = [
        [
            one["host"],
            one["issuer"],
            "unknown" if one["days_left"] is None else one["days_left"] if one["days_left"] >= 0 else "ENDED",
            "yes" if one["signs"] else "",
            one["trouble"] if one.get("current", True) else "unknown: its agent does not report; see `ovenbird status`",
        ]
        for one in seen["certificates"]
    ]
    return table(["host", "issued by", "days left", "signs", "trouble"], rows)
