"""The options for using an external CA."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from ovenbird.model.errors import UserError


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
    from ovenbird.pki.external_ca import read_ca_files

    certificate, key = read_ca_files(ca_cert, ca_key)
    return {"certificate": certificate, "key": key}
